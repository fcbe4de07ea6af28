/* SPDX-License-Identifier: MIT */
/*
 * Track one delivery of smtp(8), which lasts from the open() of its queue file to the close(), and
 * ask the watcher for permission at each step.
 *
 * When a connection fails, Postfix tries the backup MX hosts, the fallback relay, and the same host
 * without TLS. A limit must cause none of that. So after a refusal, each further connection of the
 * delivery is refused with the same reason, whatever becomes of the watcher.
 *
 * Postfix then bounces the message if the last host on its list is unfit for it, for example for
 * lack of SMTPUTF8, or if a status filter makes the refusal permanent. But if it cannot reach its
 * bounce service, it defers the message instead. So that connection fails, too.
 *
 * A few failures make Postfix suspend the destination for all senders. So where limits depend on
 * senders, the report of a refusal to the queue manager omits the status.
 *
 * A delivery asks for its turn when it knows an address of its next hop, but waits for the answer
 * only when it needs a connection. So its other lookups take none of a slot's time. */
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "shm/system/ip.h"
#include "shm/system/smtp_ports.h"
#include "tools/adapters/postfix/lib/sender.h"
#include "tools/adapters/postfix/shim/queue_manager.h"
#include "tools/adapters/postfix/shim/shim.h"

#define ACTIVE "active/"
#define INCOMING "incoming/"
#define SERVICES "private/"
#define BOUNCE_SERVICE SERVICES "bounce"
#define LEFT_QUEUE "the message has left the active queue"

/* After a wait of LONG_WAIT_MS, a delivery ends with a pause: see
 * delivery_pause_for_next_delivery(). */
enum { LONG_WAIT_MS = 100, GIVE_WAY_MS = 10 };

char shim_service[SLOTSHARE_BINDING_MAX + 1];

static struct delivery {
    int fd;                  /* the descriptor of the queue file; -1: none */
    char file[NAME_MAX + 1]; /* its path below ACTIVE */
    unsigned recipients;     /* see delivery_uncounted_recipients() */
    struct postfix_sender sender;
    char next_hop[NAME_BYTES]; /* the name in its first DNS query */
    bool is_by_sender;         /* the limits in force depend on senders */
    enum outcome outcome;      /* the result, as smtp(8) has reported it to the queue manager */
    bool has_begun;            /* the watcher has been told of it */
    bool has_requested_turn;
    bool has_waited_long; /* it has waited long for its turn */
    bool is_refused;      /* it gets no further connection */
    bool was_rejected;    /* its last session was rejected, before any receiver had put it off */
    bool was_put_off;     /* a receiver has deferred it */
    bool has_had_transaction;
    bool is_restricted; /* it may connect only for the domain and the preference of `names` */
    struct names names; /* the names of its last connection, or of its turn */
} delivery = {.fd = -1};

static struct queue_manager queue_manager;
static char unanswered_turn[PACKET_BYTES]; /* the request "turn", until it is answered; else "" */
static char last_reason[2 * REASON_BYTES];

char *delivery_refusal_reason(void) {
    return last_reason;
}

bool delivery_was_refused_by_limit(void) {
    return delivery.is_refused || delivery.is_restricted;
}

static bool is_bounce_service(const struct sockaddr *to, socklen_t length) {
    const size_t path_offset = offsetof(struct sockaddr_un, sun_path);
    if (to == NULL || length < path_offset + strlen(BOUNCE_SERVICE) || to->sa_family != AF_UNIX) {
        return false;
    }

    const struct sockaddr_un *address = (const struct sockaddr_un *)to;
    return strncmp(address->sun_path, BOUNCE_SERVICE, length - path_offset) == 0;
}

/* A host that the delivery was sent on to may reject the message itself, as it could without us.
 * After any other failure there, Postfix would have tried the host that was full. A 5xx after a 4xx
 * is no rejection, because it can be the "no valid recipients" that answers a pipelined DATA. */
bool delivery_must_not_bounce(const struct sockaddr *to, socklen_t length) {
    const bool limit_is_to_blame =
        delivery.is_refused || (delivery.is_restricted && !delivery.was_rejected);
    return limit_is_to_blame && is_bounce_service(to, length);
}

unsigned long long socket_cookie(int fd) {
    unsigned long long cookie = 0;
    (void)getsockopt(fd, SOL_SOCKET, SO_COOKIE, &cookie, &(socklen_t){sizeof cookie});
    return cookie;
}

/* ---- the queue file ---- */

/* Postfix only renames a queue file, so it is as old as its message. @return 0: unknown */
static long long queue_file_creation_time(void) {
    struct statx file;
    if (delivery.fd < 0 || statx(delivery.fd, "", AT_EMPTY_PATH, STATX_BTIME, &file) != 0) {
        return 0;
    }

    const bool is_known = (file.stx_mask & STATX_BTIME) != 0 && file.stx_btime.tv_sec > 0;
    return is_known ? file.stx_btime.tv_sec : 0;
}

/* A queue file's modification time is the message's arrival, or the time that Postfix has set for
 * this retry. @return 0: unknown */
static long long queue_file_due_time(void) {
    struct stat file;
    if (delivery.fd < 0 || fstat(delivery.fd, &file) != 0) {
        return 0;
    }
    return file.st_mtime > 0 ? file.st_mtime : 0;
}

/* @return "-": unknown */
static const char *queue_id(void) {
    const char *slash = strrchr(delivery.file, '/'); /* the queue can be hashed */
    if (delivery.fd < 0) {
        return "-";
    }
    return slash != NULL ? slash + 1 : delivery.file;
}

static bool announce_delivery_to_watcher(void) {
    const char *id = queue_id();
    const char *loss = loss_name(delivery.sender.loss);

    return watcher_send_request(-1, "job %d %s %s %lld %u %lld %s%s%s", PROTOCOL_VERSION,
                                shim_service, id, queue_file_creation_time(), delivery.recipients,
                                queue_file_due_time(), delivery.sender.name,
                                loss[0] != '\0' ? " " : "", loss);
}

static bool is_in_queue(const char *queue, const struct stat *file) {
    char path[sizeof INCOMING + sizeof delivery.file];
    struct stat named;
    (void)snprintf(path, sizeof path, "%s%s", queue, delivery.file);
    return stat(path, &named) == 0 && named.st_ino == file->st_ino;
}

/* Has postsuper deleted, held or requeued the message? After `postfix reload`, the new queue
 * manager moves it to INCOMING and back, which can happen between two looks. So ACTIVE is checked
 * twice. */
static bool has_left_queue(void) {
    struct stat file;
    if (delivery.fd < 0 || fstat(delivery.fd, &file) != 0) {
        return false;
    }
    return !is_in_queue(ACTIVE, &file) && !is_in_queue(INCOMING, &file) &&
           !is_in_queue(ACTIVE, &file);
}

/* ---- asking ---- */

/* Write the reason that Postfix logs and stores, in the format of protocol.h. */
static void set_deferral_reason(const char *reason, bool retry_early) {
    const char *sender = delivery.is_by_sender ? delivery.sender.name : "";
    const char *sender_field = sender[0] != '\0' ? SENDER_FIELD : "";
    const char *retry_field = retry_early ? "" : NO_RETRY;

    (void)snprintf(last_reason, sizeof last_reason, DEFERRAL_MARK "%s <%s %s %s%s%s%s>", reason,
                   shim_service, delivery.names.domain, delivery.names.host, sender_field, sender,
                   retry_field);
}

static enum verdict refuse_delivery(const char *reason, bool retry_early) {
    set_deferral_reason(reason, retry_early);

    /* Without a queue file, nothing shows where the delivery ends, so the refusal must not last. */
    delivery.is_refused = delivery.fd >= 0;
    return VERDICT_DEFER;
}

static bool send_request(const char *request) {
    if (!delivery.has_begun || delivery.fd < 0) {
        delivery.has_begun = true;
        (void)announce_delivery_to_watcher();
    }
    return watcher_send_request(-1, "%s", request);
}

/* Return the answer that follows, if this one is only a note. */
static enum verdict await_verdict_after_sender_note(enum verdict verdict,
                                                    char reason[REASON_BYTES]) {
    if (verdict != VERDICT_BY_SENDER) {
        return verdict;
    }

    delivery.is_by_sender = true;
    return watcher_await_answer(reason);
}

/* If the watcher ends meanwhile, the next one gets the request. */
static enum verdict await_answer_with_retry(const char *request, char reason[REASON_BYTES]) {
    enum { TRIES = 3 };
    enum verdict verdict = await_verdict_after_sender_note(watcher_await_answer(reason), reason);

    for (int i = 0; verdict == VERDICT_NONE && i < TRIES && watcher_reconnect(); i++) {
        (void)announce_delivery_to_watcher();
        verdict = await_verdict_after_sender_note(watcher_ask(request, reason), reason);
    }

    /* After `slotshare postfix off`, no watcher is expected, and mail leaves without limits. */
    if (verdict == VERDICT_NONE && access(WATCHER_OFF, F_OK) == 0) {
        return VERDICT_UNCOUNTED;
    }
    return verdict;
}

/* The answer to "turn" is always to go on, because only connect() can be refused. */
static void await_delivery_turn(void) {
    char reason[REASON_BYTES];
    if (unanswered_turn[0] == '\0') {
        return;
    }

    const int64_t began = clock_ms();
    (void)await_answer_with_retry(unanswered_turn, reason);
    delivery.has_waited_long = clock_ms() - began >= LONG_WAIT_MS;
    unanswered_turn[0] = '\0';
}

static enum verdict ask_watcher_with_retry(const char *request, char reason[REASON_BYTES]) {
    (void)send_request(request);
    return await_answer_with_retry(request, reason);
}

/* Apply an answer. @return one of the verdicts to go on, or VERDICT_DEFER */
static enum verdict apply_watcher_verdict(enum verdict verdict, const char *reason) {
    switch (verdict) {
    case VERDICT_UNCOUNTED:
        return verdict;
    case VERDICT_GO:
    case VERDICT_GO_RATED:
    case VERDICT_GO_TO_CONTENT:
        if (has_left_queue()) {
            return refuse_delivery(LEFT_QUEUE, true);
        }
        return verdict;
    case VERDICT_EQUAL_HOST:
        delivery.is_restricted |= delivery.fd >= 0;
        set_deferral_reason(reason, true);
        return VERDICT_DEFER;
    case VERDICT_NOT_THIS: /* this is no limit, so an early retry would ask a receiver too soon */
        set_deferral_reason(reason, !delivery.has_had_transaction);
        return VERDICT_DEFER;
    case VERDICT_NONE:
        return refuse_delivery("slotshare-watcher does not answer: run 'slotshare postfix check'",
                               true);
    default:
        return refuse_delivery(reason, verdict != VERDICT_NEVER);
    }
}

/* ---- the steps of a delivery ---- */

void delivery_on_file_open(int fd, const char *path) {
    if (strncmp(path, ACTIVE, strlen(ACTIVE)) != 0) {
        return;
    }

    await_delivery_turn();
    delivery = (struct delivery){.fd = fd, .recipients = queue_manager.request.recipients};

    struct own_hops hops = {.mail_owner = geteuid(), .trust = getenv(TRUST_VARIABLE)};
    if (hops.trust != NULL) {
        hops.rule = header_rule_read();
    }
    delivery.sender = postfix_find_sender(fd, path, &hops);

    queue_manager = (struct queue_manager){.fd = queue_manager.fd};
    (void)snprintf(delivery.file, sizeof delivery.file, "%s", path + strlen(ACTIVE));
    next_hop_reset();
}

static void tell_watcher_of_end(void) {
    await_delivery_turn();
    if (delivery.has_begun) {
        const enum outcome outcome = delivery.is_refused ? OUTCOME_REFUSED : delivery.outcome;
        (void)watcher_send_request(-1, "done %s", outcome_name(outcome));
    }
    delivery.has_begun = false;
}

void delivery_on_lookup(const char *name) {
    if (delivery.fd >= 0 && delivery.next_hop[0] == '\0' && name != NULL) {
        (void)snprintf(delivery.next_hop, sizeof delivery.next_hop, "%s", name);
    }
}

/* Report a delivery that has failed before it had anything to ask the watcher. */
static void tell_watcher_of_failed_lookup(void) {
    if (delivery.next_hop[0] == '\0') {
        return;
    }

    bool is_announced = announce_delivery_to_watcher();
    if (!is_announced && watcher_reconnect()) {
        is_announced = announce_delivery_to_watcher();
    }
    if (is_announced) {
        (void)watcher_send_request(-1, "done %s %s", outcome_name(OUTCOME_FAILED),
                                   delivery.next_hop);
    }
}

void delivery_on_file_close(int fd) {
    if (fd == delivery.fd) {
        tell_watcher_of_end();
        delivery = (struct delivery){.fd = -1};
    }
}

void delivery_request_turn(const char *domain, const char *hosts) {
    if (delivery.fd < 0 || delivery.has_requested_turn) {
        return;
    }

    delivery.has_requested_turn = true;
    (void)snprintf(unanswered_turn, sizeof unanswered_turn, "turn %s%s", domain, hosts);
    if (send_request(unanswered_turn)) {
        return;
    }

    /* The watcher has ended, or this is the first request of the process. */
    if (watcher_reconnect() && announce_delivery_to_watcher()) {
        (void)send_request(unanswered_turn);
    }
}

void delivery_after_read(int fd, const char *data, size_t size) {
    if (delivery.fd < 0) {
        queue_manager_on_read(&queue_manager, fd, data, size);
    }
}

/* If this write is the report to the queue manager, pass its outcome on to the watcher. */
static void note_report_to_queue_manager(int fd, const char *data, size_t size) {
    delivery.outcome = queue_manager_on_write(&queue_manager, fd, data, size);

    if (delivery.outcome == OUTCOME_FAILED && !delivery.has_begun) {
        tell_watcher_of_failed_lookup();
    } else if (delivery.outcome != OUTCOME_UNKNOWN) {
        tell_watcher_of_end(); /* smtp(8) now waits for the queue manager, which can hang */
    }
}

void delivery_before_write(int fd, const char *data, size_t size) {
    struct sockaddr_un peer = {0};

    if (delivery.outcome == OUTCOME_UNKNOWN) {
        note_report_to_queue_manager(fd, data, size);
    }
    if (unanswered_turn[0] == '\0') {
        return;
    }

    /* The connection cache is one of the services of master.cf, under any name. */
    if (getpeername(fd, (struct sockaddr *)&peer, &(socklen_t){sizeof peer}) == 0 &&
        peer.sun_family == AF_UNIX && strncmp(peer.sun_path, SERVICES, strlen(SERVICES)) == 0) {
        await_delivery_turn();
    }
}

ssize_t delivery_write_refusal_to_qmgr(int fd, const char *data, size_t size) {
    if (!delivery.is_by_sender || !delivery_was_refused_by_limit()) {
        return 0;
    }
    return queue_manager_write_without_status(&queue_manager, fd, data, size);
}

/* Could Postfix as well have chosen this host as that of the last connection? */
static bool is_equal_host(const struct names *names) {
    return names->preference == delivery.names.preference &&
           strcasecmp(names->domain, delivery.names.domain) == 0;
}

enum verdict delivery_ask_to_connect(int fd, const struct sockaddr *to) {
    char request[PACKET_BYTES];
    char reason[REASON_BYTES];
    char address[INET6_ADDRSTRLEN];
    struct names names;

    if (!next_hop_find_names_of_address(to, &names)) {
        return VERDICT_UNCOUNTED;
    }

    await_delivery_turn();
    delivery.was_rejected = false;
    if (delivery.is_restricted && !is_equal_host(&names)) {
        delivery.is_refused = true;
    }
    if (delivery.is_refused) {
        return VERDICT_DEFER;
    }

    delivery.names = names;
    if (has_left_queue()) { /* while it waited for its turn */
        return refuse_delivery(LEFT_QUEUE, true);
    }

    ip_format_address(to->sa_family, ip_bytes(to), address);
    (void)snprintf(request, sizeof request, "connect %llu %s %u %s %u:%s", socket_cookie(fd),
                   address, ip_port(to), names.domain, names.preference, names.host);
    next_hop_append_same_preference_mx(&names, request);
    const enum verdict verdict = ask_watcher_with_retry(request, reason);

    /* A content filter needs no slot, so it works without a watcher. */
    const bool is_content_filter = ip_is_loopback(to) && !port_is_for_mail(ip_port(to));
    if (verdict == VERDICT_NONE && is_content_filter) {
        return VERDICT_UNCOUNTED;
    }
    return apply_watcher_verdict(verdict, reason);
}

enum verdict delivery_ask_to_reuse_connection(int fd) {
    char request[PACKET_BYTES];
    char reason[REASON_BYTES];
    char address[INET6_ADDRSTRLEN] = "-";
    struct sockaddr_storage storage = {0};
    struct sockaddr *peer = (struct sockaddr *)&storage;

    if (getpeername(fd, peer, &(socklen_t){sizeof storage}) != 0) {
        return VERDICT_UNCOUNTED; /* no socket, or one whose write fails anyway */
    }

    await_delivery_turn();
    if (delivery_was_refused_by_limit()) {
        return VERDICT_DEFER; /* by now, Postfix looks in its cache only for backup hosts */
    }

    const bool is_tcp = peer->sa_family == AF_INET || peer->sa_family == AF_INET6;
    if (is_tcp) {
        ip_format_address(peer->sa_family, ip_bytes(peer), address);
    }
    (void)snprintf(request, sizeof request, "reuse %llu %s %u", socket_cookie(fd), address,
                   is_tcp ? ip_port(peer) : 0U);

    const enum verdict verdict = ask_watcher_with_retry(request, reason);
    if (verdict == VERDICT_NONE) {
        return apply_watcher_verdict(VERDICT_NOT_THIS, reason);
    }
    if (verdict == VERDICT_GO || verdict == VERDICT_GO_RATED) {
        /* The names are for the route tag of a later refusal. */
        if (sscanf(reason, "%255s %255s", delivery.names.domain, delivery.names.host) != 2) {
            return VERDICT_DEFER;
        }
    }
    return apply_watcher_verdict(verdict, reason);
}

unsigned delivery_uncounted_recipients(void) {
    return delivery.recipients;
}

enum verdict delivery_ask_to_send(unsigned recipients, enum stage stage, bool is_rated) {
    char request[sizeof "send 4294967295 accepted"];
    char reason[REASON_BYTES];

    delivery.has_had_transaction = delivery.fd >= 0;
    delivery.recipients = 0; /* a further session has only those that are left */
    (void)snprintf(request, sizeof request, "send %u %s", recipients, stage_name(stage));

    const enum verdict verdict =
        await_verdict_after_sender_note(watcher_ask(request, reason), reason);
    if (verdict == VERDICT_NONE && !is_rated) {
        return VERDICT_GO;
    }
    return apply_watcher_verdict(verdict, reason);
}

/* When a delivery ends, Postfix starts another one, with its lookups. That work would compete for
 * the processors with the waiting delivery that takes over the slot, and the slot carries no mail
 * meanwhile. So the waiting one gets a head start. After a long wait, that delays no mail, because
 * the new delivery would only have joined the end of the same line. */
void delivery_pause_for_next_delivery(void) {
    if (delivery.has_waited_long) {
        delivery.has_waited_long = false;
        (void)poll(NULL, 0, GIVE_WAY_MS);
    }
}

void delivery_report_smtp_reply(const char *reply, bool is_for_mail) {
    if (is_for_mail) {
        delivery.was_put_off |= reply[0] == '4' && delivery.fd >= 0;
        delivery.was_rejected |= reply[0] == '5' && !delivery.was_put_off;
    }
    (void)watcher_send_request(-1, "reply %s", reply);
}
