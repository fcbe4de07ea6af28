/* SPDX-License-Identifier: MIT */
/*
 * The entry points of the network layer (net.h): open and close it, receive messages, and load the
 * certificates. Between two members there are two connections, one for each direction.
 * subscriber.c has those that this node makes and receives from, and publisher.c those that it
 * accepts and sends to.
 *
 * The certificates can be replaced while the bridge runs, by a reload or just by changing their
 * files. New connections then use the new ones, and open connections keep theirs. Files that
 * cannot be used never replace those in use.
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

enum {
    WATCH_MS = 5000,               /* interval of checks for changed certificate files */
    CERTIFICATE_ERROR_SIZE = 1024, /* for the message that says why they cannot be used */
};

/* ---- certificates, which may change while the bridge runs ---- */

static void warn_of_ignored_revocation_list(const struct net *net,
                                            const struct tls_file_set *files) {
    log_event(net->log, LOG_LEVEL_WARNING, "revocation_list_ignored", "ca", files->path[TLS_CA],
              "reason", "it expires or is damaged, so its certificates are still accepted", "note",
              "create it with openssl ca -gencrl -crl_nextupdate 99991231235959Z", NULL);
}

/* Let no subscriber make another connection with the previous certificates. */
static void stop_dialing_with_old_certificates(struct net *net) {
    for (uint32_t i = 0; i < NET_MEMBERS_MAX; i++) {
        struct subscriber *subscriber = &net->subscriber[i];
        if (subscriber->used && value_url_uses_tls(subscriber->member.url)) {
            subscriber_stop_dialing(subscriber);
        }
    }
}

enum net_renewal net_load_certificates(struct net *net, const char *const path[TLS_FILES],
                                       char *error, size_t error_size) {
    struct tls_file_set files;
    if (tls_files_load(&files, path, error, error_size) != 0) {
        return NET_RENEWAL_BAD;
    }

    struct tls_context *context =
        tls_context_open(&files, /* server = */ true, net->conf->node, error, error_size);
    if (context == NULL) {
        const int saved_errno = errno;
        tls_files_free(&files);
        errno = saved_errno;
        return NET_RENEWAL_BAD;
    }

    const bool unchanged = net_has_tls(net) && tls_files_are_equal(&files, &net->files);
    if (files.has_ignored_list && !unchanged) {
        warn_of_ignored_revocation_list(net, &files);
    }

    /* Replace the files even if their contents are the same, because the paths may have changed. */
    net->certificates_expiry = tls_context_certificate_expiry(context);
    tls_files_free(&net->files);
    net->files = files;
    if (unchanged) {
        tls_context_close(context);
        return NET_RENEWAL_SAME;
    }

    if (value_url_uses_tls(conf_own_url(net->conf))) {
        tls_context_close(net->tls); /* open connections use it until they end */
        net->tls = context;
        publisher_drop_revoked_peers(net);
    } else {
        tls_context_close(context);
    }
    stop_dialing_with_old_certificates(net);
    return NET_RENEWAL_NEW;
}

/* Return a hash of the inodes and change times of the files in use, so that a change shows. */
static uint64_t certificate_files_stamp(const struct net *net) {
    enum { HASH_MULTIPLIER = 31, SECOND_NS = 1000000000 };
    uint64_t stamp = 0;

    for (size_t i = 0; i < TLS_FILES; i++) {
        struct stat info = {0}; /* a file that is missing counts as zeros */
        (void)stat(net->files.path[i], &info);
        stamp = HASH_MULTIPLIER * stamp + info.st_ino + (uint64_t)info.st_ctim.tv_sec * SECOND_NS +
                (uint64_t)info.st_ctim.tv_nsec;
    }
    return stamp;
}

/* Load the certificates again, and log the result. */
static enum net_renewal reload_certificates(struct net *net, const char *const path[TLS_FILES],
                                            char *error, size_t error_size) {
    const enum net_renewal result = net_load_certificates(net, path, error, error_size);

    net->watch.polled_stamp = certificate_files_stamp(net);
    net->watch.loaded_stamp = net->watch.polled_stamp;

    if (result == NET_RENEWAL_NEW) {
        log_event(net->log, LOG_LEVEL_INFO, "certificates_renewed", "certificate",
                  net->files.path[TLS_CERTIFICATE], "note",
                  "new connections use them; open ones keep theirs", NULL);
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

/* Return true if the publisher should move to this URL. It cannot switch TLS on or off. */
static bool is_new_listen_url(const struct net *net, const char *url) {
    if (*url == '\0' || strcmp(url, net->listen_url.url) == 0) {
        return false;
    }
    return value_url_uses_tls(url) == value_url_uses_tls(net->listen_url.url);
}

enum net_renewal net_reload_certificates(struct net *net, const struct conf *conf, char *error,
                                         size_t error_size) {
    const char *const path[TLS_FILES] = {
        [TLS_CERTIFICATE] = conf->certificate, [TLS_KEY] = conf->key, [TLS_CA] = conf->ca};

    error[0] = '\0';
    copy_auto_join_patterns(net, conf);

    /* If this node's URL has changed, make publisher_rebind_if_moved() move the listener there. */
    const char *url = conf_own_url(conf);
    if (is_new_listen_url(net, url)) {
        net_probe_free(net->listen_url.probe);
        net->listen_url = (struct net_listen_url){.changed = true};
        (void)snprintf(net->listen_url.url, sizeof net->listen_url.url, "%s", url);
    }

    if (!net_has_tls(net)) {
        return NET_RENEWAL_NONE;
    }
    return reload_certificates(net, path, error, error_size);
}

/* Replacing the three files is not atomic, so wait until two checks find the same state. */
void net_reload_changed_certificates(struct net *net, uint64_t now_ms) {
    struct net_watch *watch = &net->watch;
    char error[CERTIFICATE_ERROR_SIZE];

    if (!net_has_tls(net) || now_ms < watch->next_ms) {
        return;
    }
    watch->next_ms = now_ms + WATCH_MS;

    const uint64_t stamp = certificate_files_stamp(net);
    const bool settled = stamp == watch->polled_stamp;
    watch->polled_stamp = stamp;
    if (stamp != watch->loaded_stamp && settled) {
        (void)reload_certificates(net, (const char *const *)net->files.path, error, sizeof error);
    }
}

/* ---- opening and closing ---- */

enum { REASON_SIZE = CONF_URL_MAX + 100 }; /* a host name, an address and a few words */

/* nng resolves the address with AI_ADDRCONFIG, which refuses "::" on a host that has addresses of
 * IPv4 only, as many containers do. */
const char *net_wildcard_address(void) {
    const struct addrinfo hints = {.ai_flags = AI_ADDRCONFIG | AI_NUMERICHOST};
    struct addrinfo *found = NULL;

    const int ipv6_socket = socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (ipv6_socket < 0 || close(ipv6_socket) != 0) {
        return "0.0.0.0";
    }
    if (getaddrinfo("::", NULL, &hints, &found) != 0) {
        return "0.0.0.0";
    }

    freeaddrinfo(found);
    return "[::]";
}

/* Choose the URL to listen on. Normally that is the configured one. But the name of this node can
 * be a loopback address here, which no other host reaches: Debian's installer writes "127.0.1.1
 * HOST" into /etc/hosts. Then listen on all addresses. Without TLS that could let unauthenticated
 * peers in, so the operator must decide.
 * @param url     CONF_URL_MAX + 1 bytes; gets the chosen URL
 * @param reason  REASON_SIZE bytes; set only if the configured URL cannot be used
 * @return 0, or NET_LATER, because the address of the name can change */
static int choose_listen_address(const struct net *net, char *url, char *reason, char *error,
                                 size_t error_size) {
    const char *configured = conf_own_url(net->conf);
    const char *colon_and_port = strrchr(configured, ':');
    char name[CONF_URL_MAX + 1];
    char address[ADDRESS_TEXT];

    (void)snprintf(url, CONF_URL_MAX + 1, "%s", configured);
    if (!address_is_loopback_alias(net->conf, name, sizeof name, address)) {
        return 0;
    }

    (void)snprintf(reason, REASON_SIZE, "on this host, %s is %s (see /etc/hosts)", name, address);
    if (!value_url_uses_tls(configured)) {
        (void)snprintf(error, error_size,
                       "cannot listen on %s: %s, so other members cannot reach it: set listen = "
                       "tcp://ADDRESS%s in [node]",
                       configured, reason, colon_and_port);
        return NET_LATER;
    }

    (void)snprintf(url, CONF_URL_MAX + 1, "tls+tcp://%s%s", net_wildcard_address(), colon_and_port);
    return 0;
}

/* Load the certificates if they are needed, listen, and allow the members to connect.
 * @return as net_open() */
static int start_publishing(struct net *net, char *error, size_t error_size) {
    const struct conf *conf = net->conf;
    const char *const path[TLS_FILES] = {
        [TLS_CERTIFICATE] = conf->certificate, [TLS_KEY] = conf->key, [TLS_CA] = conf->ca};
    char url[CONF_URL_MAX + 1];
    char reason[REASON_SIZE] = "";

    if (choose_listen_address(net, url, reason, error, error_size) != 0) {
        return NET_LATER;
    }
    if (value_url_uses_tls(url)) {
        const enum net_renewal renewal = net_load_certificates(net, path, error, error_size);
        if (renewal == NET_RENEWAL_BAD) {
            return errno == EAGAIN ? NET_LATER : -1; /* EAGAIN: only their time is wrong */
        }
    }

    (void)snprintf(net->listen_url.url, sizeof net->listen_url.url, "%s", conf_own_url(net->conf));
    const int result = publisher_open(net, url, error, error_size);
    if (result != 0) {
        return result;
    }
    if (*reason != '\0') {
        log_event(net->log, LOG_LEVEL_WARNING, "listens_everywhere", "reason", reason, "note",
                  "so this bridge listens on all addresses; listen in [node] can name one", NULL);
    }

    /* Allow all members in the file, even before they are added, so that they connect at once. */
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
    net->refusals.log = log;
    net->epoll = -1;
    net->listener = -1;

    int result;
    if (net->event_fd < 0) {
        result =
            text_format_error(error, error_size, "cannot make an eventfd: %s", strerror(errno));
    } else {
        result = start_publishing(net, error, error_size);
    }
    if (result != 0) {
        net_close(net);
        return result;
    }

    *out = net;
    return 0;
}

void net_close(struct net *net) {
    if (net == NULL) {
        return;
    }

    publisher_close(net);
    for (uint32_t i = 0; i < NET_MEMBERS_MAX; i++) {
        subscriber_close(&net->subscriber[i]);
    }
    tls_files_free(&net->files);
    close(net->event_fd);
    free(net);
}

/* ---- messages ---- */

int net_event_fd(const struct net *net) {
    return net->epoll; /* watches net->event_fd, the listener and the accepted connections */
}

int net_member_fd(const struct net *net, uint32_t index) {
    if (index >= NET_MEMBERS_MAX || !net->subscriber[index].used) {
        return -1;
    }
    return net->subscriber[index].fd;
}

bool net_receive(struct net *net, uint32_t index, uint64_t now_ms, struct net_message *out) {
    if (index >= NET_MEMBERS_MAX || net->subscriber[index].link == NULL) {
        return false;
    }

    struct subscriber *subscriber = &net->subscriber[index];
    subscriber_free_last_message(subscriber);
    if (nng_recvmsg(link_socket(subscriber->link), &subscriber->message, NNG_FLAG_NONBLOCK) != 0) {
        return false;
    }

    subscriber->received_ms = now_ms;
    out->bytes = nng_msg_body(subscriber->message);
    out->size = nng_msg_len(subscriber->message);
    return true;
}

bool net_member_is_connected(const struct net *net, uint32_t index) {
    return index < NET_MEMBERS_MAX && net->subscriber[index].used &&
           link_nng_pipe_id(net->subscriber[index].link) != LINK_NO_PIPE;
}

int64_t net_certificates_expiry(const struct net *net) {
    return net != NULL ? net->certificates_expiry : 0;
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
        const uint64_t count = net != NULL ? net->refusals.count[i] : 0;
        (void)json_object_set_new(out, refusal_code((enum refusal)i),
                                  json_integer((json_int_t)count));
    }
    return out;
}
