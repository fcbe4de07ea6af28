/* SPDX-License-Identifier: MIT */
/*
 * The listening side of the network. It accepts the connections of other members, checks their
 * certificates, and sends each published message to all of them. It speaks nng's publish/subscribe
 * protocol, so a peer must first send that protocol's header, the *greeting*.
 *
 * A connection that has not greeted within GREETING_MS is closed. At most GREETING_MAX connections
 * may be that far; then the address with most of them loses its oldest. What a connection does not
 * take at once is sent later, by publisher_serve().
 *
 * nng has a publisher, too (1.5.2 in Debian 12), but it is slower with TLS: it sends the length and
 * the body of a message as two records, the second by another thread. Unauthenticated peers can
 * also harm it. A connection that is reset during its greeting may stop the listener, so that no
 * member can connect any more (fixed in nng 1.6). Some connections that are reset after their TLS
 * handshake keep their descriptors. Silent connections are kept without bound.
 */
#include "bridge/net/internal.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "conf/cluster/member_url.h"
#include "shm/util/text.h"

enum {
    GREETING_MS = 20000,    /* from the connection to the end of its greeting */
    GREETING_MAX = 64,      /* connections that have not greeted yet */
    MEMBER_CONNECTIONS = 4, /* of one member; with more, its oldest is closed */
    PLAIN_CONNECTIONS = MEMBER_CONNECTIONS * CONF_MEMBERS_MAX, /* without TLS, of all members */
    UNACKNOWLEDGED_MS = 30000,                                 /* TCP_USER_TIMEOUT */
    FOLLOW_MS = 5000, /* between two checks of the address of this node */
    COMPLAIN_MS = 300000,
    TWIN_MS = 5000, /* both must live for so long; a probe's connection ends earlier */
    BACKLOG = 128,
    ENDED = EPOLLRDHUP | EPOLLHUP | EPOLLERR,
};

int net_publish(struct net *net, const uint8_t *bytes, size_t size) {
    uint8_t length[CONNECTION_HEADER];
    for (unsigned i = 0; i < CONNECTION_HEADER; i++) {
        length[i] = (uint8_t)((uint64_t)size >> (8 * (CONNECTION_HEADER - 1 - i)));
    }
    struct message *message = size <= NET_MESSAGE_MAX ? message_new(length, bytes, size) : NULL;
    if (message == NULL) {
        return -1;
    }
    for (size_t i = 0; i < net->connections; i++) {
        struct connection *c = net->connection[i];
        if (c->admitted && !c->ended) {
            connection_enqueue_message(c, message);
            connection_send(c);
        }
    }
    message_unref(message);
    return 0;
}

/* ---- closing connections ---- */

/* Close ended connections, and note their refusals. */
static void close_ended_connections(struct net *net, uint64_t now) {
    for (size_t i = net->connections; i-- > 0;) {
        struct connection *c = net->connection[i];
        if (!c->ended) {
            continue;
        }
        if (c->refusal != REFUSALS) {
            refusal_count_and_log(&net->book, c->refusal, c->address, c->name, now);
        }
        connection_close(c);
        net->connection[i] = net->connection[--net->connections];
    }
}

static size_t count_connections_in_handshake(const struct net *net, const char *address) {
    size_t count = 0;
    for (size_t i = 0; i < net->connections; i++) {
        const struct connection *c = net->connection[i];
        count += !c->admitted && (address == NULL || strcmp(c->address, address) == 0);
    }
    return count;
}

/* Make room: of the connections that have not greeted, close the oldest of the address that has
 * most of them. So a flood from one address takes no place from others. @return false: none */
static bool evict_oldest_handshake(struct net *net, uint64_t now) {
    struct connection *worst = NULL;
    size_t most = 0;
    for (size_t i = 0; i < net->connections; i++) {
        struct connection *c = net->connection[i];
        const size_t count = c->admitted ? 0 : count_connections_in_handshake(net, c->address);
        if (count > most || (count == most && count > 0 && c->since_ms < worst->since_ms)) {
            worst = c;
            most = count;
        }
    }
    if (worst != NULL) {
        connection_refuse(worst, REFUSAL_SILENT);
        close_ended_connections(net, now);
    }
    return worst != NULL;
}

/* ---- admitting connections ---- */

/* Notice what the other side has sent after its greeting, or its end, and send what waits. */
static void serve_admitted_connection(struct connection *c) {
    connection_check_for_disconnect(c);
    if (!c->ended) {
        connection_send(c);
    }
}

/* Admit a connection after its greeting, so that it receives published messages. A member has one
 * connection to us, and for a moment an old one next to it. With more, its oldest is closed. */
static void admit_subscriber(struct net *net, struct connection *c, uint64_t now) {
    struct connection *oldest = NULL;
    size_t count = 0;
    for (size_t i = 0; i < net->connections; i++) {
        struct connection *other = net->connection[i];
        if (other->admitted && !other->ended && other->member == c->member) {
            count++;
            oldest = oldest == NULL || other->since_ms < oldest->since_ms ? other : oldest;
        }
    }
    if (c->tls == NULL && count >= PLAIN_CONNECTIONS) {
        connection_refuse(c, REFUSAL_TOO_MANY);
        return;
    }
    if (c->tls != NULL && count >= MEMBER_CONNECTIONS) {
        connection_refuse(oldest, REFUSAL_TOO_MANY);
    }
    c->admitted = true;
    c->since_ms = now;
    connection_enqueue_message(c, net->greeting);
    serve_admitted_connection(c); /* there may be no other event */
}

/* Find the member that the connection's certificate names, and whether one of its names may join.
 */
static void identify_member_by_certificate(struct net *net, struct connection *c) {
    const mbedtls_x509_crt *certificate = mbedtls_ssl_get_peer_cert(&c->session);
    char name[REFUSAL_NAME_MAX + 1];
    if (certificate == NULL) {
        return;
    }
    for (size_t i = 0;
         i < NET_NAMES_MAX && net->known[i].name[0] != '\0' && c->member == CONNECTION_NO_MEMBER;
         i++) {
        if (tls_certificate_matches_name(certificate, net->known[i].name)) {
            c->member = (int)i;
        }
    }
    for (size_t i = 0; c->visitor[0] == '\0' && tls_certificate_name_at(certificate, i, name);
         i++) {
        if (strlen(name) < sizeof c->visitor && strchr(name, '*') == NULL &&
            conf_node_may_auto_join(net->join, net->joins, name, NULL)) {
            memcpy(c->visitor, name, strlen(name) + 1);
        }
    }
}

/* Return true if the connection is from a node that may join, but is no member yet. */
static bool peer_awaits_membership(const struct connection *c) {
    return c->visitor[0] != '\0' && c->member == CONNECTION_NO_MEMBER;
}

/* Continue the handshake and the greeting of a connection, and admit it after them. */
static void continue_handshake(struct net *net, struct connection *c, uint64_t now) {
    if (c->tls != NULL && c->member == CONNECTION_NO_MEMBER) {
        if (!connection_handshake(c)) {
            return;
        }
        identify_member_by_certificate(net, c);
        if (c->member == CONNECTION_NO_MEMBER) {
            if (!peer_awaits_membership(c)) {
                connection_refuse(c, REFUSAL_WRONG_NAME);
            }
            return;
        }
    }
    if (connection_read_greeting(c)) {
        admit_subscriber(net, c, now);
    }
}

/* ---- accepting connections ---- */

/* Make net_event_fd() readable at these events. c: NULL: they are not of a connection */
static bool watch_fd(const struct net *net, int fd, uint32_t events, struct connection *c) {
    struct epoll_event event = {.events = events, .data.ptr = c};
    return epoll_ctl(net->epoll, EPOLL_CTL_ADD, fd, &event) == 0;
}

/* from: of any family; those of IPv4 are smaller */
static void format_peer_address(const struct sockaddr_in6 *from, char *out) {
    const struct sockaddr_in *four = (const void *)from;
    if (from->sin6_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(&from->sin6_addr)) {
        (void)inet_ntop(AF_INET, from->sin6_addr.s6_addr + 12, out, INET6_ADDRSTRLEN);
    } else if (from->sin6_family == AF_INET6) {
        (void)inet_ntop(AF_INET6, &from->sin6_addr, out, INET6_ADDRSTRLEN);
    } else {
        (void)inet_ntop(AF_INET, &four->sin_addr, out, INET6_ADDRSTRLEN);
    }
}

/* @return false: no connection waits, or none can be accepted now */
static bool accept_one_connection(struct net *net, uint64_t now) {
    struct sockaddr_in6 from = {0};
    socklen_t size = sizeof from;
    char address[INET6_ADDRSTRLEN] = "?";
    int fd = accept4(net->listener, (struct sockaddr *)&from, &size, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0) {
        const int code = errno;
        const bool used_up = code == EMFILE || code == ENFILE || code == ENOBUFS || code == ENOMEM;
        return (used_up && evict_oldest_handshake(net, now)) || code == ECONNABORTED ||
               code == EINTR;
    }
    format_peer_address(&from, address);
    if (count_connections_in_handshake(net, NULL) >= GREETING_MAX) {
        (void)evict_oldest_handshake(net, now);
    }
    if (net->connections == NET_CONNECTIONS_MAX) {
        close(fd);
        return false;
    }
    struct connection *c = connection_open(fd, address, net->tls, now);
    if (c == NULL) {
        return false;
    }
    net->connection[net->connections++] = c;
    c->ended = !watch_fd(net, fd, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, c);
    return true;
}

/* ---- serving connections ---- */

static void serve_connection(struct net *net, struct connection *c, uint32_t events, uint64_t now) {
    if (c->admitted) {
        serve_admitted_connection(c);
    } else if (!peer_awaits_membership(c)) {
        continue_handshake(net, c, now);
    }
    if (peer_awaits_membership(c) && (events & ENDED) != 0) {
        c->ended = true;
    }
}

/* Admit nodes that have waited until they are members. End greetings that take too long. */
static void check_pending_handshakes(struct net *net, uint64_t now) {
    for (size_t i = 0; i < net->connections; i++) {
        struct connection *c = net->connection[i];
        if (!c->admitted && peer_awaits_membership(c)) {
            continue_handshake(net, c, now);
        }
        if (!c->admitted && !c->ended && now >= c->since_ms + GREETING_MS) {
            connection_refuse(c, peer_awaits_membership(c) ? REFUSALS : REFUSAL_SILENT);
        }
    }
}

/* Serve one connection at a time, because a handshake takes milliseconds. */
void publisher_serve(struct net *net, uint64_t now) {
    struct epoll_event event;
    if (epoll_wait(net->epoll, &event, 1, 0) == 1 && event.data.ptr != NULL) {
        serve_connection(net, event.data.ptr, event.events, now);
    }
    check_pending_handshakes(net, now);
    close_ended_connections(net, now);
    for (unsigned n = 0; n < BACKLOG && accept_one_connection(net, now); n++) {
        ;
    }
}

/* ---- opening and closing ---- */

/* Limit packets in both directions to 1280 bytes. Every IPv6 path carries that size, and almost
 * every tunnel. Longer packets may be lost where a filter drops the ICMP messages that report it.
 * Then small messages arrive and large ones never do. */
enum { SEGMENT_MAX = 1220 };

static bool set_socket_option(int fd, int level, int name, int value) {
    return setsockopt(fd, level, name, &value, sizeof value) == 0;
}

/* Replace the listener. @return 0; -1: errno says why, and the old one stays */
static int listen_on_address(struct net *net, const struct addrinfo *to) {
    struct sockaddr_in6 bound = {0};
    socklen_t size = sizeof bound;
    int fd = socket(to->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, IPPROTO_TCP);
    if (to->ai_family == AF_INET6) { /* "::" includes IPv4, whatever the system's default is */
        (void)set_socket_option(fd, IPPROTO_IPV6, IPV6_V6ONLY, 0);
    }
    /* Accepted connections inherit these. */
    if (fd < 0 || !set_socket_option(fd, SOL_SOCKET, SO_REUSEADDR, 1) ||
        !set_socket_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1) ||
        !set_socket_option(fd, IPPROTO_TCP, TCP_NODELAY, 1) ||
        !set_socket_option(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, UNACKNOWLEDGED_MS) ||
        !set_socket_option(fd, IPPROTO_TCP, TCP_MAXSEG, SEGMENT_MAX) ||
        bind(fd, to->ai_addr, to->ai_addrlen) != 0 || listen(fd, BACKLOG) != 0 ||
        getsockname(fd, (struct sockaddr *)&bound, &size) != 0 ||
        !watch_fd(net, fd, EPOLLIN | EPOLLET, NULL)) {
        const int code = errno;
        close(fd);
        errno = code;
        return -1;
    }
    close(net->listener);
    net->listener = fd;
    net->port = ntohs(bound.sin6_port); /* IPv4 has it at the same place */
    format_peer_address(&bound, net->address);
    return 0;
}

static int listen_on_url(struct net *net, const char *url, char *error, size_t error_size) {
    char host[CONF_URL_MAX + 1];
    const char *port;
    const struct addrinfo hints = {.ai_family = AF_UNSPEC,
                                   .ai_socktype = SOCK_STREAM,
                                   .ai_flags = AI_PASSIVE | AI_NUMERICSERV};
    struct addrinfo *to = NULL;
    int failure = NET_LATER;
    address_split_host_and_port(url, host, sizeof host, &port);
    const char *why = "the host is unknown, or not an address of this machine; check the URL, or "
                      "set listen = URL in [node]. If this host has moved, or is a clone, which "
                      "can EXCEED limits, run 'slotshare join' here with a new token";
    if (getaddrinfo(host, port, &hints, &to) == 0) {
        int result = listen_on_address(net, to);
        const int code = errno;
        freeaddrinfo(to);
        if (result == 0) {
            return 0;
        }
        if (code == EADDRINUSE) {
            why = "the port is in use by another bridge or another program ('ss -ltnp' shows "
                  "which); stop it, or choose another port";
        } else if (code == EACCES || code == EPERM) {
            why = "not permitted: ports below 1024 need CAP_NET_BIND_SERVICE";
            failure = -1;
        } else if (code != EADDRNOTAVAIL) {
            why = strerror(code);
            failure = -1;
        }
    }
    (void)snprintf(error, error_size, "cannot listen on %s: %s", url, why);
    return failure;
}

int publisher_open(struct net *net, const char *url, char *error, size_t error_size) {
    net->greeting = message_new(connection_publisher, NULL, 0);
    net->epoll = epoll_create1(EPOLL_CLOEXEC);
    const int result = listen_on_url(net, url, error, error_size);
    if (result != 0 || (net->greeting != NULL && watch_fd(net, net->event_fd, EPOLLIN, NULL))) {
        return result;
    }
    return text_format_error(error, error_size, "cannot listen on %s: %s", url, strerror(errno));
}

void publisher_close(struct net *net) {
    while (net->connections > 0) {
        connection_close(net->connection[--net->connections]);
    }
    net_probe_free(net->own.probe);
    tls_context_close(net->tls);
    close(net->listener);
    close(net->epoll);
    message_unref(net->greeting);
}

/* ---- another address ---- */

static bool is_loopback(const char *address) {
    return address_kind_of_host(address) == ADDRESS_LOOPBACK;
}

/* Listen on one of these addresses, unless the listener serves one already. Do not follow a name to
 * loopback, where no member can reach this node. @return false: none is of this host */
static bool rebind_listener(struct net *net, const struct addrinfo *list) {
    const bool everywhere = strcmp(net->address, "::") == 0 || strcmp(net->address, "0.0.0.0") == 0;
    char address[INET6_ADDRSTRLEN];
    for (const struct addrinfo *to = list; to != NULL; to = to->ai_next) {
        const struct sockaddr_in *any =
            (const void *)to->ai_addr; /* IPv6 has the port there, too */
        format_peer_address((const void *)to->ai_addr, address);
        if (ntohs(any->sin_port) == net->port &&
            (everywhere || strcmp(address, net->address) == 0)) {
            return true;
        }
    }
    for (const struct addrinfo *to = list; to != NULL; to = to->ai_next) {
        format_peer_address((const void *)to->ai_addr, address);
        if ((!is_loopback(address) || is_loopback(net->address)) &&
            listen_on_address(net, to) == 0) {
            log_event(net->log, LOG_LEVEL_NOTICE, "address_changed", "address", net->address,
                      "port", log_format_uint(net->port).text, NULL);
            return true;
        }
    }
    return false;
}

void publisher_rebind_if_moved(struct net *net, uint64_t now) {
    struct net_own *own = &net->own;
    const struct net_probe_result *found = net_probe_get_result(own->probe);
    if (found != NULL) {
        if (rebind_listener(net, found->addresses)) {
            own->changed = false;
        } else if (found->addresses != NULL &&
                   log_rate_limit_allows_event(&own->rate, now, COMPLAIN_MS)) {
            log_event(net->log, LOG_LEVEL_WARNING, "address_not_changed", "url", own->url,
                      "address", net->address, "reason",
                      "the URL has no address of this host now, or its port is in use", NULL);
        }
        net_probe_free(own->probe);
        own->probe = NULL;
    }
    if (own->probe == NULL && now >= own->next_ms) {
        own->next_ms = now + FOLLOW_MS;
        own->probe = own->changed || address_kind(own->url) == ADDRESS_NAME
                         ? net_probe_start_dns_lookup(own->url)
                         : NULL;
    }
}

/* ---- two machines with one identity ---- */

/* Return whether the other side has acknowledged data after this time. The connection from a
 * member's former address stays open for a while, but acknowledges nothing. */
static bool peer_acked_data_since(const struct connection *c, uint64_t time, uint64_t now) {
    struct tcp_info info;
    socklen_t size = sizeof info;
    return getsockopt(c->socket.fd, IPPROTO_TCP, TCP_INFO, &info, &size) == 0 &&
           now > time + info.tcpi_last_ack_recv;
}

/* If the URL of this node has changed, one member can be connected to both of its addresses. */
static bool have_same_local_address(const struct connection *a, const struct connection *b) {
    struct sockaddr_in6 end[2] = {0};
    return getsockname(a->socket.fd, (struct sockaddr *)&end[0], &(socklen_t){sizeof *end}) == 0 &&
           getsockname(b->socket.fd, (struct sockaddr *)&end[1], &(socklen_t){sizeof *end}) == 0 &&
           memcmp(&end[0], &end[1], sizeof *end) == 0;
}

/* Several nodes can share a certificate with several names, or with a pattern. */
static bool certificate_names_one_node(const struct net *net, const struct connection *c) {
    const mbedtls_x509_crt *certificate = mbedtls_ssl_get_peer_cert(&c->session);
    size_t names = tls_certificate_matches_name(certificate, net->conf->node);
    for (size_t i = 0; i < NET_NAMES_MAX && net->known[i].name[0] != '\0'; i++) {
        names += tls_certificate_matches_name(certificate, net->known[i].name);
    }
    return names == 1 && strchr(c->name, '*') == NULL;
}

bool net_find_duplicate_member(const struct net *net, uint64_t now,
                               struct net_duplicate_member *out) {
    for (size_t i = 0; i < net->connections; i++) {
        const struct connection *a = net->connection[i];
        for (size_t j = 0; j < i && a->admitted && a->member != CONNECTION_NO_MEMBER; j++) {
            const struct connection *b = net->connection[j];
            const uint64_t both = (a->since_ms > b->since_ms ? a->since_ms : b->since_ms) + TWIN_MS;
            if (b->admitted && a->member == b->member && strcmp(a->address, b->address) != 0 &&
                peer_acked_data_since(a, both, now) && peer_acked_data_since(b, both, now) &&
                have_same_local_address(a, b) && certificate_names_one_node(net, a)) {
                *out = (struct net_duplicate_member){net->known[a->member].name,
                                                     {b->address, a->address}};
                return true;
            }
        }
    }
    return false;
}

/* ---- members ---- */

void publisher_allow_member(struct net *net, const char *name) {
    size_t i = 0;
    while (i < NET_NAMES_MAX && strcmp(net->known[i].name, name) != 0) {
        i++;
    }
    if (i == NET_NAMES_MAX) {
        do {
            i = net->next_known++ % NET_NAMES_MAX;
        } while (net->known[i].member);
    }
    (void)snprintf(net->known[i].name, sizeof net->known[i].name, "%s", name);
    net->known[i].member = true;
}

bool net_get_node_wanting_to_join(const struct net *net, size_t i, char *name) {
    name[0] = '\0';
    for (size_t at = 0; at < net->connections && name[0] == '\0'; at++) {
        const struct connection *c = net->connection[at];
        if (c->visitor[0] != '\0' && i-- == 0) {
            memcpy(name, c->visitor, sizeof c->visitor);
        }
    }
    return name[0] != '\0';
}

void publisher_drop_revoked_peers(struct net *net) {
    for (size_t i = 0; i < net->connections; i++) {
        struct connection *c = net->connection[i];
        if (c->has_session && !c->ended && tls_peer_certificate_is_revoked(net->tls, &c->session)) {
            connection_refuse(c, REFUSAL_REVOKED);
        }
    }
}

void publisher_forget_join_request(struct net *net, const char *name) {
    for (size_t i = 0; i < net->connections; i++) {
        struct connection *c = net->connection[i];
        if (c->admitted && strcmp(c->visitor, name) == 0) {
            c->visitor[0] = '\0';
        }
    }
    for (size_t i = 0; i < NET_NAMES_MAX; i++) {
        net->known[i].member = net->known[i].member && strcmp(net->known[i].name, name) != 0;
    }
}
