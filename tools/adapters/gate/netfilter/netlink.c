/* SPDX-License-Identifier: MIT */
/* Netlink requests, dumps and attributes for netfilter's subsystems: conntrack, nftables, the
 * queue and the log. Each message is a `struct nlmsghdr`, a `struct nfgenmsg`, and then
 * attributes, whose numbers are in network order. Message types below NLMSG_MIN_TYPE are
 * netlink's own, such as NLMSG_ERROR, which with the code 0 is an acknowledgement.
 *
 * Requests and dumps each have one static buffer for the answer, so only one thread at a time
 * may make requests, and only one may dump. */
#include "tools/adapters/gate/netfilter/netlink.h"

#include <arpa/inet.h>
#include <errno.h>
#include <poll.h>
#include <string.h>
#include <unistd.h>

int netlink_open(void) {
    const int buffer_bytes = 16 << 20;
    const int yes = 1;

    const int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    if (fd < 0) {
        return fd;
    }

    if (setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &buffer_bytes, sizeof buffer_bytes) != 0) {
        (void)setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &buffer_bytes, sizeof buffer_bytes);
    }

    /* An overflow is no error: TCP repeats a lost packet, and logged packets are only hints. */
    (void)setsockopt(fd, SOL_NETLINK, NETLINK_NO_ENOBUFS, &yes, sizeof yes);
    return fd;
}

struct nlmsghdr *netlink_begin_request(void *room, int subsystem, int type, int flags, int family,
                                       int id) {
    struct nlmsghdr *message = mnl_nlmsg_put_header(room);
    struct nfgenmsg *header = mnl_nlmsg_put_extra_header(message, sizeof *header);

    message->nlmsg_type = (uint16_t)(subsystem << 8 | type);
    message->nlmsg_flags = (uint16_t)(NLM_F_REQUEST | flags);
    *header = (struct nfgenmsg){
        .nfgen_family = (uint8_t)family, .version = NFNETLINK_V0, .res_id = htons((uint16_t)id)};
    return message;
}

void netlink_put32(struct nlmsghdr *message, uint16_t type, uint32_t value) {
    mnl_attr_put_u32(message, type, htonl(value));
}

/* The kernel has queued its answer before send() returns, so this need not wait. */
int netlink_send_and_receive(int fd, const void *requests, size_t size,
                             const struct nlmsghdr **answer) {
    static union netlink_datagram datagram;
    int error = 0;

    if (send(fd, requests, size, 0) < 0) {
        return errno;
    }

    const ssize_t received = recv(fd, &datagram, sizeof datagram, MSG_DONTWAIT);
    if (received < 0) {
        return errno;
    }
    if (!mnl_nlmsg_ok(&datagram.head, (int)received)) {
        return EPROTO;
    }

    if (datagram.head.nlmsg_type == NLMSG_ERROR) {
        memcpy(&error, mnl_nlmsg_get_payload(&datagram.head), sizeof error);
    }
    if (answer != NULL) {
        *answer = &datagram.head;
    }
    return -error; /* the kernel sends a negated errno */
}

int netlink_request_with_retry(int fd, const void *requests, size_t size) {
    enum { TRIES = 40, PAUSE_MS = 50 };
    int error = 0;

    for (int i = 0; i < TRIES; i++) {
        error = netlink_send_and_receive(fd, requests, size, NULL);
        while (error != 0 && recv(fd, NULL, 0, MSG_DONTWAIT | MSG_TRUNC) > 0) {
            /* a batch can have several errors */
        }
        if (error != EPERM && error != EBUSY) {
            break;
        }
        (void)poll(NULL, 0, PAUSE_MS);
    }
    return error;
}

bool netlink_dump(const struct nlmsghdr *request,
                  void (*take)(const struct nlmsghdr *answer, void *arg), void *arg) {
    static union netlink_datagram datagram;
    const int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    const bool is_sent = fd >= 0 && send(fd, request, request->nlmsg_len, 0) > 0;

    /* The type of the control message that has ended the dump. */
    enum { NOT_ENDED = 0 };
    int end_type = is_sent ? NOT_ENDED : NLMSG_ERROR;
    while (end_type == NOT_ENDED) {
        int size = (int)recv(fd, &datagram, sizeof datagram, 0);
        end_type = size > 0 ? NOT_ENDED : NLMSG_ERROR;
        for (const struct nlmsghdr *message = &datagram.head;
             end_type == NOT_ENDED && mnl_nlmsg_ok(message, size);
             message = mnl_nlmsg_next(message, &size)) {
            if (message->nlmsg_type < NLMSG_MIN_TYPE) {
                end_type = message->nlmsg_type;
                errno = EPROTO;
            } else {
                take(message, arg);
            }
        }
    }

    const int error = errno;
    (void)close(fd);
    errno = error;
    return end_type == NLMSG_DONE;
}

bool netlink_read(int fd, union netlink_datagram room[NETLINK_BATCH],
                  void (*take)(const struct nlmsghdr *message, void *arg), void *arg) {
    struct iovec parts[NETLINK_BATCH];
    struct mmsghdr batch[NETLINK_BATCH];

    for (int i = 0; i < NETLINK_BATCH; i++) {
        parts[i] = (struct iovec){.iov_base = &room[i], .iov_len = sizeof *room};
        batch[i] = (struct mmsghdr){.msg_hdr = {.msg_iov = &parts[i], .msg_iovlen = 1}};
    }

    const int count = recvmmsg(fd, batch, NETLINK_BATCH, MSG_DONTWAIT, NULL);
    for (int i = 0; i < count; i++) {
        int size = (int)batch[i].msg_len;
        for (const struct nlmsghdr *message = &room[i].head; mnl_nlmsg_ok(message, size);
             message = mnl_nlmsg_next(message, &size)) {
            if (message->nlmsg_type >= NLMSG_MIN_TYPE) {
                take(message, arg);
            }
        }
    }
    return count == NETLINK_BATCH;
}

static const struct nlattr *find_attribute_in_range(const void *first, const void *end,
                                                    uint16_t type) {
    const struct nlattr *attribute = first;

    while (mnl_attr_ok(attribute, (int)((const char *)end - (const char *)attribute))) {
        if (mnl_attr_get_type(attribute) == type) {
            return attribute;
        }
        attribute = mnl_attr_next(attribute);
    }
    return NULL;
}

const struct nlattr *netlink_find_attribute(const struct nlmsghdr *message, uint16_t type) {
    return find_attribute_in_range(mnl_nlmsg_get_payload_offset(message, sizeof(struct nfgenmsg)),
                                   (const char *)message + message->nlmsg_len, type);
}

const struct nlattr *netlink_find_nested_attribute(const struct nlattr *nest, uint16_t type) {
    if (nest == NULL) {
        return NULL;
    }
    return find_attribute_in_range(mnl_attr_get_payload(nest), (const char *)nest + nest->nla_len,
                                   type);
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
