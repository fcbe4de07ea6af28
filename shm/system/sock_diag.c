/* SPDX-License-Identifier: MIT */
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

/* @return 1: more to come; 0: that was all; -1: an error, and errno */
static int read_netlink_reply(const void *reply, size_t length,
                              bool (*take)(const struct inet_diag_msg *found, void *arg),
                              void *arg) {
    for (const struct nlmsghdr *head = reply; NLMSG_OK(head, length);
         head = NLMSG_NEXT(head, length)) {
        if (head->nlmsg_type == NLMSG_DONE) {
            return 0;
        }
        if (head->nlmsg_type == NLMSG_ERROR) {
            const struct nlmsgerr *error = NLMSG_DATA(head);
            errno = head->nlmsg_len >= NLMSG_LENGTH(sizeof *error) ? -error->error : EPROTO;
            return -1;
        }
        if (head->nlmsg_len >= NLMSG_LENGTH(sizeof(struct inet_diag_msg)) &&
            !take(NLMSG_DATA(head), arg)) {
            return -1;
        }
        if ((head->nlmsg_flags & NLM_F_MULTI) == 0) {
            return 0;
        }
    }
    return 1;
}

/* A step of the kernel's filter. Jumps are in bytes. One to the end of the filter accepts a socket,
 * and one beyond it does not. */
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
    const struct timeval patience = {.tv_sec = ANSWER_S};
    _Alignas(struct nlmsghdr) char reply[REPLY_BYTES];
    const int netlink = socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (netlink < 0) {
        return false;
    }
    question->head = (struct nlmsghdr){.nlmsg_len = size,
                                       .nlmsg_type = SOCK_DIAG_BY_FAMILY,
                                       .nlmsg_flags = NLM_F_REQUEST | (all ? NLM_F_DUMP : 0)};
    question->body.sdiag_protocol = IPPROTO_TCP;
    int more = setsockopt(netlink, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience) == 0 &&
                       send(netlink, question, size, 0) == (ssize_t)size
                   ? 1
                   : -1;
    while (more > 0) {
        const ssize_t length = recv(netlink, reply, sizeof reply, 0);
        if (length >= 0) {
            more = read_netlink_reply(reply, (size_t)length, take, arg);
        } else if (errno != EINTR) {
            more = -1;
        }
    }
    const int error = errno;
    (void)close(netlink);
    errno = error;
    return more == 0;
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
    for (uint32_t i = 0; i < count; i++) {
        const uint16_t rest = (uint16_t)((count - 1 - i) * TEST);
        question.test[i] = (struct port_test){
            .compare = {INET_DIAG_BC_D_EQ, 2 * STEP, rest > 0 ? TEST : TEST + STEP},
            .port.no = smtp_ports_get(further, i),
            .accept = {INET_DIAG_BC_JMP, STEP, STEP + rest}};
    }
    return run_netlink_query(&question, true, take, arg);
}

bool sock_diag_read_traffic(const struct inet_diag_msg *found, struct sock_diag_traffic *out) {
    /* read_netlink_reply() has found the message behind its head. */
    const struct nlmsghdr *head = (const void *)((const char *)found - NLMSG_HDRLEN);
    const size_t needed = offsetof(struct tcp_info, tcpi_bytes_received) + sizeof(uint64_t);
    size_t at = NLMSG_LENGTH(sizeof *found);
    while (at + sizeof(struct rtattr) <= head->nlmsg_len) {
        const struct rtattr *part = (const void *)((const char *)head + at);
        if (part->rta_type == INET_DIAG_INFO && part->rta_len >= RTA_LENGTH(needed)) {
            struct tcp_info info;
            memcpy(&info, RTA_DATA(part), needed);
            *out = (struct sock_diag_traffic){info.tcpi_bytes_acked,    info.tcpi_bytes_received,
                                              info.tcpi_last_data_sent, info.tcpi_last_data_recv,
                                              info.tcpi_last_ack_recv,  info.tcpi_snd_mss};
            return true;
        }
        at += RTA_ALIGN(part->rta_len) + (part->rta_len == 0);
    }
    return false;
}
