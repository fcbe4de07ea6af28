/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The addresses from which a host reaches the Internet if a program chooses none. This is a header,
 * because Postfix's watcher does not link with conf/.
 */
#include <arpa/inet.h>
#include <linux/rtnetlink.h>
#include <stdint.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

struct default_addresses {
    char ipv4[INET6_ADDRSTRLEN], ipv6[INET6_ADDRSTRLEN]; /**< "": there is no route */
};

/* Write the source of the route to an address, as `ip route get` shows it, if there is one. */
static inline void query_route_source_address(int fd, int family, const char *to,
                                              char out[INET6_ADDRSTRLEN]) {
    const unsigned bytes = family == AF_INET ? sizeof(struct in_addr) : sizeof(struct in6_addr);
    struct {
        struct nlmsghdr header;
        struct rtmsg route;
        struct rtattr attribute;
        unsigned char data[1024];
    } message = {
        .header = {.nlmsg_len = (uint32_t)NLMSG_LENGTH(sizeof(struct rtmsg) + RTA_LENGTH(bytes)),
                   .nlmsg_type = RTM_GETROUTE,
                   .nlmsg_flags = NLM_F_REQUEST},
        .route = {.rtm_family = (unsigned char)family, .rtm_dst_len = (unsigned char)(8 * bytes)},
        .attribute = {.rta_len = (unsigned short)RTA_LENGTH(bytes), .rta_type = RTA_DST}};
    (void)inet_pton(family, to, message.data);
    if (send(fd, &message, message.header.nlmsg_len, 0) < 0) {
        return;
    }
    const ssize_t size = recv(fd, &message, sizeof message, MSG_DONTWAIT); /* answered in send() */
    if (size < 0 || message.header.nlmsg_type != RTM_NEWROUTE) {
        return;
    }
    const unsigned char *answer = (const unsigned char *)&message;
    struct rtattr attribute;
    for (size_t at = NLMSG_LENGTH(sizeof(struct rtmsg)); at + RTA_LENGTH(bytes) <= (size_t)size;
         at += RTA_SPACE(attribute.rta_len - sizeof attribute)) {
        memcpy(&attribute, answer + at, sizeof attribute);
        if (attribute.rta_type == RTA_PREFSRC) {
            (void)inet_ntop(family, answer + at + sizeof attribute, out, INET6_ADDRSTRLEN);
        }
        if (attribute.rta_len < sizeof attribute) {
            return;
        }
    }
}

/** Ask the kernel's routing table. Nothing is sent over the network. */
static inline struct default_addresses find_default_source_addresses(void) {
    struct default_addresses found = {"", ""};
    const int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
    if (fd >= 0) { /* Addresses for documentation have no route but the default one. */
        query_route_source_address(fd, AF_INET, "203.0.113.255", found.ipv4);
        query_route_source_address(fd, AF_INET6, "2001:db8:ffff::1", found.ipv6);
        close(fd);
    }
    return found;
}
