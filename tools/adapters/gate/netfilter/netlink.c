/* SPDX-License-Identifier: MIT */
#include "tools/adapters/gate/netfilter/netlink.h"

#include <arpa/inet.h>
#include <errno.h>
#include <poll.h>
#include <string.h>
#include <unistd.h>

int netlink_open(void) {
    const int room = 16 << 20, yes = 1;
    const int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    if (fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &room, sizeof room) != 0) {
        (void)setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &room, sizeof room);
    }
    if (fd >= 0) { /* TCP repeats a packet that was lost, and logged ones are only hints */
        (void)setsockopt(fd, SOL_NETLINK, NETLINK_NO_ENOBUFS, &yes, sizeof yes);
    }
    return fd;
}

struct nlmsghdr *netlink_begin_request(void *room, int subsystem, int type, int flags, int family,
                                       int id) {
    struct nlmsghdr *message = mnl_nlmsg_put_header(room);
    struct nfgenmsg *kind = mnl_nlmsg_put_extra_header(message, sizeof *kind);
    message->nlmsg_type = (uint16_t)(subsystem << 8 | type);
    message->nlmsg_flags = (uint16_t)(NLM_F_REQUEST | flags);
    *kind = (struct nfgenmsg){(uint8_t)family, NFNETLINK_V0, htons((uint16_t)id)};
    return message;
}

void netlink_put32(struct nlmsghdr *message, uint16_t type, uint32_t value) {
    mnl_attr_put_u32(message, type, htonl(value));
}

/* The kernel answers before send() returns. */
int netlink_send_and_receive(int fd, const void *requests, size_t size,
                             const struct nlmsghdr **answer) {
    static union netlink_datagram in;
    int error = 0;
    if (send(fd, requests, size, 0) < 0) {
        return errno;
    }
    const ssize_t got = recv(fd, &in, sizeof in, MSG_DONTWAIT);
    if (got < 0 || !mnl_nlmsg_ok(&in.head, (int)got)) {
        return got < 0 ? errno : EPROTO;
    }
    if (in.head.nlmsg_type == NLMSG_ERROR) {
        memcpy(&error, mnl_nlmsg_get_payload(&in.head), sizeof error);
    }
    if (answer != NULL) {
        *answer = &in.head;
    }
    return -error;
}

int netlink_request_with_retry(int fd, const void *requests, size_t size) {
    enum { TRIES = 40, PAUSE_MS = 50 };
    int why = 0;
    for (int i = 0; i < TRIES; i++) {
        why = netlink_send_and_receive(fd, requests, size, NULL);
        while (why != 0 && recv(fd, NULL, 0, MSG_DONTWAIT | MSG_TRUNC) > 0) {
            /* a batch can have several errors */
        }
        if (why != EPERM && why != EBUSY) {
            break;
        }
        (void)poll(NULL, 0, PAUSE_MS);
    }
    return why;
}

bool netlink_dump(const struct nlmsghdr *request,
                  void (*take)(const struct nlmsghdr *answer, void *arg), void *arg) {
    static union netlink_datagram in;
    const int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    int last = fd >= 0 && send(fd, request, request->nlmsg_len, 0) > 0 ? 0 : NLMSG_ERROR;
    while (last == 0) {
        int size = (int)recv(fd, &in, sizeof in, 0);
        last = size > 0 ? 0 : NLMSG_ERROR;
        for (const struct nlmsghdr *at = &in.head; last == 0 && mnl_nlmsg_ok(at, size);
             at = mnl_nlmsg_next(at, &size)) {
            if (at->nlmsg_type < NLMSG_MIN_TYPE) {
                last = at->nlmsg_type;
                errno = EPROTO;
            } else {
                take(at, arg);
            }
        }
    }
    const int why = errno;
    (void)close(fd);
    errno = why;
    return last == NLMSG_DONE;
}

bool netlink_read(int fd, union netlink_datagram room[NETLINK_BATCH],
                  void (*take)(const struct nlmsghdr *message, void *arg), void *arg) {
    struct iovec parts[NETLINK_BATCH];
    struct mmsghdr batch[NETLINK_BATCH];
    for (int i = 0; i < NETLINK_BATCH; i++) {
        parts[i] = (struct iovec){&room[i], sizeof *room};
        batch[i] = (struct mmsghdr){.msg_hdr = {.msg_iov = &parts[i], .msg_iovlen = 1}};
    }
    const int count = recvmmsg(fd, batch, NETLINK_BATCH, MSG_DONTWAIT, NULL);
    for (int i = 0; i < count; i++) {
        int size = (int)batch[i].msg_len;
        for (const struct nlmsghdr *at = &room[i].head; mnl_nlmsg_ok(at, size);
             at = mnl_nlmsg_next(at, &size)) {
            if (at->nlmsg_type >= NLMSG_MIN_TYPE) {
                take(at, arg);
            }
        }
    }
    return count == NETLINK_BATCH;
}

static const struct nlattr *find_attribute_in_range(const void *first, const void *end,
                                                    uint16_t type) {
    for (const struct nlattr *at = first;
         mnl_attr_ok(at, (int)((const char *)end - (const char *)at)); at = mnl_attr_next(at)) {
        if (mnl_attr_get_type(at) == type) {
            return at;
        }
    }
    return NULL;
}

const struct nlattr *netlink_find_attribute(const struct nlmsghdr *message, uint16_t type) {
    return find_attribute_in_range(mnl_nlmsg_get_payload_offset(message, sizeof(struct nfgenmsg)),
                                   (const char *)message + message->nlmsg_len, type);
}

const struct nlattr *netlink_find_nested_attribute(const struct nlattr *nest, uint16_t type) {
    return nest != NULL ? find_attribute_in_range(mnl_attr_get_payload(nest),
                                                  (const char *)nest + nest->nla_len, type)
                        : NULL;
}

bool netlink_copy_attribute(void *out, const struct nlattr *attribute, size_t size) {
    if (attribute == NULL || mnl_attr_get_payload_len(attribute) < size) {
        return false;
    }
    memcpy(out, mnl_attr_get_payload(attribute), size);
    return true;
}

uint32_t netlink_get32(const struct nlattr *attribute) {
    uint32_t value = 0;
    (void)netlink_copy_attribute(&value, attribute, sizeof value);
    return ntohl(value);
}
