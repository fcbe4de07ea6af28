/* SPDX-License-Identifier: MIT */
/*
 * List this host's outgoing SMTP connections, so that they can be compared with the slots in use.
 * The kernel sends its sockets over netlink (sock_diag). Connections that need no slot are left
 * out: those to this host itself, to ignored networks, and to the relay of slotshare-gate.
 *
 * Every address is stored as IPv6, so 192.0.2.1 becomes ::ffff:192.0.2.1. The list is sorted by the
 * *cookie*, the kernel's unique number of a socket, so two lists can be intersected in one pass.
 */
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

/* Return an IPv6 address unchanged, and an IPv4 address as ::ffff:a.b.c.d. */
static struct in6_addr to_mapped_ipv6(int family, const void *address) {
    struct in6_addr out = {.s6_addr = {[10] = 0xff, [11] = 0xff}};
    memcpy(out.s6_addr + sizeof out - ip_size(family), address, ip_size(family));
    return out;
}

/* Return whether the address belongs to this host. @param interfaces  from getifaddrs() */
static bool is_local_address(const struct ifaddrs *interfaces, const struct in6_addr *address) {
    /* Begin with 127.0.1.1, which Debian's /etc/hosts has for the name of the host. */
    struct in6_addr local = {.s6_addr = {[10] = 0xff, 0xff, 127, 0, 1, 1}};
    if (memcmp(&local, address, sizeof local) == 0) {
        return true;
    }

    for (const struct ifaddrs *entry = interfaces; entry != NULL; entry = entry->ifa_next) {
        const int family = entry->ifa_addr != NULL ? entry->ifa_addr->sa_family : AF_UNSPEC;
        if (family != AF_INET && family != AF_INET6) {
            continue;
        }

        local = to_mapped_ipv6(family, ip_bytes(entry->ifa_addr));
        if (memcmp(&local, address, sizeof local) == 0) {
            return true;
        }
    }
    return false;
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

/* The kernel lists a program's connection to the gate's relay as one to the receiver, although only
 * the relay's own connection leads there. The relay's TCP segment size distinguishes them. TCP
 * timestamps, if they are in use, take some bytes of each segment. */
static bool is_redirected_to_gate(const struct inet_diag_msg *found) {
    struct sock_diag_traffic traffic;
    if (!sock_diag_read_traffic(found, &traffic)) {
        return false;
    }

    return traffic.segment == GATE_SEGMENT_BYTES ||
           traffic.segment == GATE_SEGMENT_BYTES - TCPOLEN_TSTAMP_APPA;
}

/* Add a socket that the kernel has listed to the struct connections in `arg`. Return false, and
 * set errno, if memory runs out. */
static bool add_smtp_socket(const struct inet_diag_msg *found, void *arg) {
    struct connections *out = arg;
    if (!sock_diag_has_owner(found) || is_redirected_to_gate(found)) {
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

/* Return the TCP states in which a program can have its connection open. After its close(), the
 * socket has no owner: the kernel ends it alone, and the program may have released the slot. */
static uint32_t open_states(const struct connections *list) {
    const uint32_t connecting = list->omits_connecting ? 0 : 1U << TCP_SYN_SENT;

    return connecting | 1U << TCP_ESTABLISHED | 1U << TCP_CLOSE_WAIT | 1U << TCP_FIN_WAIT1 |
           1U << TCP_FIN_WAIT2;
}

/* Append the SMTP connections of one address family. Return false, and set errno, on failure. */
static bool read_sockets_of_family(struct connections *out, uint8_t family) {
    const struct inet_diag_req_v2 wanted = {
        .sdiag_family = family,
        .idiag_ext = 1 << (INET_DIAG_INFO - 1), /* also send struct tcp_info */
        .idiag_states = open_states(out),
    };

    return sock_diag_query_smtp(&wanted, out->further, add_smtp_socket, out);
}

static int compare_by_socket_cookie(const void *one, const void *other) {
    const struct connection_row *a = one;
    const struct connection_row *b = other;

    return a->cookie < b->cookie ? -1 : a->cookie > b->cookie;
}

/* Sort the rows, and remove those that lead to this host itself or to ignored networks. The kernel
 * can send a connection twice if others begin or end meanwhile. */
static void sort_and_filter_connections(struct connections *out, const struct ifaddrs *interfaces) {
    size_t kept = 0;

    array_sort(out->row, out->count, sizeof *out->row, compare_by_socket_cookie);
    for (size_t i = 0; i < out->count; i++) {
        const struct connection_row *row = &out->row[i];
        if (i > 0 && row->cookie == row[-1].cookie) {
            continue;
        }

        if (is_local_address(interfaces, &row->to)) {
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
    if (error == ENOENT || error == EPROTONOSUPPORT) {
        return "; its module tcp_diag is missing: modprobe tcp_diag";
    }
    if (error == EAFNOSUPPORT) {
        return "; allow AF_NETLINK, in a systemd unit by RestrictAddressFamilies=";
    }
    return "";
}

bool connections_list_from_kernel(struct connections *connections, char *error, size_t size) {
    struct ifaddrs *interfaces = NULL;
    connections->count = connections->local = connections->omitted = 0;

    const bool ok = getifaddrs(&interfaces) == 0 && read_sockets_of_family(connections, AF_INET) &&
                    read_sockets_of_family(connections, AF_INET6);

    if (ok) {
        sort_and_filter_connections(connections, interfaces);
    } else {
        const int code = errno;
        (void)snprintf(error, size, "the kernel does not list the connections: %s%s",
                       strerror(code), advice_for_errno(code));
        connections->count = 0;
    }

    freeifaddrs(interfaces);
    return ok;
}

void connections_intersect(struct connections *connections, const struct connections *other) {
    size_t kept = 0;
    size_t i = 0;
    size_t j = 0;

    /* Both lists are sorted by cookie. */
    while (i < connections->count && j < other->count) {
        const int order = compare_by_socket_cookie(&connections->row[i], &other->row[j]);
        if (order == 0) {
            connections->row[kept++] = connections->row[i];
        }
        if (order <= 0) {
            i++;
        }
        if (order >= 0) {
            j++;
        }
    }
    connections->count = kept;
}

void connections_free(struct connections *connections) {
    free(connections->row);
    *connections = (struct connections){0};
}
