/* SPDX-License-Identifier: MIT */
/*
 * Acquire and release the slots of one Exim process, for configurations from before 0.4.0.
 *
 * Exim's *parent* forks a *child* for each batch of addresses, which tries a list of hosts. The
 * child acquires a slot before it connects. If it can, it counts its message only when a receiver
 * has greeted, so that an unreachable address uses up no rate.
 *
 * Exim can pass a connection to another process. So each slot belongs to a descriptor, `held.keep`,
 * which that process inherits with the connection. The slot is free when the last process has
 * closed the descriptor or has ended.
 *
 * Exim 4.99 and later send the connection to the parent instead, over a socket, and without an
 * event. So the parent makes a *box* for each child: a pair of sockets. The child puts a copy of
 * the descriptor into it, and takes that out when it has closed the connection. Otherwise, the copy
 * keeps the slot until the parent and its later children have ended.
 */
#include <ctype.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "base/macros.h"
#include "shm/system/clock.h"
#include "shm/system/fd_passing.h"
#include "tools/adapters/exim/frozen/exim.h"
#include "tools/adapters/lib/attempt.h"
#include "tools/adapters/lib/tcp_state.h"

enum { SLOTS_MAX = 16 }; /* a process that receives mail may call out to verify addresses */

/* dlfunc has no place for data, so the state of this file is global. */
static struct slot {
    struct held_slot held;   /* held.keep is ENTRY_FREE, or a descriptor, or negative for none */
    char remote[TEXT_BYTES]; /* "ADDRESS PORT" of the receiver */
} slots[SLOTS_MAX];
static int64_t waited_ms;              /* the sum of all waits of this process */
static char reported_host[HOST_BYTES]; /* whose reply was reported already; empty: none */

/* The array begins zeroed, and this relies on a kept descriptor never being 0. */
enum { ENTRY_FREE = 0 };

static bool is_entry_in_use(const struct slot *slot) {
    return slot->held.keep != ENTRY_FREE;
}

/* Store the outcome of an acquisition. A failed one has left `held` zeroed, which is ENTRY_FREE. */
static void fill_entry(struct slot *slot, const struct call *acquisition) {
    slot->held = acquisition->held;
}

static void free_entry(struct slot *slot) {
    slot->held.keep = ENTRY_FREE;
}

/* ---- the state of a child's attempt ---- */

enum { NO_KEY = 0 }; /* as a message_key: no limits */

/* The message of a child, over its attempts: see tools/adapters/lib/service/booking.h. Only the
 * functions in these tables write it.
 *
 *     connection  fields                     entered by
 *     none        neither of the next two    the start, attempt_drop_slot(), attempt_note_close()
 *     acquired    `unconnected` is the slot  attempt_enter_acquired()
 *     greeted     is_open                    attempt_enter_greeted()
 *
 *     message     fields                     entered by
 *     due         due_key                    attempt_plan_count(), just before "acquired"
 *     not due     no due_key                 attempt_cancel_count(), or the end of "acquired"
 *     counted     counted_key                attempt_note_counted()
 *
 * counted_key outlasts the slot, so that the same limits do not count the message again.
 * attempt_note_unconnected_greeting() sets is_pipelining, which is never cleared. */
static struct {
    struct slot *unconnected; /* the slot that has had no connection yet; NULL: none */
    char host[HOST_BYTES];    /* of the last slot */
    bool is_pipelining;       /* Exim pipelines, so the greeting's event precedes the connection */
    bool is_open;             /* a connection has been greeted, and is not closed */
    unsigned recipients;
    uint64_t due_key;     /* message_key of the limits that count the message at the greeting */
    uint64_t counted_key; /* message_key of the limits that have counted it */
} attempt;

/* @return the slot that has had no connection yet; NULL: none */
static struct slot *attempt_unconnected_slot(void) {
    return attempt.unconnected;
}

/* Does Exim pipeline, so that the greeting's event precedes the connection? */
static bool attempt_is_pipelining(void) {
    return attempt.is_pipelining;
}

static unsigned attempt_recipients(void) {
    return attempt.recipients;
}

/* @return the message_key of the limits that count the message at the greeting, or NO_KEY */
static uint64_t attempt_due_key(void) {
    return attempt.due_key;
}

/* @return the message_key of the limits that have counted the message, or NO_KEY */
static uint64_t attempt_counted_key(void) {
    return attempt.counted_key;
}

/* Was the last slot for this host? */
static bool attempt_is_for_host(const char *host) {
    return strcmp(attempt.host, host) == 0;
}

/* The same, but false for a host without a name. */
static bool attempt_is_second_connection(const char *host) {
    return host != NULL && host[0] != '\0' && attempt_is_for_host(host);
}

static bool attempt_is_acquired(void) {
    return attempt.unconnected != NULL;
}

static bool attempt_is_count_due(void) {
    return attempt.due_key != NO_KEY;
}

static void attempt_note_counted(uint64_t key) {
    attempt.counted_key = key;
}

/* A slot was acquired under the limits `key`. They count the message at the greeting, or have
 * counted it by now. */
static void attempt_plan_count(uint64_t key, bool counts_later) {
    attempt.due_key = counts_later ? key : NO_KEY;
    if (!counts_later && key != NO_KEY) {
        attempt_note_counted(key);
    }
}

static void attempt_cancel_count(void) {
    attempt.due_key = NO_KEY;
}

/* A call-out gets neither the state nor the host, because a child would inherit them. */
static void attempt_enter_acquired(struct slot *slot, const char *host, unsigned recipients) {
    (void)snprintf(attempt.host, sizeof attempt.host, "%s", is_transport_process() ? host : "");
    attempt.unconnected = is_transport_process() ? slot : NULL;
    attempt.recipients = recipients;
}

static void attempt_drop_slot(void) {
    attempt.unconnected = NULL;
    attempt_cancel_count();
}

static void attempt_enter_greeted(void) {
    attempt_drop_slot();
    attempt.is_open = true;
}

static void attempt_note_close(void) {
    attempt.is_open = false;
}

/* A greeting's event has found no new connection. Either it is smtp:ehlo, which follows
 * smtp:connect in an open session, or it precedes its connection, so Exim pipelines. */
static void attempt_note_unconnected_greeting(void) {
    if (!attempt.is_pipelining) {
        attempt.is_pipelining = is_transport_process() && !attempt.is_open;
    }
}

enum { BOXES_MAX = 256 };
enum { READ_END, WRITE_END }; /* of a box */
static int boxes[BOXES_MAX];  /* the read ends of the boxes of earlier children */
static size_t box_count;
static int box[2] = {-1, -1}; /* of the next child, or in a child its own */
static pid_t box_maker;       /* the parent; it puts nothing into a box itself */

void slots_prepare_for_fork(void) {
    char byte;
    size_t kept = 0;

    /* Keep the box of the last child, and close those that are no longer needed. */
    if (box[READ_END] >= 0 && box_count < BOXES_MAX) { /* otherwise, it stays open */
        boxes[box_count++] = box[READ_END];
    }
    (void)close(box[WRITE_END]);
    for (size_t i = 0; i < box_count; i++) {
        if (recv(boxes[i], &byte, 1, MSG_PEEK | MSG_DONTWAIT) == 0) {
            (void)close(boxes[i]); /* it is empty, and its child has ended */
        } else {
            boxes[kept++] = boxes[i];
        }
    }
    box_count = kept;

    box_maker = getpid();
    /* Not close-on-exec, because the parent can continue with the connection as a new program. */
    if (socketpair(AF_UNIX, SOCK_SEQPACKET, 0, box) != 0) {
        box[WRITE_END] = -1;
        box[READ_END] = -1;
    }
}

/* Put a copy of a descriptor into the box. A child has one connection at a time. */
static void box_put_descriptor(int keep) {
    char byte = 0;
    if (box_maker != getpid()) {
        (void)fd_passing_send(box[WRITE_END], &byte, 1, keep, MSG_DONTWAIT | MSG_NOSIGNAL);
    }
}

/* Close the copy in the box. The kernel does that if a message is read without its descriptor. */
static void box_empty(void) {
    char byte;
    if (box_maker != getpid()) {
        (void)recv(box[READ_END], &byte, 1, MSG_DONTWAIT);
    }
}

/* Return whether a wait of `wait_ms` would be in vain. If a rate limit is the reason, also log when
 * mail can leave. A process delivers one message, so it logs that once.
 * @param explained  has the result of call_explain() */
static bool check_and_log_futile_wait(const struct call *explained, int64_t wait_ms) {
    static bool logged;
    char line[2 * TEXT_BYTES];

    const struct bound *futile = limits_find_futile(&explained->limits, wait_ms);
    if (futile != NULL && !futile->is_closed && !logged) {
        const char *counter = explained->why.counter[futile->index].counter;
        const int64_t retry_s = (futile->retry_ms + 999) / 1000;
        (void)snprintf(line, sizeof line, "mail waits for %s: the next can begin in %" PRId64 " s",
                       counter, retry_s);
        exim_log(line);
        logged = true;
    }
    return futile != NULL;
}

/* Do enough deliveries wait for the limit that refuses? */
static bool has_too_many_waiters(const struct settings *settings,
                                 const struct slotshare_explanation *why) {
    const struct slotshare_limit *limit = &why->counter[why->decisive];
    if (why->would_admit) {
        return false;
    }

    if (settings->immediate) {
        return limit->waiting >= max_waiters_for_new_mail(limit, settings->waiters);
    }
    return limit->waiting >= settings->waiters;
}

int slot_check_available(const struct settings *settings,
                         const struct slotshare_connection *connection, unsigned recipients) {
    struct call call = {.connection = *connection, .recipients = recipients};
    const int result = call_segment_and_log_errors(settings, &call, call_explain);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    if (check_and_log_futile_wait(&call, settings->wait_ms)) {
        return SLOTSHARE_FULL;
    }
    return has_too_many_waiters(settings, &call.why) ? SLOTSHARE_FULL : SLOTSHARE_OK;
}

/* A call with more arguments and results. safe_call() passes the address of the first member. */
struct attempt_call {
    struct call call;
    const char *alias; /* for call_resolve_alias() */
    uint64_t retry_ms; /* from call_count_message(): as in slotshare_message() */
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /* the argument of call_count_acquires() */
    uint64_t acquires;                       /* how often that counter has been acquired */
};

static int call_resolve_alias(struct call *call) {
    use_host_alias_if_it_has_limits(call->handle, &call->connection,
                                    ((struct attempt_call *)call)->alias);
    return SLOTSHARE_OK;
}

/* As call_acquire(), without counting a message. */
static int call_acquire_connection(struct call *call) {
    struct held_slot *held = &call->held;
    const int result = slotshare_acquire_until(call->handle, &call->connection, &held->slot,
                                               call->wait_ms, /* fd = */ -1);
    if (result == SLOTSHARE_OK) {
        held->keep = slotshare_leave(call->handle);
        if (held->keep >= 0) { /* slotshare_leave() has used up the handle */
            call->handle = NULL;
        }
        held->handle = call->handle;
    }
    return result;
}

static int call_count_acquires(struct call *call) {
    struct attempt_call *attempt_call = (struct attempt_call *)call;
    attempt_call->acquires = count_acquires(call->handle, attempt_call->counter);
    return SLOTSHARE_OK;
}

static int call_count_message(struct call *call) {
    return slotshare_message_for(call->handle, call->held.slot,
                                 clamp_recipient_count(call->recipients),
                                 &((struct attempt_call *)call)->retry_ms);
}

struct slotshare_connection names_for_limits(const struct settings *settings,
                                             const struct slotshare_connection *connection) {
    struct attempt_call names = {.call.connection = *connection, .alias = settings->alias};
    if (settings->alias != NULL && settings->alias[0] != '\0') {
        (void)call_segment_and_log_errors(settings, &names.call, call_resolve_alias);
    }
    return names.call.connection;
}

static void release_slot(const struct settings *settings, struct slot *slot) {
    struct call call = {.held = slot->held};
    box_empty();
    (void)call_segment_and_log_errors(settings, &call, call_release);
    (void)close(call.held.keep);

    free_entry(slot);
    if (slot == attempt_unconnected_slot()) {
        attempt_drop_slot();
    }
}

/* Will Exim have an event for the greeting? Not with TLS on connect, so trust only the usual ports
 * without it: 25 for SMTP, 587 for submission, and 2525. The last word of `ends` is the port. */
static bool can_count_at_greeting(const char *ends) {
    const char *port = strrchr(ends, ' ');
    if (!is_transport_process() || attempt_is_pipelining() || port == NULL) {
        return false;
    }
    return strcmp(port, " 25") == 0 || strcmp(port, " 587") == 0 || strcmp(port, " 2525") == 0;
}

/* Return how long a request for a slot can wait, in ms.
 * @param explained  has the result of call_explain() */
static int wait_choose_time_ms(const struct settings *settings, const struct call *explained,
                               bool is_counted) {
    /* A second connection to the same host follows a failure of TLS, or of the host's first
     * address. It waits longer, because without it the next queue run would only repeat the first.
     */
    enum { SECOND_CONNECTION_MS = 60000 };
    enum { NO_TIMEOUT = -1 };
    const struct slotshare_explanation *why = &explained->why;
    const bool is_second = attempt_is_second_connection(explained->connection.host);
    const int64_t wait_ms = is_second ? SECOND_CONNECTION_MS : settings->wait_ms - waited_ms;

    /* For a message that is counted already, only a closed limit makes the wait futile. */
    const bool is_futile = check_and_log_futile_wait(explained, is_counted ? NO_TIMEOUT : wait_ms);
    /* The check before routing can have let this mail pass because of a later host. */
    const bool is_crowded =
        !is_second && settings->waiters != 0 && has_too_many_waiters(settings, why);

    if (wait_ms <= 0 || is_futile || is_crowded) {
        return 0;
    }
    return (int)wait_ms;
}

/* Write a new explanation into `call`, and return whether a limit is closed. */
static bool explain_and_check_closed(const struct settings *settings, struct call *call) {
    return call_segment_and_log_errors(settings, call, call_explain) == SLOTSHARE_OK &&
           limits_find_closed(&call->limits) != NULL;
}

/* Wait for a slot for one slice, or for `left_ms` if that is shorter. */
static int acquire_within_slice(const struct settings *settings, struct call *call,
                                int (*acquire)(struct call *), int64_t left_ms) {
    call->wait_ms = left_ms < BURST_SLICE_MS ? (int)left_ms : BURST_SLICE_MS;
    return call_segment_and_log_errors(settings, call, acquire);
}

/* If the limits would admit the connection, try to get its slot without a wait. This leaves
 * call->wait_ms as it was. */
static int acquire_if_free(const struct settings *settings, struct call *call,
                           int (*acquire)(struct call *)) {
    const int whole_wait_ms = call->wait_ms;
    int result = SLOTSHARE_FULL;

    call->wait_ms = 0;
    if (call->why.would_admit) {
        result = call_segment_and_log_errors(settings, call, acquire);
    }
    call->wait_ms = whole_wait_ms;
    return result;
}

/* Begin to watch the counter that refuses. The first check_turnover() then always succeeds. */
static void watch_turnover(struct attempt_call *take) {
    const struct slotshare_explanation *why = &take->call.why;
    memcpy(take->counter, why->counter[why->decisive].counter, sizeof take->counter);
    take->acquires = UINT64_MAX;
}

/* Read the watched counter again.
 * @return false if nobody has got a slot of it since the last check */
static bool check_turnover(const struct settings *settings, struct attempt_call *take) {
    const uint64_t before = take->acquires;
    return call_segment_and_log_errors(settings, &take->call, call_count_acquires) !=
               SLOTSHARE_OK ||
           take->acquires != before;
}

/* Wait for a slot in slices, but only while the limit that refuses keeps giving slots to others,
 * and no limit is closed. This uses up the wait and the explanation in take->call.
 * @return as `acquire` */
static int wait_while_slots_turn_over(const struct settings *settings, struct attempt_call *take,
                                      int (*acquire)(struct call *)) {
    struct call *call = &take->call;
    const int64_t end = clock_ms() + call->wait_ms;
    int result = SLOTSHARE_FULL;

    watch_turnover(take);
    for (int64_t left_ms = call->wait_ms; result == SLOTSHARE_FULL && left_ms > 0;
         left_ms = end - clock_ms()) {
        if (!check_turnover(settings, take)) {
            break;
        }

        result = acquire_within_slice(settings, call, acquire, left_ms);
        if (result == SLOTSHARE_FULL && explain_and_check_closed(settings, call)) {
            break;
        }
    }
    return result;
}

/* Acquire a slot for a delivery that no queue runner has started. Try without a wait first, because
 * count_acquires() reads the whole table. */
static int acquire_for_new_mail(const struct settings *settings, struct attempt_call *take,
                                int (*acquire)(struct call *)) {
    const int result = acquire_if_free(settings, &take->call, acquire);
    if (result != SLOTSHARE_FULL) {
        return result;
    }
    return wait_while_slots_turn_over(settings, take, acquire);
}

/* Call `acquire` so that it waits for at most take->call.wait_ms, and add the time to that which
 * this process has waited.
 * @param take  has the result of call_explain()
 * @return as `acquire` */
static int wait_and_acquire(const struct settings *settings, struct attempt_call *take,
                            int (*acquire)(struct call *)) {
    struct call *call = &take->call;

    /* slotshare_leave() uses up a handle. Open the one for the release now, because the next
     * delivery would wait for that later. */
    slotshare *spare = NULL;
    if (!call->why.would_admit && call->wait_ms > 0) {
        spare = safe_call_take_spare();
    }

    const int64_t began = clock_ms();
    int result;
    if (settings->immediate && call->wait_ms > 0 &&
        !attempt_is_second_connection(call->connection.host)) {
        result = acquire_for_new_mail(settings, take, acquire);
    } else {
        result = call_segment_and_log_errors(settings, call, acquire);
    }
    waited_ms += clock_ms() - began;
    safe_call_return_spare(spare);
    return result;
}

/* Acquire a slot into take->call.held, and count the message with it unless it is counted, or can
 * be counted at the greeting. Note in `attempt` which of these applies.
 * @return as slotshare_acquire_for() */
static int acquire_slot_with_wait(const struct settings *settings, struct attempt_call *take,
                                  bool may_count_later) {
    struct call *call = &take->call;
    int result = call_segment_and_log_errors(settings, call, call_explain);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    /* Decide when the message is counted:
     *
     *     is_counted    these limits have counted it  acquire only the connection
     *     counts_later  at the greeting               acquire only the connection, and set due_key
     *     neither       now, if a limit counts it     acquire both, and set counted_key
     */
    const uint64_t key = call->limits.message_key;
    const bool is_counted = is_transport_process() && key != NO_KEY && key == attempt_counted_key();
    const bool must_be_counted = key != NO_KEY && !is_counted;
    const bool counts_later = may_count_later && must_be_counted && call->limits.can_count_later;
    call->wait_ms = wait_choose_time_ms(settings, call, is_counted);

    int (*acquire)(struct call *) =
        counts_later || is_counted ? call_acquire_connection : call_acquire;
    result = wait_and_acquire(settings, take, acquire);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    attempt_plan_count(key, counts_later);
    return SLOTSHARE_OK;
}

/* Can the slot of a connection that could not be opened serve this one? */
static bool can_reuse_slot(const struct slot *slot, const char *host, const char *ends) {
    if (slot == NULL || !attempt_is_for_host(host)) {
        return false;
    }
    return !attempt_is_count_due() || can_count_at_greeting(ends);
}

/* @return a free entry of `slots`; the end of that array if all are in use */
static struct slot *find_unused_entry(void) {
    struct slot *slot = slots;
    while (slot < slots + SLOTS_MAX && is_entry_in_use(slot)) {
        slot++;
    }
    return slot;
}

/* If the message is yet to be counted, have others used up the capacity that it needs for that?
 * @param explained  gets the result of call_explain() */
static bool explain_and_check_capacity_gone(const struct settings *settings,
                                            struct call *explained) {
    return attempt_is_count_due() &&
           call_segment_and_log_errors(settings, explained, call_explain) == SLOTSHARE_OK &&
           !explained->limits.can_count_later;
}

/* Acquire a new slot into a free entry, which stays free after a failure.
 * @return as slotshare_acquire_for() */
static int acquire_into_entry(const struct settings *settings,
                              const struct slotshare_connection *connection, unsigned recipients,
                              const char *ends, struct slot *slot) {
    const struct call call = {.connection = *connection, .recipients = recipients, .until = -1};
    struct attempt_call first = {.call = call};
    struct attempt_call second = {.call = call};

    int result = acquire_slot_with_wait(settings, &first, can_count_at_greeting(ends));
    fill_entry(slot, &first.call);
    if (result == SLOTSHARE_OK && explain_and_check_capacity_gone(settings, &second.call)) {
        /* Wait again, and count the message with the slot this time. */
        release_slot(settings, slot);
        result = acquire_slot_with_wait(settings, &second, /* may_count_later = */ false);
        fill_entry(slot, &second.call);
    }
    if (result != SLOTSHARE_OK) {
        attempt_cancel_count();
        return result;
    }

    /* A program that gets the connection must inherit the slot. Clearing FD_CLOEXEC cannot fail. */
    (void)fcntl(slot->held.keep, F_SETFD, 0);
    return SLOTSHARE_OK;
}

static void slot_forget_reported_reply(void) {
    reported_host[0] = '\0';
}

int slot_acquire(const struct settings *settings, const struct slotshare_connection *connection,
                 unsigned recipients, const char *ends) {
    const char *host = connection->host != NULL ? connection->host : "";
    struct slot *slot = attempt_unconnected_slot();

    slot_forget_reported_reply();
    if (can_reuse_slot(slot, host, ends)) {
        box_empty();
    } else {
        /* Release the slots of connections that could not be opened. */
        slots_release_closed(settings, connection, /* closed = */ NULL);
        slot = find_unused_entry();
        if (slot == slots + SLOTS_MAX) {
            return SLOTSHARE_FULL;
        }

        const int result = acquire_into_entry(settings, connection, recipients, ends, slot);
        if (result != SLOTSHARE_OK) {
            return result;
        }
    }

    box_put_descriptor(slot->held.keep);
    (void)snprintf(slot->remote, sizeof slot->remote, "%s", find_remote_endpoint(ends));
    attempt_enter_acquired(slot, host, recipients);
    return SLOTSHARE_OK;
}

/* Count the message. While a rate limit refuses it, try again if that can succeed before `end`. */
static int count_message_before(const struct settings *settings, struct attempt_call *counting,
                                int64_t end) {
    enum { POLL_MS = 20 };

    for (;;) {
        const int result =
            call_segment_and_log_errors(settings, &counting->call, call_count_message);
        if (result != SLOTSHARE_FULL) {
            return result;
        }

        const int64_t now = clock_ms();
        const int64_t retry_ms = counting->retry_ms != UINT64_MAX ? (int64_t)counting->retry_ms : 0;
        if (now + retry_ms >= end) {
            return SLOTSHARE_FULL;
        }
        (void)poll(NULL, 0, POLL_MS);
    }
}

int slot_on_smtp_greeting(const struct settings *settings,
                          const struct slotshare_connection *connection) {
    enum { WAIT_MS = 5000 };
    const struct slot *slot = attempt_unconnected_slot();
    if (slot == NULL || !process_has_connection_to(slot->remote)) {
        attempt_note_unconnected_greeting();
        return SLOTSHARE_OK;
    }

    const uint64_t due_key = attempt_due_key();
    const int64_t end = clock_ms() + MIN(settings->wait_ms, WAIT_MS);
    struct attempt_call counting = {.call = {.connection = *connection,
                                             .held = slot->held,
                                             .recipients = attempt_recipients()}};

    attempt_enter_greeted();
    if (due_key == NO_KEY) {
        return SLOTSHARE_OK;
    }

    const int result = count_message_before(settings, &counting, end);
    if (result == SLOTSHARE_OK) {
        attempt_note_counted(due_key);
    }
    return result;
}

void slot_note_no_connection(const struct settings *settings,
                             const struct slotshare_connection *connection) {
    if (attempt_is_acquired()) {
        box_empty();
    } else {
        slots_release_closed(settings, connection, /* closed = */ NULL);
    }
}

/* Is this ": " followed by three digits, of which the first is one of `digits`? */
static bool precedes_reply_code(const char *colon, const char *digits) {
    if (colon[2] == '\0' || strchr(digits, colon[2]) == NULL) {
        return false;
    }
    return isdigit((unsigned char)colon[3]) && isdigit((unsigned char)colon[4]);
}

void slot_report_smtp_reply(const struct settings *settings,
                            const struct slotshare_connection *connection, const char *text,
                            const char *digits) {
    struct call call = {.connection = *connection};
    const char *host = connection->host != NULL ? connection->host : "";
    if (host[0] != '\0' && strcmp(host, reported_host) == 0) {
        return;
    }

    /* "SMTP error from remote mail server after initial connection: 421 ..." */
    for (const char *colon = strstr(text, ": "); colon != NULL; colon = strstr(colon + 2, ": ")) {
        if (!precedes_reply_code(colon, digits)) {
            continue;
        }

        call.reply = colon + 2;
        const int meaning = call_segment_and_log_errors(settings, &call, call_report_closed);
        if (meaning > SLOTSHARE_REPLY_OTHER) {
            (void)snprintf(reported_host, sizeof reported_host, "%s", host);
        }
        return;
    }
}

/* The receiver counts a connection until it has closed it, too. Most do so at once.
 * @param closed  the ends of the connection, but Exim may no longer know the remote one */
static void wait_for_receiver_to_close(const struct slot *slot, const char *closed) {
    enum { FIRST_PAUSE_NS = 125000, LONGEST_PAUSE_NS = 1000000 };
    struct timespec pause = {.tv_nsec = FIRST_PAUSE_NS};
    const int64_t end = clock_ms() + CLOSE_MS;
    char text[TEXT_BYTES];
    struct connection_ends ends;

    /* Join the local end that Exim names to the remote one of the slot. */
    (void)snprintf(text, sizeof text, "%.*s%s", (int)(find_remote_endpoint(closed) - closed),
                   closed, slot->remote);

    /* Poll, with pauses that double. */
    while (connection_parse_endpoints(&ends, text) &&
           connection_state(&ends) == CONNECTION_CLOSING && clock_ms() < end) {
        (void)nanosleep(&pause, NULL);
        const long factor = pause.tv_nsec < LONGEST_PAUSE_NS ? 2 : 1;
        pause.tv_nsec *= factor;
    }
}

void slots_release_closed(const struct settings *settings,
                          const struct slotshare_connection *connection, const char *closed) {
    for (struct slot *slot = slots; slot < slots + SLOTS_MAX; slot++) {
        if (!is_entry_in_use(slot) || process_has_connection_to(slot->remote)) {
            continue;
        }

        struct call call = {.connection = *connection};
        if (closed != NULL &&
            call_segment_and_log_errors(settings, &call, call_explain) == SLOTSHARE_OK &&
            limits_any_applies(&call.why)) {
            wait_for_receiver_to_close(slot, closed);
        }
        release_slot(settings, slot);
        attempt_note_close();
    }
}
