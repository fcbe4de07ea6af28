/* SPDX-License-Identifier: MIT */
/*
 * Diagnose why a member cannot be reached (probe.h). A thread goes through the steps of a
 * connection by hand, which are DNS, TCP, the TLS handshake and nng's greeting, and reports the
 * first one that fails.
 */
#include "bridge/net/probe.h"

#include <errno.h>
#include <mbedtls/net_sockets.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>

#include "bridge/net/publisher_conn.h"
#include "conf/cluster/member_url.h"

/* The thread and the owner both use a probe. The one that ends last frees it. */
enum { RUNS, FINISHED, ABANDONED };

struct net_probe {
    atomic_int state;
    struct conf_member member; /* the member to reach; without a name: only find its addresses */
    mbedtls_net_context socket;
    struct tls_context *side; /* NULL: no TLS */
    mbedtls_ssl_context session;
    char name[REFUSAL_NAME_MAX + 1]; /* the first name in its certificate */
    struct net_probe_result result;  /* the owner reads it when the state is FINISHED */
};

static void destroy_probe(struct net_probe *probe) {
    mbedtls_ssl_free(&probe->session);
    mbedtls_net_free(&probe->socket);
    tls_context_close(probe->side);
    if (probe->result.addresses != NULL) {
        freeaddrinfo(probe->result.addresses);
    }
    free(probe);
}

static bool fail_probe(struct net_probe *probe, const char *reason) {
    if (probe->result.reason[0] == '\0') {
        (void)snprintf(probe->result.reason, sizeof probe->result.reason, "%s", reason);
    }
    return false;
}

static bool fail_with_socket_error(struct net_probe *probe, int error) {
    switch (error) {
    case ECONNREFUSED:
        return fail_probe(probe, "connection refused: no bridge runs there");
    case EAGAIN:
    case EINPROGRESS:
    case ETIMEDOUT:
        return fail_probe(probe, "no answer: host down, packets filtered, or not a bridge");
    case EINTR:
        return fail_probe(probe, "no answer before this bridge was paused");
    case EHOSTUNREACH:
    case ENETUNREACH:
        return fail_probe(probe, "no route to its host");
    case ECONNRESET:
    case EPIPE:
        return fail_probe(probe,
                          "connection ended by the other side: it may not accept our certificate, "
                          "or not be a bridge");
    default:
        return fail_probe(probe, strerror(error));
    }
}

/* Note why bytes could not be transferred. code: 0 at the end of the connection, else the error of
 * mbedTLS */
static bool fail_with_tls_io_error(struct net_probe *probe, int code) {
    struct net_probe_result *result = &probe->result;
    if (code == MBEDTLS_ERR_NET_RECV_FAILED || code == MBEDTLS_ERR_NET_SEND_FAILED) {
        return fail_with_socket_error(probe, errno);
    }
    if (code == MBEDTLS_ERR_SSL_WANT_READ || code == MBEDTLS_ERR_SSL_WANT_WRITE) {
        return fail_with_socket_error(probe,
                                      EINTR); /* the socket blocks, so there is no other cause */
    }
    if (code == 0 || code == MBEDTLS_ERR_SSL_CONN_EOF || code == MBEDTLS_ERR_NET_CONN_RESET) {
        return fail_with_socket_error(probe, ECONNRESET);
    }
    result->why = tls_handshake_failure_reason(&probe->session, code);
    if (result->why == REFUSAL_LEFT) {
        result->why = REFUSAL_REFUSES_US;
    }
    if (result->why == REFUSAL_WRONG_NAME) {
        (void)snprintf(result->reason, sizeof result->reason,
                       "TLS refused: its certificate names \"%s\", and must name %s", probe->name,
                       probe->member.name);
    } else {
        (void)snprintf(result->reason, sizeof result->reason, "TLS refused: %s",
                       refusal_reason(result->why));
    }
    return false;
}

static bool dial_tcp(struct net_probe *probe, const struct addrinfo *to) {
    const struct timeval patience = {.tv_sec = NET_PROBE_TIMEOUT_MS / 1000};
    const int fd = socket(to->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    mbedtls_net_free(&probe->socket);
    if (probe->side != NULL) {
        (void)mbedtls_ssl_session_reset(&probe->session);
    }
    probe->socket.fd = fd;
    return (fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience) == 0 &&
            setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience) == 0 &&
            connect(fd, to->ai_addr, to->ai_addrlen) == 0) ||
           fail_with_socket_error(probe, errno);
}

static bool tls_handshake(struct net_probe *probe) {
    const int code = probe->side != NULL ? mbedtls_ssl_handshake(&probe->session) : 0;
    return code == 0 || fail_with_tls_io_error(probe, code);
}

/* Greet as a subscriber. The member is reached when its greeting arrives, because a publisher sends
 * it only after both certificates were accepted. */
static bool exchange_greetings(struct net_probe *probe) {
    uint8_t header[CONNECTION_HEADER];
    const bool tls = probe->side != NULL;
    int done = tls ? mbedtls_ssl_write(&probe->session, connection_subscriber, sizeof header)
                   : mbedtls_net_send(&probe->socket, connection_subscriber, sizeof header);
    if (done > 0) {
        done = tls ? mbedtls_ssl_read(&probe->session, header, sizeof header)
                   : mbedtls_net_recv(&probe->socket, header, sizeof header);
    }
    if (done <= 0) {
        return fail_with_tls_io_error(probe, done);
    }
    return (done == sizeof header && memcmp(header, connection_publisher, sizeof header) == 0) ||
           fail_probe(probe, "another program, not a bridge, answers there");
}

/* Find the addresses of the member. @return NULL: none; else call freeaddrinfo() */
static struct addrinfo *resolve_member_address(const struct net_probe *probe, int family,
                                               int flags) {
    const struct addrinfo hints = {
        .ai_family = family, .ai_socktype = SOCK_STREAM, .ai_flags = flags};
    struct addrinfo *list = NULL;
    char host[CONF_URL_MAX + 1];
    const char *port;
    address_split_host_and_port(probe->member.url, host, sizeof host, &port);
    return getaddrinfo(host, port, &hints, &list) == 0 ? list : NULL;
}

static void fail_with_dns_error(struct net_probe *probe) {
    struct addrinfo *hidden = resolve_member_address(probe, AF_UNSPEC, 0);
    if (hidden == NULL) {
        (void)fail_probe(probe, "the host in its URL is not known: check the name and the DNS");
        return;
    }
    const bool four = hidden->ai_family == AF_INET;
    (void)snprintf(probe->result.reason, sizeof probe->result.reason,
                   "this host has no IPv%d address apart from loopback, so it dials none: use an "
                   "IPv%d address in the URL",
                   four ? 4 : 6, four ? 6 : 4);
    freeaddrinfo(hidden);
}

/* Try each address that nng can dial, until one is reached, or its certificate or ours is refused.
 * nng takes the first one for the family of its URL, with AI_ADDRCONFIG. Resolve in just that way,
 * because a host with only loopback addresses finds 127.0.0.1 with AF_UNSPEC, but not with AF_INET.
 */
static void try_addresses(struct net_probe *probe) {
    static const int family[] = {AF_UNSPEC, AF_INET, AF_INET6};
    struct net_probe_result *result = &probe->result;
    int tried = AF_UNSPEC;
    for (size_t i = 0; i < 3 && !result->reached && result->why == REFUSALS; i++) {
        struct addrinfo *to = i == 0 || family[i] != tried
                                  ? resolve_member_address(probe, family[i], AI_ADDRCONFIG)
                                  : NULL;
        if (to == NULL && i == 0) {
            fail_with_dns_error(probe);
            return;
        }
        if (to != NULL) {
            tried = i == 0 ? to->ai_family : tried;
            result->reached =
                dial_tcp(probe, to) && tls_handshake(probe) && exchange_greetings(probe);
            result->family = family[i];
            freeaddrinfo(to);
        }
    }
}

static void *run_probe_thread(void *arg) {
    struct net_probe *probe = arg;
    if (probe->member.name[0] == '\0') {
        probe->result.addresses = resolve_member_address(probe, AF_UNSPEC, 0);
    } else {
        try_addresses(probe);
        mbedtls_net_free(&probe->socket); /* a connected owner does not fetch the result */
    }
    if (atomic_exchange(&probe->state, FINISHED) == ABANDONED) {
        destroy_probe(probe);
    }
    return NULL;
}

static bool set_up_tls(struct net_probe *probe, const struct net_tls_files *files) {
    char error[512];
    probe->side = tls_context_open(files, false, NULL, error, sizeof error);
    if (probe->side == NULL) {
        return false;
    }
    mbedtls_ssl_set_bio(&probe->session, &probe->socket, mbedtls_net_send, mbedtls_net_recv, NULL);
    tls_capture_peer_name(&probe->session, probe->name);
    return mbedtls_ssl_setup(&probe->session, &probe->side->config) == 0 &&
           mbedtls_ssl_set_hostname(&probe->session, probe->member.name) == 0;
}

struct net_probe *net_probe_start(const struct conf_member *member,
                                  const struct net_tls_files *files) {
    pthread_t thread;
    struct net_probe *probe = calloc(1, sizeof *probe);
    if (probe == NULL) {
        return NULL;
    }
    probe->result.why = REFUSALS;
    probe->member = *member;
    mbedtls_net_init(&probe->socket);
    mbedtls_ssl_init(&probe->session);
    if ((files != NULL && value_url_uses_tls(member->url) && !set_up_tls(probe, files)) ||
        pthread_create(&thread, NULL, run_probe_thread, probe) != 0) {
        destroy_probe(probe);
        return NULL;
    }
    (void)pthread_detach(thread);
    return probe;
}

struct net_probe *net_probe_start_dns_lookup(const char *url) {
    struct conf_member nobody = {0};
    (void)snprintf(nobody.url, sizeof nobody.url, "%s", url);
    return net_probe_start(&nobody, NULL);
}

const struct net_probe_result *net_probe_get_result(const struct net_probe *probe) {
    return probe != NULL && atomic_load(&probe->state) == FINISHED ? &probe->result : NULL;
}

void net_probe_free(struct net_probe *probe) {
    if (probe != NULL && atomic_exchange(&probe->state, ABANDONED) == FINISHED) {
        destroy_probe(probe);
    }
}
