/* SPDX-License-Identifier: MIT */
/* Ask the kernel about the TCP socket of a flow's program, with sock_diag. The socket shows
 * whether the program still waits or has gone, and what it has sent. This works only for a
 * program in the gate's own network namespace. */
#include <errno.h>
#include <netinet/tcp.h>
#include <string.h>

#include "shm/system/sock_diag.h"
#include "tools/adapters/gate/flows/flow.h"

/* Whether the kernel answers queries. Without its module tcp_diag, every socket would seem to be
 * gone. */
static bool sees_sockets;

static bool store_socket_info(const struct inet_diag_msg *found, void *arg) {
    struct local_socket *out = arg;
    struct sock_diag_traffic traffic = {0};

    /* The kernel offers a listener if no other socket matches. */
    if (found->idiag_state == TCP_LISTEN) {
        return true;
    }

    (void)sock_diag_read_traffic(found, &traffic);
    *out = (struct local_socket){.state = found->idiag_state,
                                 .timer_ms = found->idiag_expires,
                                 .retransmissions = found->idiag_retrans,
                                 .unacked = found->idiag_wqueue,
                                 .sent_ms = traffic.sent_ms,
                                 .heard_ms = traffic.heard_ms,
                                 .inode = found->idiag_inode,
                                 .user = found->idiag_uid};
    return true;
}

void local_socket_probe_kernel(void) {
    const struct inet_diag_req_v2 listeners = {.sdiag_family = AF_INET,
                                               .idiag_states = 1U << TCP_LISTEN};

    sees_sockets =
        sock_diag_query(&listeners, /* all = */ true, store_socket_info, &(struct local_socket){0});
}

bool local_socket_query(const struct path *path, struct local_socket *out) {
    const struct tuple *tuple = &path->tuple;
    const int family = tuple->to.any.sa_family;

    struct inet_diag_req_v2 request = {
        .sdiag_family = (uint8_t)family,
        .idiag_ext = 1 << (INET_DIAG_INFO - 1), /* also return struct tcp_info */
        .idiag_states = ~0U,                    /* in any state */
        .id = {.idiag_sport = tuple->from.v4.sin_port,
               .idiag_dport = tuple->to.v4.sin_port,
               .idiag_if = path->route.device,
               .idiag_cookie = {INET_DIAG_NOCOOKIE, INET_DIAG_NOCOOKIE}}};
    memcpy(request.id.idiag_src, ip_bytes(&tuple->from.any), ip_size(family));
    memcpy(request.id.idiag_dst, ip_bytes(&tuple->to.any), ip_size(family));

    *out = (struct local_socket){0};
    if (!sees_sockets || !path->is_local) {
        return false;
    }
    if (sock_diag_query(&request, /* all = */ false, store_socket_info, out)) {
        return true;
    }
    return errno == ENOENT; /* that is an answer, too: there is no such socket */
}
