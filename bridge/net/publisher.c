/* SPDX-License-Identifier: MIT */
/*
 * The listening side of the network. It accepts the connections of other members, checks their
 * certificates, and sends each published message to all of them. It speaks nng's publish/subscribe
 * protocol, so a peer must first send that protocol's header, the *greeting*.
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
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/cluster/member_url.h"
#include "shm/util/text.h"

enum {
    PENDING_MS = 20000,         /* from the connection to the end of its greeting */
    PENDING_MAX = 64,           /* connections that have not greeted yet */
    MEMBER_CONNECTIONS_MAX = 4, /* of one member; with more, its oldest is closed */
    /* Without TLS, there is one limit for the connections of all members. */
    PLAIN_CONNECTIONS_MAX = MEMBER_CONNECTIONS_MAX * CONF_MEMBERS_MAX,
    END_EVENTS = EPOLLRDHUP | EPOLLHUP | EPOLLERR, /* the events at the end of a connection */
};

enum { LISTEN_BACKLOG = 128 }; /* for listen(), and the most that one publisher_serve() accepts */

enum {
    UNACKNOWLEDGED_MS = 30000,   /* a connection ends if sent data gets no ACK for so long */
    ADDRESS_CHECK_MS = 5000,     /* between two checks of the address of this node */
    ADDRESS_WARNING_MS = 300000, /* between two warnings that the listener cannot move */
};

/* Two connections of one member must both live for so long to count as two machines. The connection
 * of a probe ends earlier. */
enum { DUPLICATE_MS = 5000 };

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

/* Return false if `i` is past the last name in net->known. */
static bool net_has_known_name_at(const struct net *net, size_t i) {
    return i < NET_NAMES_MAX && net->known[i].name[0] != '\0';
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

/* Make net_event_fd() readable at these events.
 * @param conn  NULL if the descriptor is no connection */
static bool publisher_watch_fd(const struct net *net, int fd, uint32_t events,
                               struct connection *conn) {
    struct epoll_event event = {.events = events, .data.ptr = conn};

    return epoll_ctl(net->epoll, EPOLL_CTL_ADD, fd, &event) == 0;
}

/* Write an address as text. It may be of either family, because sockaddr_in6 is the larger one. */
static void publisher_format_address(const struct sockaddr_in6 *from, char *out) {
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

/* ---- opening and closing ---- */

/* Limit packets in both directions to 1280 bytes, which is this much data and the headers of IPv6
 * and TCP. Every IPv6 path carries that size, and almost every tunnel. Longer packets may be lost
 * where a filter drops the ICMP messages that report their size. Then small messages arrive and
 * large ones never do. */
enum { TCP_SEGMENT_MAX = 1220 };

static bool set_socket_option(int fd, int level, int name, int value) {
    return setsockopt(fd, level, name, &value, sizeof value) == 0;
}

/* Set the options of the listener, which accepted connections inherit. */
static bool set_listener_options(int fd) {
    return set_socket_option(fd, SOL_SOCKET, SO_REUSEADDR, 1) &&
           set_socket_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1) &&
           set_socket_option(fd, IPPROTO_TCP, TCP_NODELAY, 1) &&
           set_socket_option(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, UNACKNOWLEDGED_MS) &&
           set_socket_option(fd, IPPROTO_TCP, TCP_MAXSEG, TCP_SEGMENT_MAX);
}

/* Make a socket listen, and get the address that it is bound to. @return false: errno says why */
static bool start_listening(const struct net *net, int fd, const struct addrinfo *address,
                            struct sockaddr_in6 *bound, socklen_t *size) {
    if (!set_listener_options(fd)) {
        return false;
    }
    if (bind(fd, address->ai_addr, address->ai_addrlen) != 0 || listen(fd, LISTEN_BACKLOG) != 0) {
        return false;
    }
    if (getsockname(fd, (struct sockaddr *)bound, size) != 0) {
        return false;
    }
    return publisher_watch_fd(net, fd, EPOLLIN | EPOLLET, /* conn = */ NULL);
}

/* Replace the listener. @return 0; -1: errno says why, and the old one stays */
static int listen_on_address(struct net *net, const struct addrinfo *address) {
    struct sockaddr_in6 bound = {0};
    socklen_t size = sizeof bound;

    const int fd =
        socket(address->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, IPPROTO_TCP);
    if (address->ai_family == AF_INET6) { /* "::" includes IPv4, whatever the system's default is */
        (void)set_socket_option(fd, IPPROTO_IPV6, IPV6_V6ONLY, 0);
    }
    if (fd < 0 || !start_listening(net, fd, address, &bound, &size)) {
        const int saved_errno = errno;
        close(fd);
        errno = saved_errno;
        return -1;
    }

    close(net->listener);
    net->listener = fd;
    net->port = ntohs(bound.sin6_port); /* IPv4 has it at the same place */
    publisher_format_address(&bound, net->address);
    return 0;
}

/* Return true if this errno of listen_on_address() may go away by itself. */
static bool listen_error_is_temporary(int code) {
    return code == EADDRNOTAVAIL || code == EADDRINUSE;
}

#define UNKNOWN_HOST_ADVICE                                                                        \
    "the host is unknown, or not an address of this machine; check the URL, or "                   \
    "set listen = URL in [node]. If this host has moved, or is a clone, which "                    \
    "can EXCEED limits, run 'slotshare join' here with a new token"

/* Return the advice for an errno of listen_on_address(). */
static const char *explain_listen_error(int code) {
    if (code == EADDRNOTAVAIL) {
        return UNKNOWN_HOST_ADVICE;
    }
    if (code == EADDRINUSE) {
        return "the port is in use by another bridge or another program ('ss -ltnp' shows "
               "which); stop it, or choose another port";
    }
    if (code == EACCES || code == EPERM) {
        return "not permitted: ports below 1024 need CAP_NET_BIND_SERVICE";
    }
    return strerror(code);
}

/* Listen on the first address of a URL. @return as publisher_open() */
static int listen_on_url(struct net *net, const char *url, char *error, size_t error_size) {
    char host[CONF_URL_MAX + 1];
    const char *port;
    const struct addrinfo hints = {.ai_family = AF_UNSPEC,
                                   .ai_socktype = SOCK_STREAM,
                                   .ai_flags = AI_PASSIVE | AI_NUMERICSERV};
    struct addrinfo *address = NULL;

    address_split_host_and_port(url, host, sizeof host, &port);
    if (getaddrinfo(host, port, &hints, &address) != 0) {
        (void)snprintf(error, error_size, "cannot listen on %s: %s", url, UNKNOWN_HOST_ADVICE);
        return NET_LATER;
    }

    const int result = listen_on_address(net, address);
    const int code = errno;
    freeaddrinfo(address);
    if (result == 0) {
        return 0;
    }

    (void)snprintf(error, error_size, "cannot listen on %s: %s", url, explain_listen_error(code));
    return listen_error_is_temporary(code) ? NET_LATER : -1;
}

int publisher_open(struct net *net, const char *url, char *error, size_t error_size) {
    net->greeting = message_new(connection_publisher, /* body = */ NULL, /* size = */ 0);
    net->epoll = epoll_create1(EPOLL_CLOEXEC);

    const int result = listen_on_url(net, url, error, error_size);
    if (result != 0) {
        return result;
    }

    if (net->greeting == NULL ||
        !publisher_watch_fd(net, net->event_fd, EPOLLIN, /* conn = */ NULL)) {
        return text_format_error(error, error_size, "cannot listen on %s: %s", url,
                                 strerror(errno));
    }
    return 0;
}

void publisher_close(struct net *net) {
    while (net->connections > 0) {
        net->connections--;
        connection_close(net->connection[net->connections]);
    }

    net_probe_free(net->listen_url.probe);
    tls_context_close(net->tls);
    close(net->listener);
    close(net->epoll);
    message_unref(net->greeting);
}

/* ---- another address ---- */

static bool is_loopback(const char *address) {
    return address_kind_of_host(address) == ADDRESS_LOOPBACK;
}

/* Listen on one of these addresses, unless the listener serves one already.
 * @return false if none of them can be used */
static bool rebind_listener(struct net *net, const struct addrinfo *list) {
    const bool listens_everywhere =
        strcmp(net->address, "::") == 0 || strcmp(net->address, "0.0.0.0") == 0;
    char address[INET6_ADDRSTRLEN];

    /* Does the listener serve one of them? */
    for (const struct addrinfo *item = list; item != NULL; item = item->ai_next) {
        /* IPv6 has the port at the same place as IPv4. */
        const struct sockaddr_in *socket_address = (const void *)item->ai_addr;
        publisher_format_address((const void *)item->ai_addr, address);
        if (ntohs(socket_address->sin_port) != net->port) {
            continue;
        }
        if (listens_everywhere || strcmp(address, net->address) == 0) {
            return true;
        }
    }

    /* If not, move it to the first one that can be used. */
    for (const struct addrinfo *item = list; item != NULL; item = item->ai_next) {
        publisher_format_address((const void *)item->ai_addr, address);
        /* Do not follow a name to loopback, where no member can reach this node. */
        if (is_loopback(address) && !is_loopback(net->address)) {
            continue;
        }
        if (listen_on_address(net, item) == 0) {
            log_event(net->log, LOG_LEVEL_NOTICE, "address_changed", "address", net->address,
                      "port", log_format_uint(net->port).text, NULL);
            return true;
        }
    }
    return false;
}

void publisher_rebind_if_moved(struct net *net, uint64_t now_ms) {
    struct net_listen_url *listening = &net->listen_url;
    const struct net_probe_result *lookup = net_probe_get_result(listening->probe);

    if (lookup != NULL) {
        const bool listens_there = rebind_listener(net, lookup->addresses);
        if (listens_there) {
            listening->changed = false;
        } else if (lookup->addresses != NULL &&
                   log_rate_limit_allows_event(&listening->rate, now_ms, ADDRESS_WARNING_MS)) {
            log_event(net->log, LOG_LEVEL_WARNING, "address_not_changed", "url", listening->url,
                      "address", net->address, "reason",
                      "the URL has no address of this host now, or its port is in use", NULL);
        }
        net_probe_free(listening->probe);
        listening->probe = NULL;
    }

    if (listening->probe == NULL && now_ms >= listening->next_ms) {
        listening->next_ms = now_ms + ADDRESS_CHECK_MS;
        const bool may_have_moved =
            listening->changed || address_kind(listening->url) == ADDRESS_NAME;
        listening->probe = may_have_moved ? net_probe_start_dns_lookup(listening->url) : NULL;
    }
}

/* ---- two machines with one identity ---- */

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

void publisher_forget_join_request(struct net *net, const char *name) {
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
