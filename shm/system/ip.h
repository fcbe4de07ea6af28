/* SPDX-License-Identifier: MIT */
#pragma once
/** Helpers that treat IPv4 and IPv6 socket addresses alike. Thread-safe. */
#include <arpa/inet.h>
#include <stdbool.h>
#include <stddef.h>
#include <string.h>

/** Return the bytes of an IP address of this family. */
static inline size_t ip_size(int family) {
    return family == AF_INET ? sizeof(struct in_addr) : sizeof(struct in6_addr);
}

/** Return the family that the text of an address would have. */
static inline int ip_family(const char *text) {
    return strchr(text, ':') != NULL ? AF_INET6 : AF_INET;
}

/** Return the IP address in a socket's address. */
static inline const void *ip_bytes(const struct sockaddr *address) {
    return (const char *)address + (address->sa_family == AF_INET6
                                        ? offsetof(struct sockaddr_in6, sin6_addr)
                                        : offsetof(struct sockaddr_in, sin_addr));
}

/** Return the port in a socket's address, in host order. */
static inline uint16_t ip_port(const struct sockaddr *address) {
    struct sockaddr_in v4; /* the port of IPv6 is at the same offset */
    memcpy(&v4, address, sizeof v4);
    return ntohs(v4.sin_port);
}

/** Is this ::1, or in 127.0.0.0/8? */
static inline bool ip_is_loopback(const struct sockaddr *address) {
    const unsigned char *bytes = ip_bytes(address);
    return address->sa_family == AF_INET6
               ? memcmp(bytes, &in6addr_loopback, sizeof in6addr_loopback) == 0
               : bytes[0] == IN_LOOPBACKNET;
}

/** Write an address; "" for another family. An IPv4 address in IPv6's form is written as IPv4. */
static inline void ip_format_address(int family, const void *bytes, char out[INET6_ADDRSTRLEN]) {
    static const unsigned char mapped[12] = {[10] = 0xff, 0xff}; /* before the IPv4 address */
    if (family == AF_INET6 && memcmp(bytes, mapped, sizeof mapped) == 0) {
        family = AF_INET;
        bytes = (const char *)bytes + sizeof mapped;
    }
    if (inet_ntop(family, bytes, out, INET6_ADDRSTRLEN) == NULL) {
        out[0] = '\0';
    }
}
