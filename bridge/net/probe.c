/* SPDX-License-Identifier: MIT */
/*
 * Diagnose why a member cannot be reached (probe.h), which nng does not report. A thread goes
 * through the steps of a connection by hand, and keeps the first failure as a sentence for the
 * operator:
 * 1. resolve the host of the member's URL;
 * 2. connect by TCP;
 * 3. with tls+tcp://, complete the TLS handshake;
 * 4. exchange the *greetings*, the headers with which both sides of nng's protocol begin.
 *
 * A refusal of TLS ends the probe, and replaces the failure of an earlier address.
 * A probe for a member without a name only does the first step, and returns the addresses.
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

#include "base/macros.h"
#include "bridge/net/publisher_conn.h"
#include "conf/cluster/member_url.h"

/* The thread and the owner both use a probe. Each of them exchanges the state when it is done, and
 * the one that finds the other's value there frees the probe. */
enum probe_state {
    RUNNING,
    FINISHED,  /* set by the thread */
    ABANDONED, /* set by the owner */
};

struct net_probe {
    atomic_int state;          /* an enum probe_state */
    struct conf_member member; /* the member to reach; without a name: only find its addresses */
    mbedtls_net_context socket;
    struct tls_context *tls; /* NULL: no TLS */
    mbedtls_ssl_context session;
    char certified_name[REFUSAL_NAME_MAX + 1]; /* the first name in its certificate */
    struct net_probe_result result;            /* the owner reads it when the state is FINISHED */
};

static void destroy_probe(struct net_probe *probe) {
    mbedtls_ssl_free(&probe->session);
    mbedtls_net_free(&probe->socket);
    tls_context_close(probe->tls);
    if (probe->result.addresses != NULL) {
        freeaddrinfo(probe->result.addresses);
    }
    free(probe);
}

/* Keep the reason of the first failure. Like the next two functions, this returns false, so that a
 * step can return its result. */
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

/* Note why the handshake, a send or a receive has failed. Plain TCP also goes through mbedTLS.
 * @param code  0 at the end of the connection, otherwise the error of mbedTLS */
static bool fail_with_mbedtls_error(struct net_probe *probe, int code) {
    struct net_probe_result *result = &probe->result;

    if (code == MBEDTLS_ERR_NET_RECV_FAILED || code == MBEDTLS_ERR_NET_SEND_FAILED) {
        return fail_with_socket_error(probe, errno);
    }
    if (code == MBEDTLS_ERR_SSL_WANT_READ || code == MBEDTLS_ERR_SSL_WANT_WRITE) {
        /* The socket blocks, so only an interruption can cause these. */
        return fail_with_socket_error(probe, EINTR);
    }
    if (code == 0 || code == MBEDTLS_ERR_SSL_CONN_EOF || code == MBEDTLS_ERR_NET_CONN_RESET) {
        return fail_with_socket_error(probe, ECONNRESET);
    }

    result->refusal = tls_handshake_failure_reason(&probe->session, code);
    /* If the member has ended the session, report that it has refused this node. */
    if (result->refusal == REFUSAL_LEFT) {
        result->refusal = REFUSAL_REFUSES_US;
    }

    if (result->refusal == REFUSAL_WRONG_NAME) {
        (void)snprintf(result->reason, sizeof result->reason,
                       "TLS refused: its certificate names \"%s\", and must name %s",
                       probe->certified_name, probe->member.name);
    } else {
        (void)snprintf(result->reason, sizeof result->reason, "TLS refused: %s",
                       refusal_reason(result->refusal));
    }
    return false;
}

static bool set_timeouts(int fd, const struct timeval *timeout) {
    return setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, timeout, sizeof *timeout) == 0 &&
           setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, timeout, sizeof *timeout) == 0;
}

/* This and the next two functions are the steps of a connection. Each returns false after it has
 * noted the reason for its failure. */
static bool dial_tcp(struct net_probe *probe, const struct addrinfo *address) {
    const struct timeval timeout = {.tv_sec = NET_PROBE_TIMEOUT_MS / 1000};
    const int fd = socket(address->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);

    /* Discard what is left of the attempt with the previous address. */
    mbedtls_net_free(&probe->socket);
    if (probe->tls != NULL) {
        (void)mbedtls_ssl_session_reset(&probe->session);
    }
    probe->socket.fd = fd;

    if (fd < 0 || !set_timeouts(fd, &timeout) ||
        connect(fd, address->ai_addr, address->ai_addrlen) != 0) {
        return fail_with_socket_error(probe, errno);
    }
    return true;
}

static bool tls_handshake(struct net_probe *probe) {
    if (probe->tls == NULL) {
        return true;
    }

    const int code = mbedtls_ssl_handshake(&probe->session);
    if (code != 0) {
        return fail_with_mbedtls_error(probe, code);
    }
    return true;
}

/* Greet as a subscriber. The member is reached when its greeting arrives, because a publisher sends
 * it only after both certificates were accepted. */
static bool exchange_greetings(struct net_probe *probe) {
    uint8_t header[CONNECTION_HEADER];
    const bool uses_tls = probe->tls != NULL;

    const int sent =
        uses_tls ? mbedtls_ssl_write(&probe->session, connection_subscriber_greeting, sizeof header)
                 : mbedtls_net_send(&probe->socket, connection_subscriber_greeting, sizeof header);
    if (sent <= 0) {
        return fail_with_mbedtls_error(probe, sent);
    }

    const int received = uses_tls ? mbedtls_ssl_read(&probe->session, header, sizeof header)
                                  : mbedtls_net_recv(&probe->socket, header, sizeof header);
    if (received <= 0) {
        return fail_with_mbedtls_error(probe, received);
    }

    if (received != sizeof header ||
        memcmp(header, connection_publisher_greeting, sizeof header) != 0) {
        return fail_probe(probe, "another program, not a bridge, answers there");
    }
    return true;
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
    if (getaddrinfo(host, port, &hints, &list) != 0) {
        return NULL;
    }
    return list;
}

/* The name has no address that nng can dial. Either it is unknown, or AI_ADDRCONFIG hides its
 * addresses because this host has none of their family. */
static void fail_with_dns_error(struct net_probe *probe) {
    struct addrinfo *hidden = resolve_member_address(probe, AF_UNSPEC, /* flags = */ 0);
    if (hidden == NULL) {
        (void)fail_probe(probe, "the host in its URL is not known: check the name and the DNS");
        return;
    }

    const int missing_version = hidden->ai_family == AF_INET ? 4 : 6;
    const int other_version = hidden->ai_family == AF_INET ? 6 : 4;
    (void)snprintf(probe->result.reason, sizeof probe->result.reason,
                   "this host has no IPv%d address apart from loopback, so it dials none: use an "
                   "IPv%d address in the URL",
                   missing_version, other_version);
    freeaddrinfo(hidden);
}

/* Try each address that nng can dial, until one is reached, or a certificate is refused.
 *
 * nng dials only the first address that getaddrinfo() returns with AI_ADDRCONFIG, for the family
 * that the URL names: any (tcp://), IPv4 (tcp4://) or IPv6 (tcp6://). So there are up to three
 * lookups, made in just that way. The first is not redundant: a host with only loopback addresses
 * finds 127.0.0.1 with AF_UNSPEC, but not with AF_INET. */
static void try_addresses(struct net_probe *probe) {
    static const int family[] = {AF_UNSPEC, AF_INET, AF_INET6};
    struct net_probe_result *result = &probe->result;
    int default_family = AF_UNSPEC; /* the family of the address that AF_UNSPEC has found */

    for (size_t i = 0; i < ARRAY_SIZE(family); i++) {
        if (result->reached || result->refusal != REFUSAL_NONE) {
            return;
        }

        const bool is_any_family = i == 0;
        if (!is_any_family && family[i] == default_family) {
            continue; /* the first round has tried that address */
        }

        struct addrinfo *address = resolve_member_address(probe, family[i], AI_ADDRCONFIG);
        if (address == NULL && is_any_family) {
            fail_with_dns_error(probe);
            return;
        }
        if (address == NULL) {
            continue;
        }

        if (is_any_family) {
            default_family = address->ai_family;
        }
        result->reached =
            dial_tcp(probe, address) && tls_handshake(probe) && exchange_greetings(probe);
        result->family = family[i];
        freeaddrinfo(address);
    }
}

static void *run_probe_thread(void *arg) {
    struct net_probe *probe = arg;

    const bool is_dns_lookup = probe->member.name[0] == '\0';
    if (is_dns_lookup) {
        probe->result.addresses = resolve_member_address(probe, AF_UNSPEC, /* flags = */ 0);
    } else {
        try_addresses(probe);
        /* Close the socket now, because an owner that has connected does not fetch the result. */
        mbedtls_net_free(&probe->socket);
    }

    if (atomic_exchange(&probe->state, FINISHED) == ABANDONED) {
        destroy_probe(probe);
    }
    return NULL;
}

static bool set_up_tls(struct net_probe *probe, const struct tls_file_set *files) {
    char ignored_error[512];

    probe->tls = tls_context_open(files, /* server = */ false, /* self = */ NULL, ignored_error,
                                  sizeof ignored_error);
    if (probe->tls == NULL) {
        return false;
    }

    mbedtls_ssl_set_bio(&probe->session, &probe->socket, mbedtls_net_send, mbedtls_net_recv, NULL);
    tls_capture_peer_name(&probe->session, probe->certified_name);
    return mbedtls_ssl_setup(&probe->session, &probe->tls->config) == 0 &&
           mbedtls_ssl_set_hostname(&probe->session, probe->member.name) == 0;
}

struct net_probe *net_probe_start(const struct conf_member *member,
                                  const struct tls_file_set *files) {
    pthread_t thread;
    struct net_probe *probe = calloc(1, sizeof *probe);
    if (probe == NULL) {
        return NULL;
    }

    probe->result.refusal = REFUSAL_NONE;
    probe->member = *member;
    mbedtls_net_init(&probe->socket);
    mbedtls_ssl_init(&probe->session);

    const bool uses_tls = files != NULL && value_url_uses_tls(member->url);
    if (uses_tls && !set_up_tls(probe, files)) {
        destroy_probe(probe);
        return NULL;
    }

    if (pthread_create(&thread, NULL, run_probe_thread, probe) != 0) {
        destroy_probe(probe);
        return NULL;
    }
    (void)pthread_detach(thread);
    return probe;
}

struct net_probe *net_probe_start_dns_lookup(const char *url) {
    struct conf_member unnamed = {0};

    (void)snprintf(unnamed.url, sizeof unnamed.url, "%s", url);
    return net_probe_start(&unnamed, /* files = */ NULL);
}

const struct net_probe_result *net_probe_get_result(const struct net_probe *probe) {
    if (probe == NULL || atomic_load(&probe->state) != FINISHED) {
        return NULL;
    }
    return &probe->result;
}

void net_probe_free(struct net_probe *probe) {
    if (probe == NULL) {
        return;
    }

    if (atomic_exchange(&probe->state, ABANDONED) == FINISHED) {
        destroy_probe(probe);
    }
}
