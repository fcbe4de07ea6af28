/* SPDX-License-Identifier: MIT */
#include "shm/monitor/bypass/smtp_sockets.h"

#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "conf/base/array.h"
#include "shm/monitor/gate_state.h"
#include "shm/system/ip.h"
#include "shm/system/sock_diag.h"

static struct in6_addr to_mapped_ipv6(int family, const void *address) {
    struct in6_addr out = {.s6_addr = {[10] = 0xff, [11] = 0xff}};
    memcpy(out.s6_addr + sizeof out - ip_size(family), address, ip_size(family));
    return out;
}

/* Does the address belong to this host? own: from getifaddrs() */
static bool is_local_address(const struct ifaddrs *own, const struct in6_addr *address) {
    /* Debian's /etc/hosts has this one for the name of the host. */
    struct in6_addr one = {.s6_addr = {[10] = 0xff, 0xff, 127, 0, 1, 1}};
    bool found = memcmp(&one, address, sizeof one) == 0;
    for (; own != NULL && !found; own = own->ifa_next) {
        const int family = own->ifa_addr != NULL ? own->ifa_addr->sa_family : AF_UNSPEC;
        if (family == AF_INET || family == AF_INET6) {
            one = to_mapped_ipv6(family, ip_bytes(own->ifa_addr));
            found = memcmp(&one, address, sizeof one) == 0;
        }
    }
    return found;
}

static bool address_is_ignored(const struct ignored *ignored, const struct in6_addr *address) {
    for (uint32_t i = 0; i < ignored->count; i++) {
        if (conf_address_is_in_network(&ignored->network[i], address->s6_addr)) {
            return true;
        }
    }
    return false;
}

/* ---- the kernel's list ---- */

/* For the kernel, such a connection leads to the receiver. But only that of the gate does. */
static bool is_redirected_to_gate(const struct inet_diag_msg *found) {
    struct sock_diag_traffic use;
    return sock_diag_read_traffic(found, &use) &&
           (use.segment == GATE_SEGMENT_BYTES ||
            use.segment == GATE_SEGMENT_BYTES - TCPOLEN_TSTAMP_APPA);
}

static bool add_smtp_socket(const struct inet_diag_msg *found, void *arg) {
    struct connections *out = arg;
    if (is_redirected_to_gate(found)) {
        return true;
    }
    struct connection_row *row = array_add(&out->row, &out->count, &out->room, sizeof *row);
    if (row == NULL) {
        errno = ENOMEM;
        return false;
    }
    *row = (struct connection_row){
        .cookie = (uint64_t)found->id.idiag_cookie[1] << 32 | found->id.idiag_cookie[0],
        .to = to_mapped_ipv6(found->idiag_family, found->id.idiag_dst),
        .inode = found->idiag_inode,
        .user = found->idiag_uid,
    };
    return true;
}

/* Read the connections that a program has open. After its close(), the kernel ends the connection
 * alone, and the program may have released the slot. @return false, and errno */
static bool read_sockets_of_family(struct connections *out, uint8_t family) {
    const struct inet_diag_req_v2 wanted = {.sdiag_family = family,
                                            .idiag_ext = 1 << (INET_DIAG_INFO - 1),
                                            .idiag_states =
                                                (out->omits_connecting ? 0 : 1U << TCP_SYN_SENT) |
                                                1U << TCP_ESTABLISHED | 1U << TCP_CLOSE_WAIT};
    return sock_diag_query_smtp(&wanted, out->further, add_smtp_socket, out);
}

static int compare_by_socket_cookie(const void *one, const void *other) {
    const struct connection_row *a = one, *b = other;
    return a->cookie < b->cookie ? -1 : a->cookie > b->cookie;
}

/* Sort the rows, and remove those that lead to this host itself or to ignored networks. The kernel
 * can send a connection twice if others begin or end meanwhile. */
static void sort_and_filter_connections(struct connections *out, const struct ifaddrs *own) {
    size_t kept = 0;
    array_sort(out->row, out->count, sizeof *out->row, compare_by_socket_cookie);
    for (size_t i = 0; i < out->count; i++) {
        const struct connection_row *row = &out->row[i];
        if (i > 0 && row->cookie == row[-1].cookie) {
            continue;
        }
        if (is_local_address(own, &row->to)) {
            out->local++;
        } else if (address_is_ignored(out->ignored, &row->to)) {
            out->omitted++;
        } else {
            out->row[kept++] = *row;
        }
    }
    out->count = kept;
}

static const char *advice_for_errno(int error) {
    return error == ENOENT || error == EPROTONOSUPPORT
               ? "; its module tcp_diag is missing: modprobe tcp_diag"
           : error == EAFNOSUPPORT
               ? "; allow AF_NETLINK, in a systemd unit by RestrictAddressFamilies="
               : "";
}

bool connections_list_from_kernel(struct connections *connections, char *error, size_t size) {
    struct ifaddrs *own = NULL;
    connections->count = connections->local = connections->omitted = 0;
    const bool good = getifaddrs(&own) == 0 && read_sockets_of_family(connections, AF_INET) &&
                      read_sockets_of_family(connections, AF_INET6);
    if (good) {
        sort_and_filter_connections(connections, own);
    } else {
        const int code = errno;
        (void)snprintf(error, size, "the kernel does not list the connections: %s%s",
                       strerror(code), advice_for_errno(code));
        connections->count = 0;
    }
    freeifaddrs(own);
    return good;
}

void connections_intersect(struct connections *connections, const struct connections *other) {
    size_t kept = 0;
    for (size_t a = 0, b = 0; a < connections->count && b < other->count;) {
        const int order = compare_by_socket_cookie(&connections->row[a], &other->row[b]);
        if (order == 0) {
            connections->row[kept++] = connections->row[a];
        }
        a += order <= 0;
        b += order >= 0;
    }
    connections->count = kept;
}

void connections_free(struct connections *connections) {
    free(connections->row);
    *connections = (struct connections){0};
}
