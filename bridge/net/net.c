/* SPDX-License-Identifier: MIT */
/*
 * The entry points of the network layer (net.h): open and close it, receive messages, and reload
 * the certificates when their files change. subscriber.c has the connections that this node makes
 * to other members, and publisher.c those that it accepts.
 */
#include "bridge/net/net.h"

#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include "bridge/net/internal.h"
#include "conf/cluster/member_url.h"
#include "shm/util/text.h"

enum { WATCH_MS = 5000 }; /* interval of checks for changed certificate files */

/* ---- certificates, which may change while the bridge runs ---- */

enum net_renewal net_load_certificates(struct net *net, const char *const path[TLS_FILES],
                                       char *error, size_t error_size) {
    struct net_tls_files files;
    if (net_tls_load(&files, path, error, error_size) != 0) {
        return NET_RENEWAL_BAD;
    }
    struct tls_context *side = tls_context_open(&files, true, net->conf->node, error, error_size);
    if (side == NULL) {
        const int why = errno;
        net_tls_free(&files);
        errno = why;
        return NET_RENEWAL_BAD;
    }
    const bool same = net_has_tls(net) && net_tls_files_are_equal(&files, &net->files);
    if (files.has_ignored_list && !same) {
        log_event(net->log, LOG_LEVEL_WARNING, "revocation_list_ignored", "ca", files.path[TLS_CA],
                  "reason", "it expires or is damaged, so its certificates are still accepted",
                  "note", "create it with openssl ca -gencrl -crl_nextupdate 99991231235959Z",
                  NULL);
    }
    net->certificates_end = tls_context_certificate_expiry(side);
    net_tls_free(&net->files); /* the paths may have changed */
    net->files = files;
    if (same || !value_url_uses_tls(conf_own_url(net->conf))) {
        tls_context_close(side);
    } else {
        tls_context_close(net->tls); /* open connections use it until they end */
        net->tls = side;
        publisher_drop_revoked_peers(net);
    }
    for (uint32_t i = 0; !same && i < NET_MEMBERS_MAX; i++) {
        if (net->subscriber[i].used && value_url_uses_tls(net->subscriber[i].member.url)) {
            subscriber_stop_dialing(&net->subscriber[i]);
        }
    }
    return same ? NET_RENEWAL_SAME : NET_RENEWAL_NEW;
}

/* Return a number that changes when one of the files in use does. */
static uint64_t certificate_files_stamp(const struct net *net) {
    uint64_t sum = 0;
    for (size_t i = 0; i < TLS_FILES; i++) {
        struct stat info = {0}; /* a file that is missing counts as zeros */
        (void)stat(net->files.path[i], &info);
        sum = 31 * sum + info.st_ino + (uint64_t)info.st_ctim.tv_sec * 1000000000 +
              (uint64_t)info.st_ctim.tv_nsec;
    }
    return sum;
}

/* Load the certificates again, and log the result. */
static enum net_renewal reload_certificates(struct net *net, const char *const path[TLS_FILES],
                                            char *error, size_t error_size) {
    const enum net_renewal result = net_load_certificates(net, path, error, error_size);
    net->watch.known = net->watch.seen = certificate_files_stamp(net);
    if (result == NET_RENEWAL_NEW) {
        log_event(net->log, LOG_LEVEL_INFO, "certificates_renewed", "certificate",
                  net->files.path[0], "note", "new connections use them; open ones keep theirs",
                  NULL);
    } else if (result == NET_RENEWAL_BAD) {
        log_event(net->log, LOG_LEVEL_ERROR, "certificates_refused", "reason", error, "note",
                  "the previous ones stay in use", NULL);
    }
    return result;
}

/* Copy the list of nodes that may join by themselves. */
static void copy_auto_join_patterns(struct net *net, const struct conf *conf) {
    memcpy(net->join, conf->join, sizeof net->join);
    net->joins = conf->joins;
}

enum net_renewal net_reload_certificates(struct net *net, const struct conf *conf, char *error,
                                         size_t error_size) {
    const char *const path[TLS_FILES] = {conf->certificate, conf->key, conf->ca};
    error[0] = '\0';
    copy_auto_join_patterns(net, conf);
    const char *url = conf_own_url(conf);
    if (*url != '\0' && strcmp(url, net->own.url) != 0 &&
        value_url_uses_tls(url) == value_url_uses_tls(net->own.url)) {
        net_probe_free(net->own.probe);
        net->own = (struct net_own){.changed = true};
        (void)snprintf(net->own.url, sizeof net->own.url, "%s", url);
    }
    return net_has_tls(net) ? reload_certificates(net, path, error, error_size) : NET_RENEWAL_NONE;
}

/* Replacing the three files is not atomic, so wait until two checks find the same state. */
void net_reload_changed_certificates(struct net *net, uint64_t now_ms) {
    struct net_watch *watch = &net->watch;
    char error[1024];
    if (!net_has_tls(net) || now_ms < watch->next_ms) {
        return;
    }
    watch->next_ms = now_ms + WATCH_MS;
    const uint64_t state = certificate_files_stamp(net);
    const bool settled = state == watch->seen;
    watch->seen = state;
    if (state != watch->known && settled) {
        (void)reload_certificates(net, (const char *const *)net->files.path, error, sizeof error);
    }
}

/* ---- opening and closing ---- */

enum { FOUND_TEXT = CONF_URL_MAX + 100 };

/* nng resolves the address with AI_ADDRCONFIG, which refuses "::" on a host that has addresses of
 * IPv4 only, as many containers do. */
const char *net_wildcard_address(void) {
    const struct addrinfo hints = {.ai_flags = AI_ADDRCONFIG | AI_NUMERICHOST};
    struct addrinfo *found = NULL;
    const int six = socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (six < 0 || close(six) != 0 || getaddrinfo("::", NULL, &hints, &found) != 0) {
        return "0.0.0.0";
    }
    freeaddrinfo(found);
    return "[::]";
}

/* Choose where to listen: on all addresses if the name of this node is a loopback address here,
 * where no other host reaches it. Debian's installer writes "127.0.1.1 HOST" into /etc/hosts.
 * Without TLS that could let unauthenticated peers in, so the operator must decide.
 * @param found  why it is not the configured URL, FOUND_TEXT bytes; unchanged: it is
 * @return 0; NET_LATER, because the name can change */
static int choose_listen_address(const struct net *net, char *url, char *found, char *error,
                                 size_t size) {
    const char *wanted = conf_own_url(net->conf);
    const char *port = strrchr(wanted, ':');
    char name[CONF_URL_MAX + 1];
    char address[ADDRESS_TEXT];
    (void)snprintf(url, CONF_URL_MAX + 1, "%s", wanted);
    if (!address_is_loopback_alias(net->conf, name, sizeof name, address)) {
        return 0;
    }
    (void)snprintf(found, FOUND_TEXT, "on this host, %s is %s (see /etc/hosts)", name, address);
    if (!value_url_uses_tls(wanted)) {
        (void)snprintf(error, size,
                       "cannot listen on %s: %s, so other members cannot reach it: set listen = "
                       "tcp://ADDRESS%s in [node]",
                       wanted, found, port);
        return NET_LATER;
    }
    (void)snprintf(url, CONF_URL_MAX + 1, "tls+tcp://%s%s", net_wildcard_address(), port);
    return 0;
}

static int open_publisher(struct net *net, char *error, size_t error_size) {
    const struct conf *conf = net->conf;
    const char *const path[TLS_FILES] = {conf->certificate, conf->key, conf->ca};
    char url[CONF_URL_MAX + 1];
    char found[FOUND_TEXT] = "";
    if (choose_listen_address(net, url, found, error, error_size) != 0) {
        return NET_LATER;
    }
    if (value_url_uses_tls(url) &&
        net_load_certificates(net, path, error, error_size) == NET_RENEWAL_BAD) {
        return errno == EAGAIN ? NET_LATER : -1;
    }
    (void)snprintf(net->own.url, sizeof net->own.url, "%s", conf_own_url(net->conf));
    const int result = publisher_open(net, url, error, error_size);
    if (result != 0) {
        return result;
    }
    if (*found != '\0') {
        log_event(net->log, LOG_LEVEL_WARNING, "listens_everywhere", "reason", found, "note",
                  "so this bridge listens on all addresses; listen in [node] can name one", NULL);
    }
    /* Those that only this file names, too, so that they can connect at once. */
    for (uint32_t i = 0; i < conf->members; i++) {
        if (i != conf->self) {
            publisher_allow_member(net, conf->member[i].name);
        }
    }
    copy_auto_join_patterns(net, conf);
    return 0;
}

int net_open(struct net **out, const struct conf *conf, const struct log *log, char *error,
             size_t error_size) {
    *out = NULL;
    if (net_check_threads_can_start(error, error_size) != 0) {
        return -1;
    }
    struct net *net = calloc(1, sizeof *net);
    if (net == NULL) {
        return text_format_error(error, error_size, "out of memory");
    }
    net->conf = conf;
    net->log = log;
    net->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    net->book.log = log;
    net->listener = net->epoll = -1;
    const int rc =
        net->event_fd >= 0
            ? open_publisher(net, error, error_size)
            : text_format_error(error, error_size, "cannot make an eventfd: %s", strerror(errno));
    if (rc == 0) {
        *out = net;
    } else {
        net_close(net);
    }
    return rc;
}

void net_close(struct net *net) {
    if (net == NULL) {
        return;
    }
    publisher_close(net);
    for (uint32_t i = 0; i < NET_MEMBERS_MAX; i++) {
        subscriber_close(&net->subscriber[i]);
    }
    net_tls_free(&net->files);
    close(net->event_fd);
    free(net);
}

/* ---- messages ---- */

int net_event_fd(const struct net *net) {
    return net->epoll;
}

int net_member_fd(const struct net *net, uint32_t i) {
    return i < NET_MEMBERS_MAX && net->subscriber[i].used ? net->subscriber[i].fd : -1;
}

bool net_receive(struct net *net, uint32_t i, uint64_t now_ms, struct net_message *out) {
    if (i >= NET_MEMBERS_MAX || net->subscriber[i].link == NULL) {
        return false;
    }
    struct subscriber *subscriber = &net->subscriber[i];
    subscriber_free_last_message(subscriber);
    if (nng_recvmsg(link_socket(subscriber->link), &subscriber->message, NNG_FLAG_NONBLOCK) != 0) {
        return false;
    }
    subscriber->received_ms = now_ms;
    out->bytes = nng_msg_body(subscriber->message);
    out->size = nng_msg_len(subscriber->message);
    return true;
}

bool net_member_is_connected(const struct net *net, uint32_t i) {
    return i < NET_MEMBERS_MAX && net->subscriber[i].used &&
           link_nng_pipe_id(net->subscriber[i].link) != 0;
}

int64_t net_certificates_expiry(const struct net *net) {
    return net != NULL ? net->certificates_end : 0;
}

uint16_t net_listen_port(const struct net *net) {
    return net->port;
}

const char *net_listen_address(const struct net *net) {
    return net->address;
}

json_t *net_refusal_counts_json(const struct net *net) {
    json_t *out = json_object();
    for (size_t i = 0; i < REFUSALS; i++) {
        const uint64_t count = net != NULL ? net->book.count[i] : 0;
        (void)json_object_set_new(out, refusal_code((enum refusal)i),
                                  json_integer((json_int_t)count));
    }
    return out;
}
