/* SPDX-License-Identifier: MIT */
/*
 * The listening side of the network. It accepts the connections of other members, checks their
 * certificates, and sends each published message to all of them. It speaks nng's publish/subscribe
 * protocol, so a peer must first send that protocol's header, the *greeting*. The socket that
 * listens is in listener.c.
 *
 * A connection is *pending* during its TLS handshake and its greeting. After them it is *admitted*,
 * and receives messages; what it does not take at once is sent later, by publisher_serve(). A node
 * that may join the cluster by itself, but is no member yet, stays pending after its handshake.
 * Any step can mark a connection as *ended*, and close_ended_connections() then frees it.
 *
 * A connection that is still pending after PENDING_MS is closed. At most PENDING_MAX may be
 * pending. Beyond that, the address with most of them loses its oldest.
 *
 * nng has a publisher, too (1.5.2 in Debian 12), but it is slower with TLS: it sends the length and
 * the body of a message as two records, the second by another thread. Unauthenticated peers can
 * also harm it. A connection that is reset during its greeting may stop the listener, so that no
 * member can connect any more (fixed in nng 1.6). Some connections that are reset after their TLS
 * handshake keep their descriptors. Silent connections are kept without bound.
 */
#include "bridge/net/internal.h"

#include <errno.h>
#include <limits.h>
#include <netinet/in.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    PENDING_MS = 20000,         /* from the connection to the end of its greeting */
    PENDING_MAX = 64,           /* connections that have not greeted yet */
    MEMBER_CONNECTIONS_MAX = 4, /* of one member; with more, its oldest is closed */
    /* Without TLS, there is one limit for the connections of all members. */
    PLAIN_CONNECTIONS_MAX = MEMBER_CONNECTIONS_MAX * CONF_MEMBERS_MAX,
    END_EVENTS = EPOLLRDHUP | EPOLLHUP | EPOLLERR, /* the events at the end of a connection */
};

int net_publish(struct net *net, const uint8_t *bytes, size_t size) {
    /* Each message is preceded by its length, in big-endian order. */
    uint8_t length[CONNECTION_HEADER];
    for (unsigned i = 0; i < CONNECTION_HEADER; i++) {
        length[i] = (uint8_t)((uint64_t)size >> (CHAR_BIT * (CONNECTION_HEADER - 1 - i)));
    }

    if (size > NET_MESSAGE_MAX) {
        return -1;
    }
    struct message *message = message_new(length, bytes, size);
    if (message == NULL) {
        return -1;
    }

    for (size_t i = 0; i < net->connections; i++) {
        struct connection *conn = net->connection[i];
        if (conn->admitted && !conn->ended) {
            connection_enqueue_message(conn, message);
            connection_send(conn);
        }
    }
    message_unref(message);
    return 0;
}

/* ---- closing connections ---- */

/* Close ended connections, and note their refusals. The last connection moves into each gap, so the
 * loop runs backwards. */
static void close_ended_connections(struct net *net, uint64_t now_ms) {
    size_t i = net->connections;

    while (i > 0) {
        i--;
        struct connection *conn = net->connection[i];
        if (!conn->ended) {
            continue;
        }

        if (conn->refusal != REFUSAL_NONE) {
            refusal_count_and_log(&net->refusals, conn->refusal, conn->address,
                                  conn->certified_name, now_ms);
        }
        connection_close(conn);
        net->connections--;
        net->connection[i] = net->connection[net->connections];
    }
}

/* Count the pending connections: those from one address, or all if it is NULL. */
static size_t count_pending_connections(const struct net *net, const char *address) {
    size_t count = 0;

    for (size_t i = 0; i < net->connections; i++) {
        const struct connection *conn = net->connection[i];
        if (!conn->admitted && (address == NULL || strcmp(conn->address, address) == 0)) {
            count++;
        }
    }
    return count;
}

/* Of the pending connections, close the oldest from the address that has most of
 * them. So a flood from one address takes no place from others.
 * @return false if no connection is pending */
static bool evict_pending_connection(struct net *net, uint64_t now_ms) {
    struct connection *victim = NULL;
    size_t highest_count = 0;

    for (size_t i = 0; i < net->connections; i++) {
        struct connection *conn = net->connection[i];
        const size_t count = conn->admitted ? 0 : count_pending_connections(net, conn->address);
        const bool is_tie = count == highest_count && count > 0;

        if (count > highest_count || (is_tie && conn->since_ms < victim->since_ms)) {
            victim = conn;
            highest_count = count;
        }
    }
    if (victim == NULL) {
        return false;
    }

    connection_refuse(victim, REFUSAL_SILENT);
    close_ended_connections(net, now_ms);
    return true;
}

/* ---- admitting connections ---- */

/* Notice what the other side has sent after its greeting, or its end, and send what waits. */
static void serve_admitted_connection(struct connection *conn) {
    connection_check_for_disconnect(conn);
    if (!conn->ended) {
        connection_send(conn);
    }
}

/* Admit a connection after its greeting, so that it receives published messages. A member has one
 * connection to us, and for a moment an old one next to it. With more, its oldest is closed. */
static void admit_connection(struct net *net, struct connection *conn, uint64_t now_ms) {
    struct connection *oldest = NULL;
    size_t count = 0;

    for (size_t i = 0; i < net->connections; i++) {
        struct connection *other = net->connection[i];
        if (!other->admitted || other->ended || other->member != conn->member) {
            continue;
        }

        count++;
        if (oldest == NULL || other->since_ms < oldest->since_ms) {
            oldest = other;
        }
    }

    /* Without TLS members cannot be distinguished, so `count` includes all of them. */
    if (conn->tls == NULL && count >= PLAIN_CONNECTIONS_MAX) {
        connection_refuse(conn, REFUSAL_TOO_MANY);
        return;
    }
    if (conn->tls != NULL && count >= MEMBER_CONNECTIONS_MAX) {
        connection_refuse(oldest, REFUSAL_TOO_MANY);
    }

    conn->admitted = true;
    conn->since_ms = now_ms;
    connection_enqueue_message(conn, net->greeting);
    serve_admitted_connection(conn); /* there may be no other event */
}

/* Set conn->member to the first member, or former member, that the certificate names. */
static void find_member_named_in_certificate(const struct net *net, struct connection *conn,
                                             const mbedtls_x509_crt *certificate) {
    for (size_t i = 0; net_has_known_name_at(net, i); i++) {
        if (conn->member != CONNECTION_NO_MEMBER) {
            return;
        }
        if (tls_certificate_matches_name(certificate, net->known[i].name)) {
            conn->member = (int)i;
        }
    }
}

/* Return true if a name in a certificate is that of one node, which may join by itself. */
static bool name_may_auto_join(const struct net *net, const char *name) {
    if (strlen(name) >= SLOTSHARE_BINDING_MAX + 1 || strchr(name, '*') != NULL) {
        return false;
    }
    return conf_node_may_auto_join(net->join, net->joins, name, NULL);
}

/* Set conn->member and conn->joining_name from the names in the connection's certificate. */
static void identify_member_by_certificate(struct net *net, struct connection *conn) {
    const mbedtls_x509_crt *certificate = mbedtls_ssl_get_peer_cert(&conn->session);
    char name[REFUSAL_NAME_MAX + 1];

    if (certificate == NULL) {
        return;
    }

    find_member_named_in_certificate(net, conn, certificate);

    /* Keep the first name that may join. */
    for (size_t i = 0; conn->joining_name[0] == '\0'; i++) {
        if (!tls_certificate_name_at(certificate, i, name)) {
            return;
        }
        if (name_may_auto_join(net, name)) {
            memcpy(conn->joining_name, name, strlen(name) + 1);
        }
    }
}

/* Return true if the connection is from a node that may join, but is no member yet. */
static bool peer_awaits_membership(const struct connection *conn) {
    return conn->joining_name[0] != '\0' && conn->member == CONNECTION_NO_MEMBER;
}

/* Continue the handshake and the greeting of a connection, and admit it after them. */
static void serve_pending_connection(struct net *net, struct connection *conn, uint64_t now_ms) {
    if (conn->tls != NULL && conn->member == CONNECTION_NO_MEMBER) {
        if (!connection_handshake(conn)) {
            return;
        }

        identify_member_by_certificate(net, conn);
        if (conn->member == CONNECTION_NO_MEMBER) {
            if (!peer_awaits_membership(conn)) {
                connection_refuse(conn, REFUSAL_WRONG_NAME);
            }
            return;
        }
    }

    if (connection_read_greeting(conn)) {
        admit_connection(net, conn, now_ms);
    }
}

/* ---- accepting connections ---- */

bool publisher_watch_fd(const struct net *net, int fd, uint32_t events, struct connection *conn) {
    struct epoll_event event = {.events = events, .data.ptr = conn};

    return epoll_ctl(net->epoll, EPOLL_CTL_ADD, fd, &event) == 0;
}

void publisher_format_address(const struct sockaddr_in6 *from, char *out) {
    enum { MAPPED_IPV4_OFFSET = 12 }; /* in ::ffff:a.b.c.d */
    const struct sockaddr_in *ipv4 = (const void *)from;

    if (from->sin6_family != AF_INET6) {
        (void)inet_ntop(AF_INET, &ipv4->sin_addr, out, INET6_ADDRSTRLEN);
    } else if (IN6_IS_ADDR_V4MAPPED(&from->sin6_addr)) {
        (void)inet_ntop(AF_INET, from->sin6_addr.s6_addr + MAPPED_IPV4_OFFSET, out,
                        INET6_ADDRSTRLEN);
    } else {
        (void)inet_ntop(AF_INET6, &from->sin6_addr, out, INET6_ADDRSTRLEN);
    }
}

/* If accept() has failed for lack of descriptors or memory, close a pending connection.
 * @return true: accept() is worth repeating */
static bool recover_from_accept_error(struct net *net, int error, uint64_t now_ms) {
    if (error == EMFILE || error == ENFILE || error == ENOBUFS || error == ENOMEM) {
        return evict_pending_connection(net, now_ms);
    }
    return error == ECONNABORTED || error == EINTR;
}

/* Accept a connection, which is then pending.
 * @return false: no connection waits, or none can be accepted now */
static bool accept_one_connection(struct net *net, uint64_t now_ms) {
    struct sockaddr_in6 from = {0};
    socklen_t size = sizeof from;
    char address[INET6_ADDRSTRLEN] = "?";

    int fd = accept4(net->listener, (struct sockaddr *)&from, &size, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0) {
        return recover_from_accept_error(net, errno, now_ms);
    }
    publisher_format_address(&from, address);

    if (count_pending_connections(net, /* address = */ NULL) >= PENDING_MAX) {
        (void)evict_pending_connection(net, now_ms);
    }
    if (net->connections == NET_CONNECTIONS_MAX) {
        close(fd);
        return false;
    }

    struct connection *conn = connection_open(fd, address, net->tls, now_ms);
    if (conn == NULL) {
        return false;
    }
    net->connection[net->connections++] = conn;
    conn->ended = !publisher_watch_fd(net, fd, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, conn);
    return true;
}

/* ---- serving connections ---- */

static void serve_connection(struct net *net, struct connection *conn, uint32_t events,
                             uint64_t now_ms) {
    if (conn->admitted) {
        serve_admitted_connection(conn);
    } else if (!peer_awaits_membership(conn)) {
        serve_pending_connection(net, conn, now_ms);
    }

    /* Nothing is read from a node that waits to become a member, so only epoll shows its end. */
    if (peer_awaits_membership(conn) && (events & END_EVENTS) != 0) {
        conn->ended = true;
    }
}

/* Admit nodes that have waited until they are members. End greetings that take too long. */
static void check_pending_connections(struct net *net, uint64_t now_ms) {
    for (size_t i = 0; i < net->connections; i++) {
        struct connection *conn = net->connection[i];
        if (!conn->admitted && peer_awaits_membership(conn)) {
            serve_pending_connection(net, conn, now_ms);
        }
        if (!conn->admitted && !conn->ended && now_ms >= conn->since_ms + PENDING_MS) {
            /* A node that has waited to become a member does not count as refused. */
            const enum refusal why = peer_awaits_membership(conn) ? REFUSAL_NONE : REFUSAL_SILENT;
            connection_refuse(conn, why);
        }
    }
}

/* Serve one connection at a time, because a handshake takes milliseconds. */
void publisher_serve(struct net *net, uint64_t now_ms) {
    struct epoll_event event;

    /* The events of the listener and of net->event_fd have no connection. */
    const int ready = epoll_wait(net->epoll, &event, /* maxevents = */ 1, /* timeout = */ 0);
    if (ready == 1 && event.data.ptr != NULL) {
        serve_connection(net, event.data.ptr, event.events, now_ms);
    }
    check_pending_connections(net, now_ms);
    close_ended_connections(net, now_ms);

    for (unsigned i = 0; i < LISTEN_BACKLOG; i++) {
        if (!accept_one_connection(net, now_ms)) {
            break;
        }
    }
}

/* ---- members ---- */

/* Return the index of a name in net->known, or NET_NAMES_MAX. */
static size_t find_known_name(const struct net *net, const char *name) {
    size_t i = 0;

    while (i < NET_NAMES_MAX && strcmp(net->known[i].name, name) != 0) {
        i++;
    }
    return i;
}

/* Return the index of the next entry of net->known that is unused, or belongs to a former member.
 * There is always one, because the table is much larger than a cluster. */
static size_t take_known_entry(struct net *net) {
    size_t i;

    do {
        i = net->next_known % NET_NAMES_MAX;
        net->next_known++;
    } while (net->known[i].is_member);
    return i;
}

void publisher_allow_member(struct net *net, const char *name) {
    size_t i = find_known_name(net, name);
    if (i == NET_NAMES_MAX) {
        i = take_known_entry(net);
    }

    (void)snprintf(net->known[i].name, sizeof net->known[i].name, "%s", name);
    net->known[i].is_member = true;
}

bool net_get_node_wanting_to_join(const struct net *net, size_t position, char *name) {
    size_t to_skip = position;

    name[0] = '\0';
    for (size_t i = 0; i < net->connections; i++) {
        if (name[0] != '\0') {
            break;
        }

        const struct connection *conn = net->connection[i];
        if (conn->joining_name[0] == '\0') {
            continue;
        }

        if (to_skip == 0) {
            memcpy(name, conn->joining_name, sizeof conn->joining_name);
        }
        to_skip--;
    }
    return name[0] != '\0';
}

void publisher_drop_revoked_peers(struct net *net) {
    for (size_t i = 0; i < net->connections; i++) {
        struct connection *conn = net->connection[i];
        if (conn->has_session && !conn->ended &&
            tls_peer_certificate_is_revoked(net->tls, &conn->session)) {
            connection_refuse(conn, REFUSAL_REVOKED);
        }
    }
}

void publisher_note_member_removed(struct net *net, const char *name) {
    for (size_t i = 0; i < net->connections; i++) {
        struct connection *conn = net->connection[i];
        if (conn->admitted && strcmp(conn->joining_name, name) == 0) {
            conn->joining_name[0] = '\0';
        }
    }

    for (size_t i = 0; i < NET_NAMES_MAX; i++) {
        if (net->known[i].is_member && strcmp(net->known[i].name, name) == 0) {
            net->known[i].is_member = false;
        }
    }
}
