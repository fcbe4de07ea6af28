/* SPDX-License-Identifier: MIT */
/* Query the kernel's TCP sockets over netlink, optionally with a filter on their destination
 * ports. */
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

enum { REPLY_BYTES = 32768, ANSWER_S = 5 };

/* The progress of a query. After FAILED, errno has the reason. */
enum { FAILED = -1, COMPLETE, MORE_TO_COME };

static int read_netlink_reply(const void *reply, size_t length,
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

/* The steps of the kernel's filter for one port. Jumps are in bytes. A jump to the end of the
 * filter accepts a socket, and one beyond the end rejects it. */
struct port_test {
    struct inet_diag_bc_op compare, port, accept;
};

struct question {
    struct nlmsghdr head;
    struct inet_diag_req_v2 body;
    struct rtattr filter;
    struct port_test test[MAIL_PORTS + PORTS_MAX];
};

/* Send a question, with its filter if it has one. */
static bool run_netlink_query(struct question *question, bool all,
                              bool (*take)(const struct inet_diag_msg *found, void *arg),
                              void *arg) {
    const uint32_t size = offsetof(struct question, filter) + question->filter.rta_len;
    const struct timeval timeout = {.tv_sec = ANSWER_S};
    _Alignas(struct nlmsghdr) char reply[REPLY_BYTES];

    const int netlink = socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (netlink < 0) {
        return false;
    }

    question->head = (struct nlmsghdr){.nlmsg_len = size,
                                       .nlmsg_type = SOCK_DIAG_BY_FAMILY,
                                       .nlmsg_flags = NLM_F_REQUEST | (all ? NLM_F_DUMP : 0)};
    question->body.sdiag_protocol = IPPROTO_TCP;

    int progress = FAILED;
    if (setsockopt(netlink, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) == 0 &&
        send(netlink, question, size, 0) == (ssize_t)size) {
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
    return run_netlink_query(&(struct question){.body = *wanted}, all, take, arg);
}

bool sock_diag_query_smtp(const struct inet_diag_req_v2 *wanted, const struct ports *further,
                          bool (*take)(const struct inet_diag_msg *found, void *arg), void *arg) {
    enum { STEP = sizeof(struct inet_diag_bc_op), TEST = sizeof(struct port_test) };
    const size_t count = MAIL_PORTS + further->count;
    struct question question = {
        .body = *wanted, .filter = {(uint16_t)RTA_LENGTH(count * TEST), INET_DIAG_REQ_BYTECODE}};

    /* If the port matches, go on to `accept`, which jumps to the end. If not, go to the next test,
     * or beyond the end after the last one. */
    for (uint32_t i = 0; i < count; i++) {
        const uint16_t bytes_after = (uint16_t)((count - 1 - i) * TEST);
        question.test[i] = (struct port_test){
            .compare = {INET_DIAG_BC_D_EQ, 2 * STEP, bytes_after > 0 ? TEST : TEST + STEP},
            .port.no = smtp_ports_get(further, i),
            .accept = {INET_DIAG_BC_JMP, STEP, STEP + bytes_after}};
    }
    return run_netlink_query(&question, true, take, arg);
}

bool sock_diag_read_traffic(const struct inet_diag_msg *found, struct sock_diag_traffic *out) {
    /* `found` is the payload of a netlink message, whose attributes follow it. */
    const struct nlmsghdr *head = (const void *)((const char *)found - NLMSG_HDRLEN);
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
