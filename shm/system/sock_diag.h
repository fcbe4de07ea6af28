/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Ask the kernel for TCP sockets (sock_diag). This needs no rights, and covers the network
 * namespace of this process, whichever processes have the sockets. Thread-safe.
 */
#include <stdbool.h>
#include <stdint.h>

#include <linux/inet_diag.h>

#include "shm/system/smtp_ports.h"

/**
 * Call take() for the TCP sockets that match.
 * @param wanted  sdiag_family, idiag_states and id, whose ports are in network order
 * @param all     all sockets that `wanted` describes; false: the one with exactly this id
 * @param take    called for each socket. To make the query fail, it sets errno and returns false
 * @return false, and errno. ENOENT: there is no such socket, or the kernel's module is missing
 */
bool sock_diag_query(const struct inet_diag_req_v2 *wanted, bool all,
                     bool (*take)(const struct inet_diag_msg *found, void *arg), void *arg);

/** As sock_diag_query() for all sockets, but only those that lead to `mail_ports` or to `further`
 * ones. The kernel skips the others, which is much faster if there are many. */
bool sock_diag_query_smtp(const struct inet_diag_req_v2 *wanted, const struct ports *further,
                          bool (*take)(const struct inet_diag_msg *found, void *arg), void *arg);

/** Does a process still have this socket? The state does not tell, because shutdown() leads to the
 * same one as close(). Exim shuts its side down before it has the reply to its message. */
static inline bool sock_diag_has_owner(const struct inet_diag_msg *found) {
    return found->idiag_inode != 0;
}

/** Traffic statistics of a TCP connection. */
struct sock_diag_traffic {
    uint64_t acked;             /**< bytes that the other end has received */
    uint64_t received;          /**< bytes from the other end */
    uint32_t sent_ms, heard_ms; /**< time since the last data in each direction */
    uint32_t acked_ms;          /**< time since the last acknowledgement from the other end */
    uint32_t segment;           /**< most bytes of data that it sends in one packet */
};

/** Get the statistics of a socket from within take(). `wanted` must have had 1 << (INET_DIAG_INFO -
 * 1) in idiag_ext.
 * @return false: the kernel does not provide them */
bool sock_diag_read_traffic(const struct inet_diag_msg *found, struct sock_diag_traffic *out);
