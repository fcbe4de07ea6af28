/* SPDX-License-Identifier: MIT */
/*
 * The connecting side of the network. This node subscribes to each other member with an nng socket
 * of its own (link.h). This file adds and removes those links, replaces silent connections, and
 * logs why a member cannot be reached. nng calls a connection a *pipe*.
 *
 * An entry of net->subscriber is in one of three states:
 * - free;
 * - `used`: its link dials the member. While there is no connection, a *probe* (probe.h) looks for
 *   the reason now and then;
 * - `leaving`: the member was removed. Its messages are discarded until its connection has ended.
 *
 * Close a connection only when nothing arrives on it. nng 1.5.2 loses a receive if
 * nng_pipe_close(), or nng_dialer_close() with a connection, meets a message that is just arriving:
 * 1% of all closes with 100 messages a second, and none of 4,000 on silent connections. The thread
 * that frees closed connections then waits for that receive until the process ends. So a silent
 * connection is closed, and one that is not wanted any more is kept until the member ends it.
 */
#include <nng/nng.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/eventfd.h>

#include "base/macros.h"
#include "bridge/net/internal.h"
#include "shm/util/text.h"

enum {
    PROBE_FIRST_MS = 2000,  /* time without a connection before the first probe */
    PROBE_EVERY_MS = 15000, /* time between further probes */
    /* Only a new process helps after so many failures of nng in a row. A lost receive counts as all
     * of them. */
    NNG_FAILURES_MAX = 3,
    PAUSE_MS = 1000, /* a longer time between calls of net_maintain_connections() means that this
                        process was stopped */
    SAME_REASON_MS = 300000, /* minimum interval of log lines with the same reason */
};

/* ---- one subscription ---- */

void subscriber_stop_dialing(struct subscriber *subscriber) {
    subscriber->stopped_dialing = true;
    link_stop_dialing(subscriber->link);
}

/* Return what restricts a scheme to an address family, as in tcp4:// and tcp6://. */
static const char *scheme_suffix_of_family(int family) {
    switch (family) {
    case AF_INET:
        return "4";
    case AF_INET6:
        return "6";
    default:
        return "";
    }
}

/* Dial with the current certificates, and stop dialing with others. nng dials only the first
 * address of a name, and the member may be reachable only at one of the other family. So name the
 * family that a probe has found in the URL.
 * @return 0; -1: error says why */
static int dial_member(struct net *net, struct subscriber *subscriber, char *error,
                       size_t error_size) {
    const struct conf_member *member = &subscriber->member;
    const char *scheme_end = strstr(member->url, "://");
    const int scheme_length = (int)(scheme_end - member->url);
    const char *suffix = scheme_suffix_of_family(subscriber->family);
    char url[CONF_URL_MAX + 2]; /* with the suffix and the NUL */
    nng_tls_config *tls = NULL;

    (void)snprintf(url, sizeof url, "%.*s%s%s", scheme_length, member->url, suffix, scheme_end);

    int nng_error = 0;
    if (value_url_uses_tls(url)) {
        nng_error = tls_create_nng_config(&tls, &net->files, member->name);
    }
    if (nng_error == 0) {
        nng_error = link_dial(subscriber->link, url, tls);
    }
    if (nng_error != 0) {
        return text_format_error(error, error_size, "cannot connect to member %s at %s: %s",
                                 member->name, member->url, nng_strerror(nng_error));
    }

    subscriber->stopped_dialing = false;
    return 0;
}

/* Fill a free entry, and begin to dial.
 * @return 0; -1: error says why, and the caller must remove the member */
static int open_subscriber(struct net *net, struct subscriber *subscriber,
                           const struct conf_member *member, char *error, size_t error_size) {
    *subscriber =
        (struct subscriber){.used = true, .member = *member, .fd = -1, .family = AF_UNSPEC};
    publisher_allow_member(net, member->name);

    int nng_error = link_open(&subscriber->link, net->event_fd);
    if (nng_error == 0) {
        nng_error =
            nng_socket_get_int(link_socket(subscriber->link), NNG_OPT_RECVFD, &subscriber->fd);
    }
    if (nng_error != 0) {
        return text_format_error(error, error_size, "cannot connect to member %s: %s", member->name,
                                 nng_strerror(nng_error));
    }
    return dial_member(net, subscriber, error, error_size);
}

void subscriber_free_last_message(struct subscriber *subscriber) {
    if (subscriber->message != NULL) {
        nng_msg_free(subscriber->message);
    }
    subscriber->message = NULL;
}

void subscriber_close(struct subscriber *subscriber) {
    net_probe_free(subscriber->probe);
    subscriber_free_last_message(subscriber);
    link_close(subscriber->link);
    *subscriber = (struct subscriber){0};
}

/* ---- adding and removing members ---- */

/* Reuse the entry of a member that was removed and added again, if its connection is still open.
 * @return true: *index is that entry; false: there is none. */
static bool reuse_subscriber_entry(struct net *net, const struct conf_member *member,
                                   uint32_t *index) {
    for (uint32_t i = 0; i < NET_MEMBERS_MAX; i++) {
        struct subscriber *subscriber = &net->subscriber[i];
        if (subscriber->leaving && strcmp(subscriber->member.name, member->name) == 0 &&
            strcmp(subscriber->member.url, member->url) == 0) {
            subscriber->used = true;
            subscriber->leaving = false;
            publisher_allow_member(net, member->name);
            *index = i;
            return true;
        }
    }
    return false;
}

/* Return the index of the first entry that is free, or NET_MEMBERS_MAX. */
static uint32_t find_free_subscriber(const struct net *net) {
    uint32_t i = 0;

    while (i < NET_MEMBERS_MAX && (net->subscriber[i].used || net->subscriber[i].leaving)) {
        i++;
    }
    return i;
}

int net_add_member(struct net *net, const struct conf_member *member, uint32_t *index, char *error,
                   size_t error_size) {
    const char *const path[TLS_FILES] = {[TLS_CERTIFICATE] = net->conf->certificate,
                                         [TLS_KEY] = net->conf->key,
                                         [TLS_CA] = net->conf->ca};

    if (reuse_subscriber_entry(net, member, index)) {
        return 0;
    }

    const uint32_t i = find_free_subscriber(net);
    if (i == NET_MEMBERS_MAX) {
        return text_format_error(
            error, error_size,
            "cannot connect to member %s: too many members were added and removed; "
            "restart the bridge",
            member->name);
    }

    /* A node that listens without TLS loads its certificates only when a member needs them. */
    const bool needs_certificates = value_url_uses_tls(member->url) && !net_has_tls(net);
    if (needs_certificates &&
        net_load_certificates(net, path, error, error_size) == NET_RENEWAL_BAD) {
        return -1;
    }

    const int result = open_subscriber(net, &net->subscriber[i], member, error, error_size);
    if (result != 0) {
        net_remove_member(net, i);
    }
    *index = i;
    return result;
}

void net_remove_member(struct net *net, uint32_t index) {
    struct subscriber *subscriber = &net->subscriber[index];
    if (!subscriber->used) {
        return;
    }

    subscriber->used = false;
    subscriber->leaving = true; /* until the next net_maintain_connections() finds no connection */
    publisher_note_member_removed(net, subscriber->member.name);
    subscriber_stop_dialing(subscriber);

    net_probe_free(subscriber->probe);
    subscriber->probe = NULL;
    subscriber_free_last_message(subscriber);
    (void)eventfd_write(net->event_fd, 1); /* makes the main loop call net_maintain_connections() */
}

/* ---- maintaining connections ---- */

static void log_member_event(const struct net *net, enum log_level level, const char *event,
                             const struct subscriber *subscriber, const char *reason) {
    log_event(net->log, level, event, "member", subscriber->member.name, "url",
              subscriber->member.url, "reason", reason, NULL);
}

/* A connection was opened or has ended. Log that, and reset the timers and the failures. */
static void note_connection_change(struct net *net, struct subscriber *subscriber, uint32_t pipe,
                                   uint64_t now_ms) {
    subscriber->logged_pipe = pipe;
    subscriber->since_ms = now_ms;
    subscriber->next_probe_ms = now_ms + PROBE_FIRST_MS;
    subscriber->nng_failures = 0;
    subscriber->reason[0] = '\0';

    if (pipe != LINK_NO_PIPE) {
        log_member_event(net, LOG_LEVEL_INFO, "member_connected", subscriber, NULL);
    } else {
        log_member_event(net, LOG_LEVEL_WARNING, "member_disconnected", subscriber, NULL);
    }
}

/* Close a connection without messages, because a socket that only receives does not notice when the
 * other host is lost. @return true: closed now. */
static bool close_if_silent(struct subscriber *subscriber, uint32_t pipe, uint64_t now_ms) {
    const uint64_t silent_since = MAX(subscriber->received_ms, subscriber->since_ms);
    struct pollfd unread = {.fd = subscriber->fd, .events = POLLIN};

    if (now_ms < silent_since + NET_SILENT_MS) {
        return false;
    }
    if (poll(&unread, 1, /* timeout = */ 0) != 0) {
        return false; /* messages have arrived, and were only not fetched yet */
    }

    subscriber->since_ms = now_ms;
    if (subscriber->closed_pipe == pipe) {
        /* This connection was closed before and did not end, so nng has lost a receive. */
        subscriber->nng_failures = NNG_FAILURES_MAX;
        return false;
    }

    subscriber->closed_pipe = pipe;
    (void)nng_pipe_close((nng_pipe){.id = pipe});
    return true;
}

/* Discard the messages of a removed member, and free its entry when its connection has ended. */
static void maintain_leaving_subscriber(struct net *net, uint32_t index, uint32_t pipe,
                                        uint64_t now_ms) {
    struct subscriber *subscriber = &net->subscriber[index];
    struct net_message ignored;

    for (unsigned n = 0; n < NET_RECEIVE_QUEUE; n++) {
        if (!net_receive(net, index, now_ms, &ignored)) {
            break;
        }
    }

    if (pipe != LINK_NO_PIPE) {
        (void)close_if_silent(subscriber, pipe, now_ms);
    } else {
        subscriber_close(subscriber);
    }
}

/* After a pause of this process (stopped, suspended, a slow disk), restart the time-outs of all
 * members, because their messages were not received meanwhile. */
static void reset_timeouts_after_pause(struct net *net, uint64_t now_ms) {
    const bool paused = net->maintained_ms != 0 && now_ms > net->maintained_ms + PAUSE_MS;

    net->maintained_ms = now_ms;
    if (!paused) {
        return;
    }

    for (uint32_t i = 0; i < NET_MEMBERS_MAX; i++) {
        struct subscriber *subscriber = &net->subscriber[i];
        subscriber->since_ms = now_ms;
        if (subscriber->next_probe_ms < now_ms + PROBE_FIRST_MS) {
            subscriber->next_probe_ms = now_ms + PROBE_FIRST_MS;
        }
    }
}

/* Dial again, with new certificates, or because a probe has reached the member. */
static void renew_dialer(struct net *net, struct subscriber *subscriber) {
    char error[512];

    if (dial_member(net, subscriber, error, sizeof error) != 0) {
        log_member_event(net, LOG_LEVEL_ERROR, "member_not_connected", subscriber, error);
    }
}

/* Count the refusal, if a probe has met one. Log why the member cannot be reached: at once if the
 * reason is new, and otherwise every SAME_REASON_MS. */
static void report_unreachable_member(struct net *net, struct subscriber *subscriber,
                                      const struct net_probe_result *result, uint64_t now_ms) {
    if (result->refusal != REFUSAL_NONE) {
        net->refusals.count[result->refusal]++;
    }

    if (strcmp(result->reason, subscriber->reason) != 0 || now_ms >= subscriber->next_log_ms) {
        memcpy(subscriber->reason, result->reason, sizeof subscriber->reason);
        subscriber->next_log_ms = now_ms + SAME_REASON_MS;
        log_member_event(net, LOG_LEVEL_WARNING, "member_unreachable", subscriber, result->reason);
    }
}

/* Dial again if the probe has reached the member, or else report why not. Then free it. */
static void apply_reachability_probe(struct net *net, struct subscriber *subscriber,
                                     const struct net_probe_result *result, uint64_t now_ms) {
    subscriber->next_probe_ms = now_ms + PROBE_EVERY_MS;

    /* If the probe gets through although nng has no connection, nng has failed. */
    subscriber->nng_failures = result->reached ? subscriber->nng_failures + 1 : 0;

    if (result->reached) {
        /* The present attempt may have another address, or wait for minutes for an answer. */
        subscriber->family = result->family;
        renew_dialer(net, subscriber);
    } else {
        report_unreachable_member(net, subscriber, result, now_ms);
    }

    net_probe_free(subscriber->probe);
    subscriber->probe = NULL;
}

/* Probe a disconnected member regularly, to find the reason. */
static void probe_member(struct net *net, struct subscriber *subscriber, uint64_t now_ms) {
    const struct net_probe_result *result = net_probe_get_result(subscriber->probe);

    if (subscriber->next_probe_ms == 0) {
        subscriber->next_probe_ms = now_ms + PROBE_FIRST_MS;
    }
    if (result != NULL) {
        apply_reachability_probe(net, subscriber, result, now_ms);
    }
    if (subscriber->probe == NULL && now_ms >= subscriber->next_probe_ms) {
        subscriber->probe = net_probe_start(&subscriber->member, &net->files);
        subscriber->next_probe_ms = now_ms + PROBE_EVERY_MS;
    }
}

static void maintain_subscriber(struct net *net, uint32_t index, uint64_t now_ms) {
    struct subscriber *subscriber = &net->subscriber[index];
    const uint32_t pipe = link_nng_pipe_id(subscriber->link);

    if (subscriber->leaving) {
        maintain_leaving_subscriber(net, index, pipe, now_ms);
    }
    if (!subscriber->used) {
        return;
    }

    if (pipe == LINK_NO_PIPE && subscriber->stopped_dialing) {
        renew_dialer(net, subscriber);
    }
    if (pipe != subscriber->logged_pipe) {
        note_connection_change(net, subscriber, pipe, now_ms);
    }

    if (pipe == LINK_NO_PIPE) {
        probe_member(net, subscriber, now_ms);
        return;
    }

    const bool was_closed = close_if_silent(subscriber, pipe, now_ms); /* the link dials again */
    if (was_closed) {
        log_member_event(net, LOG_LEVEL_WARNING, "member_silent", subscriber,
                         "nothing received on an open connection: reconnecting");
    }
}

void net_maintain_connections(struct net *net, uint64_t now_ms) {
    eventfd_t ignored;

    (void)eventfd_read(net->event_fd, &ignored);
    publisher_serve(net, now_ms);

    reset_timeouts_after_pause(net, now_ms);
    for (uint32_t i = 0; i < NET_MEMBERS_MAX; i++) {
        maintain_subscriber(net, i, now_ms);
    }

    net_reload_changed_certificates(net, now_ms);
    publisher_rebind_if_moved(net, now_ms);
}

bool net_needs_process_restart(const struct net *net) {
    for (uint32_t i = 0; i < NET_MEMBERS_MAX; i++) {
        if (net->subscriber[i].nng_failures >= NNG_FAILURES_MAX) {
            return true;
        }
    }
    return false;
}
