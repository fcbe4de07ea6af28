/* SPDX-License-Identifier: MIT */
/*
 * Detect two machines that run as the same member, such as a host and its clone
 * (net_find_duplicate_member() in net.h). They show as two connections to the publisher that come
 * from different addresses, but whose certificates name the same member.
 *
 * Harmless causes look the same at first, and are ruled out: the member has moved to another
 * address, this node has, or several nodes share one certificate.
 */
#include "bridge/net/internal.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/socket.h>

#include "base/macros.h"

/* Two connections of one member must both live for so long to count as two machines. The connection
 * of a probe ends earlier. */
enum { DUPLICATE_MS = 5000 };

/* Return whether the other side has acknowledged data after this time. The connection from a
 * member's former address stays open for a while, but acknowledges nothing. */
static bool peer_acked_data_since(const struct connection *conn, uint64_t time_ms,
                                  uint64_t now_ms) {
    struct tcp_info info;
    socklen_t size = sizeof info;

    if (getsockopt(conn->socket.fd, IPPROTO_TCP, TCP_INFO, &info, &size) != 0) {
        return false;
    }
    return now_ms > time_ms + info.tcpi_last_ack_recv; /* that is the age of the last ACK, in ms */
}

static bool get_local_address(int fd, struct sockaddr_in6 *out, socklen_t *size) {
    return getsockname(fd, (struct sockaddr *)out, size) == 0;
}

/* Return true if both connections were made to the same address of this node. If the URL of this
 * node has changed, a single machine can be connected to both the old address and the new one. */
static bool have_same_local_address(const struct connection *a, const struct connection *b) {
    struct sockaddr_in6 local[2] = {0};

    if (!get_local_address(a->socket.fd, &local[0], &(socklen_t){sizeof *local}) ||
        !get_local_address(b->socket.fd, &local[1], &(socklen_t){sizeof *local})) {
        return false;
    }
    return memcmp(&local[0], &local[1], sizeof *local) == 0;
}

/* Return true if the connection's certificate is valid for only one node. One with several names,
 * or with a pattern, may rightly be used by several machines. */
static bool certificate_names_one_node(const struct net *net, const struct connection *conn) {
    const mbedtls_x509_crt *certificate = mbedtls_ssl_get_peer_cert(&conn->session);
    size_t nodes = tls_certificate_matches_name(certificate, net->conf->node) ? 1 : 0;

    for (size_t i = 0; net_has_known_name_at(net, i); i++) {
        if (tls_certificate_matches_name(certificate, net->known[i].name)) {
            nodes++;
        }
    }
    return nodes == 1 && strchr(conn->certified_name, '*') == NULL;
}

/* Return true if `b` comes from another machine than `a`, which is admitted, but with the identity
 * of the same member. */
static bool are_from_two_machines(const struct net *net, const struct connection *a,
                                  const struct connection *b, uint64_t now_ms) {
    const uint64_t both_alive_at = MAX(a->since_ms, b->since_ms) + DUPLICATE_MS;

    if (!b->admitted || a->member != b->member || strcmp(a->address, b->address) == 0) {
        return false;
    }
    if (!peer_acked_data_since(a, both_alive_at, now_ms) ||
        !peer_acked_data_since(b, both_alive_at, now_ms)) {
        return false;
    }
    return have_same_local_address(a, b) && certificate_names_one_node(net, a);
}

static bool is_admitted_member(const struct connection *conn) {
    return conn->admitted && conn->member != CONNECTION_NO_MEMBER;
}

bool net_find_duplicate_member(const struct net *net, uint64_t now_ms,
                               struct net_duplicate_member *out) {
    for (size_t i = 0; i < net->connections; i++) {
        const struct connection *a = net->connection[i];

        for (size_t j = 0; j < i && is_admitted_member(a); j++) {
            const struct connection *b = net->connection[j];
            if (are_from_two_machines(net, a, b, now_ms)) {
                *out = (struct net_duplicate_member){.name = net->known[a->member].name,
                                                     .address = {b->address, a->address}};
                return true;
            }
        }
    }
    return false;
}
