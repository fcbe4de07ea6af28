/* SPDX-License-Identifier: MIT */
/*
 * The socket on which the publisher listens (internal.h); publisher.c accepts its connections.
 *
 * The address of this node can change while the bridge runs: a reload can give it another URL, or
 * the name in its URL can resolve to another address. So a thread looks the URL up regularly (a
 * *probe*, see probe.h), and the socket is replaced if it serves none of the addresses that were
 * found. Connections that are open stay open.
 */
#include "bridge/net/internal.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "conf/cluster/member_url.h"
#include "shm/util/text.h"

enum {
    UNACKNOWLEDGED_MS = 30000,   /* a connection ends if sent data gets no ACK for so long */
    ADDRESS_CHECK_MS = 5000,     /* between two checks of the address of this node */
    ADDRESS_WARNING_MS = 300000, /* between two warnings that the listener cannot move */
};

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

static const char *unknown_host_advice(void) {
    return "the host is unknown, or not an address of this machine; check the URL, or "
           "set listen = URL in [node]. If this host has moved, or is a clone, which "
           "can EXCEED limits, run 'slotshare join' here with a new token";
}

/* Return the advice for an errno of listen_on_address(). */
static const char *explain_listen_error(int code) {
    if (code == EADDRNOTAVAIL) {
        return unknown_host_advice();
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
        (void)snprintf(error, error_size, "cannot listen on %s: %s", url, unknown_host_advice());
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
    net->greeting = message_new(connection_publisher_greeting, /* body = */ NULL, /* size = */ 0);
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
                   log_rate_try_take_line(&listening->rate, now_ms, ADDRESS_WARNING_MS)) {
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
