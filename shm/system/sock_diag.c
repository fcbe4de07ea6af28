/* SPDX-License-Identifier: MIT */
/*
 * List the kernel's TCP sockets by the netlink protocol of sock_diag(7).
 *
 * Each query opens a netlink socket and sends one request. The kernel answers with datagrams of
 * one or more messages. Each message has a struct inet_diag_msg, followed by attributes such as
 * struct tcp_info. The answer to a request for all sockets ends with NLMSG_DONE.
 *
 * A request can carry a filter, which is a small program in the kernel's bytecode (struct
 * inet_diag_bc_op). sock_diag_query_smtp() writes one that compares the destination port with
 * each SMTP port.
 */
#include "shm/system/sock_diag.h"

#include <errno.h>
#include <linux/netlink.h>
#include <linux/rtnetlink.h>
#include <linux/sock_diag.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <stddef.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

enum {
    REPLY_BYTES = 32768, /* room for one datagram of the kernel */
    REPLY_TIMEOUT_S = 5,
};

/* The progress of a query. After FAILED, errno has the reason. */
enum progress { FAILED = -1, COMPLETE, MORE_TO_COME };

/* Call take() for each socket in one datagram. @return the progress of the query */
static enum progress read_netlink_reply(const void *reply, size_t length,
                                        bool (*take)(const struct inet_diag_msg *found, void *arg),
                                        void *arg) {
    for (const struct nlmsghdr *head = reply; NLMSG_OK(head, length);
         head = NLMSG_NEXT(head, length)) {
        if (head->nlmsg_type == NLMSG_DONE) {
            return COMPLETE;
        }
        if (head->nlmsg_type == NLMSG_ERROR) {
            const struct nlmsgerr *error = NLMSG_DATA(head);
            errno = head->nlmsg_len >= NLMSG_LENGTH(sizeof *error) ? -error->error : EPROTO;
            return FAILED;
        }

        if (head->nlmsg_len >= NLMSG_LENGTH(sizeof(struct inet_diag_msg)) &&
            !take(NLMSG_DATA(head), arg)) {
            return FAILED;
        }
        if ((head->nlmsg_flags & NLM_F_MULTI) == 0) {
            return COMPLETE;
        }
    }
    return MORE_TO_COME;
}

/* The instructions of the filter for one port. Each has two jumps, `yes` and `no`, which are in
 * bytes from that instruction. A jump to the end of the filter accepts a socket, and one beyond the
 * end rejects it. */
struct port_test {
    struct inet_diag_bc_op compare; /* is this the destination port? */
    struct inet_diag_bc_op port;    /* the operand of `compare`, in its field `no` */
    struct inet_diag_bc_op accept;  /* jump to the end; the kernel always takes `no` for this one */
};

/* A request as it is sent. It ends after filter.rta_len bytes of the filter, which can be 0. */
struct request {
    struct nlmsghdr head;
    struct inet_diag_req_v2 body;
    struct rtattr filter;
    struct port_test test[MAIL_PORTS + PORTS_MAX];
};

/* Complete a request and send it, and read the whole answer. The rest is as in
 * sock_diag_query(). */
static bool run_netlink_query(struct request *request, bool all,
                              bool (*take)(const struct inet_diag_msg *found, void *arg),
                              void *arg) {
    const uint32_t size = offsetof(struct request, filter) + request->filter.rta_len;
    const struct timeval timeout = {.tv_sec = REPLY_TIMEOUT_S};
    _Alignas(struct nlmsghdr) char reply[REPLY_BYTES];

    const int netlink = socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (netlink < 0) {
        return false;
    }

    request->head = (struct nlmsghdr){.nlmsg_len = size,
                                      .nlmsg_type = SOCK_DIAG_BY_FAMILY,
                                      .nlmsg_flags = NLM_F_REQUEST | (all ? NLM_F_DUMP : 0)};
    request->body.sdiag_protocol = IPPROTO_TCP;

    enum progress progress = FAILED;
    if (setsockopt(netlink, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) == 0 &&
        send(netlink, request, size, 0) == (ssize_t)size) {
        progress = MORE_TO_COME;
    }
    while (progress > COMPLETE) {
        const ssize_t length = recv(netlink, reply, sizeof reply, 0);
        if (length >= 0) {
            progress = read_netlink_reply(reply, (size_t)length, take, arg);
        } else if (errno != EINTR) {
            progress = FAILED;
        }
    }

    const int error = errno;
    (void)close(netlink);
    errno = error;
    return progress == COMPLETE;
}

bool sock_diag_query(const struct inet_diag_req_v2 *wanted, bool all,
                     bool (*take)(const struct inet_diag_msg *found, void *arg), void *arg) {
    return run_netlink_query(&(struct request){.body = *wanted}, all, take, arg);
}

bool sock_diag_query_smtp(const struct inet_diag_req_v2 *wanted, const struct ports *further,
                          bool (*take)(const struct inet_diag_msg *found, void *arg), void *arg) {
    enum { OP_BYTES = sizeof(struct inet_diag_bc_op), TEST_BYTES = sizeof(struct port_test) };
    const size_t count = MAIL_PORTS + further->count;
    struct request request = {.body = *wanted,
                              .filter = {.rta_len = (uint16_t)RTA_LENGTH(count * TEST_BYTES),
                                         .rta_type = INET_DIAG_REQ_BYTECODE}};

    /* If the port matches, go on to `accept`, which jumps to the end. If not, go to the next test,
     * or beyond the end after the last one. */
    for (uint32_t i = 0; i < count; i++) {
        const uint16_t bytes_after = (uint16_t)((count - 1 - i) * TEST_BYTES);
        request.test[i] = (struct port_test){
            .compare = {.code = INET_DIAG_BC_D_EQ,
                        .yes = 2 * OP_BYTES,
                        .no = bytes_after > 0 ? TEST_BYTES : TEST_BYTES + OP_BYTES},
            .port.no = smtp_ports_get(further, i),
            .accept = {.code = INET_DIAG_BC_JMP, .yes = OP_BYTES, .no = OP_BYTES + bytes_after}};
    }
    return run_netlink_query(&request, /* all = */ true, take, arg);
}

bool sock_diag_read_traffic(const struct inet_diag_msg *found, struct sock_diag_traffic *out) {
    /* `found` is the payload of a netlink message, whose attributes follow it. */
    const struct nlmsghdr *head = (const void *)((const char *)found - NLMSG_HDRLEN);

    /* The size of struct tcp_info depends on the kernel, so copy only the part in use. */
    const size_t needed = offsetof(struct tcp_info, tcpi_bytes_received) + sizeof(uint64_t);

    size_t offset = NLMSG_LENGTH(sizeof *found);
    while (offset + sizeof(struct rtattr) <= head->nlmsg_len) {
        const struct rtattr *attribute = (const void *)((const char *)head + offset);
        if (attribute->rta_type == INET_DIAG_INFO && attribute->rta_len >= RTA_LENGTH(needed)) {
            struct tcp_info info;
            memcpy(&info, RTA_DATA(attribute), needed);
            *out = (struct sock_diag_traffic){
                .acked = info.tcpi_bytes_acked,
                .received = info.tcpi_bytes_received,
                .sent_ms = info.tcpi_last_data_sent,
                .heard_ms = info.tcpi_last_data_recv,
                .acked_ms = info.tcpi_last_ack_recv,
                .segment = info.tcpi_snd_mss,
            };
            return true;
        }

        /* Advance even after an attribute without a length, so that the loop ends. */
        offset += RTA_ALIGN(attribute->rta_len) + (attribute->rta_len == 0);
    }
    return false;
}
