/* SPDX-License-Identifier: MIT */
/*
 * Acquire and release the slots of one Exim delivery process.
 *
 * Exim can pass a connection to another process. So each slot belongs to a descriptor, which that
 * process inherits with the connection. The slot is free when the last process has closed the
 * descriptor or has ended.
 *
 * Exim 4.99 and later send the connection to the parent instead, over a socket, and without an
 * event. So the parent makes a box for each child: a pair of sockets. The child puts a copy of the
 * descriptor into it, and takes that out when it has closed the connection. Otherwise, the copy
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

/* dlfunc has no place for data, so this is global. */
static struct slot {
    struct held_slot held;   /* keep 0: none */
    char remote[TEXT_BYTES]; /* address and port */
} slots[SLOTS_MAX];
static int64_t waited_ms;         /* all waits of this process */
static char reported[HOST_BYTES]; /* a host whose reply counts already; empty: none */

/* The message of a child, over its attempts: see tools/adapters/lib/service/booking.h. */
static struct {
    struct slot *unused;   /* has had no connection yet; NULL: none */
    char host[HOST_BYTES]; /* of the last slot */
    bool is_early;         /* PIPECONNECT: the event of the greeting precedes the connection */
    bool is_open;          /* a connection has been greeted, and is not closed */
    unsigned recipients;
    uint64_t due, counted; /* keys of the rate limits that have yet to count it, and that have */
} attempt;

enum { BOXES_MAX = 256 };
static int boxes[BOXES_MAX]; /* the ends to read, of earlier children */
static size_t box_count;
static int box[2] = {-1, -1}; /* of the next child, or of this one: the ends to read and to write */
static pid_t box_maker;

void slots_prepare_for_fork(void) {
    char byte;
    size_t kept = 0;

    /* Keep the box of the last child, and close those that are no longer needed. */
    if (box[0] >= 0 && box_count < BOXES_MAX) { /* otherwise, it stays open */
        boxes[box_count++] = box[0];
    }
    (void)close(box[1]);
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
        box[1] = -1;
        box[0] = -1;
    }
}

/* Put a copy of a descriptor into the box. A child has one connection at a time. */
static void send_slot_descriptor_to_parent(int keep) {
    char byte = 0;
    if (box_maker != getpid()) {
        (void)fd_passing_send(box[1], &byte, 1, keep, MSG_DONTWAIT | MSG_NOSIGNAL);
    }
}

/* Close the copy in the box. The kernel does that if a message is read without its descriptor. */
static void clear_stashed_descriptor(void) {
    char byte;
    if (box_maker != getpid()) {
        (void)recv(box[0], &byte, 1, MSG_DONTWAIT);
    }
}

/* Is waiting for so long in vain? If a rate limit is to blame, log when mail can leave. A process
 * delivers one message, so it does that once. */
static bool waiting_is_futile(const struct call *look, int64_t wait_ms) {
    static bool logged;
    char line[2 * TEXT_BYTES];

    const struct bound *futile = limits_find_futile(&look->limits, wait_ms);
    if (futile != NULL && !futile->is_closed && !logged) {
        const char *counter = look->why.counter[futile->index].counter;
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

    if (waiting_is_futile(&call, settings->wait_ms)) {
        return SLOTSHARE_FULL;
    }
    return has_too_many_waiters(settings, &call.why) ? SLOTSHARE_FULL : SLOTSHARE_OK;
}

/* A call with more arguments and results. safe_call() passes the address of the first member. */
struct attempt_call {
    struct call call;
    const char *alias;
    uint64_t retry_ms;
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /* the counter that it waits for */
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
    const int result =
        slotshare_acquire_until(call->handle, &call->connection, &held->slot, call->wait_ms, -1);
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
    clear_stashed_descriptor();
    (void)call_segment_and_log_errors(settings, &call, call_release);
    (void)close(call.held.keep);

    slot->held.keep = 0;
    if (slot == attempt.unused) {
        attempt.unused = NULL;
        attempt.due = 0;
    }
}

/* Will Exim have an event for the greeting? Not with TLS on connect, which uses other ports. */
static bool can_count_at_greeting(const char *ends) {
    const char *port = strrchr(ends, ' ');
    if (!is_transport_process() || attempt.is_early || port == NULL) {
        return false;
    }
    return strcmp(port, " 25") == 0 || strcmp(port, " 587") == 0 || strcmp(port, " 2525") == 0;
}

/* Was the last slot of this delivery for the same host? */
static bool is_second_connection(const char *host) {
    return host != NULL && host[0] != '\0' && strcmp(attempt.host, host) == 0;
}

/* Return how long a request for a slot can wait, in ms.
 * @param look  has explained its limits */
static int choose_wait_time_ms(const struct settings *settings, const struct call *look,
                               bool is_counted) {
    /* A second connection to the same host follows a failure of TLS, or of the host's first
     * address. It waits longer, because without it the next queue run would only repeat the first.
     */
    enum { SECOND_CONNECTION_MS = 60000 };
    const struct slotshare_explanation *why = &look->why;
    const bool is_second = is_second_connection(look->connection.host);
    const int64_t wait_ms = is_second ? SECOND_CONNECTION_MS : settings->wait_ms - waited_ms;

    const bool is_futile = waiting_is_futile(look, is_counted ? -1 : wait_ms);
    /* The first check can have let this mail pass because of a later host. */
    const bool is_crowded =
        !is_second && settings->waiters != 0 && has_too_many_waiters(settings, why);

    if (wait_ms <= 0 || is_futile || is_crowded) {
        return 0;
    }
    return (int)wait_ms;
}

static bool is_closed_now(const struct settings *settings, struct call *call) {
    return call_segment_and_log_errors(settings, call, call_explain) == SLOTSHARE_OK &&
           limits_find_closed(&call->limits) != NULL;
}

/* Wait for a slot as new mail does: see BURST_SLICE_MS. */
static int wait_while_slots_turn_over(const struct settings *settings, struct attempt_call *take,
                                      int (*function)(struct call *)) {
    struct call *call = &take->call;
    const int64_t end = clock_ms() + call->wait_ms;
    int result = SLOTSHARE_FULL;

    memcpy(take->counter, call->why.counter[call->why.decisive].counter, sizeof take->counter);
    take->acquires = UINT64_MAX;
    for (int64_t left = call->wait_ms; result == SLOTSHARE_FULL && left > 0;
         left = end - clock_ms()) {
        const uint64_t before = take->acquires;
        if (call_segment_and_log_errors(settings, call, call_count_acquires) == SLOTSHARE_OK &&
            take->acquires == before) {
            break; /* nobody has got a slot during the last slice */
        }

        call->wait_ms = left < BURST_SLICE_MS ? (int)left : BURST_SLICE_MS;
        result = call_segment_and_log_errors(settings, call, function);
        if (result == SLOTSHARE_FULL && is_closed_now(settings, call)) {
            break;
        }
    }
    return result;
}

/* Try without a wait first, because count_acquires() reads the whole table. */
static int acquire_for_new_mail(const struct settings *settings, struct attempt_call *take,
                                int (*function)(struct call *)) {
    struct call *call = &take->call;
    const int wait_ms = call->wait_ms;
    int result = SLOTSHARE_FULL;

    call->wait_ms = 0;
    if (call->why.would_admit) {
        result = call_segment_and_log_errors(settings, call, function);
    }
    call->wait_ms = wait_ms;

    if (result != SLOTSHARE_FULL) {
        return result;
    }
    return wait_while_slots_turn_over(settings, take, function);
}

/* Acquire a slot, and count the message with it unless it is counted, or can be counted later. */
static int acquire_slot_with_wait(const struct settings *settings, struct attempt_call *take,
                                  bool may_count_later) {
    struct call *call = &take->call;
    int result = call_segment_and_log_errors(settings, call, call_explain);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    const uint64_t key = call->limits.message_key;
    const bool is_counted = is_transport_process() && key != 0 && key == attempt.counted;
    const bool must_be_counted = key != 0 && !is_counted;
    const bool counts_later = may_count_later && must_be_counted && call->limits.can_count_later;
    call->wait_ms = choose_wait_time_ms(settings, call, is_counted);

    /* slotshare_leave() uses up a handle. Open the one for the release now, because the next
     * delivery would wait for that later. */
    slotshare *spare = NULL;
    if (!call->why.would_admit && call->wait_ms > 0) {
        spare = safe_call_take_spare();
    }

    const int64_t began = clock_ms();
    int (*function)(struct call *) =
        counts_later || is_counted ? call_acquire_connection : call_acquire;
    if (settings->immediate && call->wait_ms > 0 && !is_second_connection(call->connection.host)) {
        result = acquire_for_new_mail(settings, take, function);
    } else {
        result = call_segment_and_log_errors(settings, call, function);
    }
    waited_ms += clock_ms() - began;
    safe_call_return_spare(spare);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    attempt.due = counts_later ? key : 0;
    if (!counts_later && key != 0) {
        attempt.counted = key;
    }
    return SLOTSHARE_OK;
}

/* Can the slot of a connection that could not be opened serve this one? */
static bool can_reuse_slot(const struct slot *slot, const char *host, const char *ends) {
    if (slot == NULL || strcmp(attempt.host, host) != 0) {
        return false;
    }
    return attempt.due == 0 || can_count_at_greeting(ends);
}

/* @return slots + SLOTS_MAX: all are in use */
static struct slot *find_unused_entry(void) {
    struct slot *slot = slots;
    while (slot < slots + SLOTS_MAX && slot->held.keep != 0) {
        slot++;
    }
    return slot;
}

/* Have others used the capacity on which a message relies that is yet to be counted? */
static bool is_capacity_gone(const struct settings *settings, struct call *look) {
    return attempt.due != 0 &&
           call_segment_and_log_errors(settings, look, call_explain) == SLOTSHARE_OK &&
           !look->limits.can_count_later;
}

int slot_acquire(const struct settings *settings, const struct slotshare_connection *connection,
                 unsigned recipients, const char *ends) {
    const char *host = connection->host != NULL ? connection->host : "";
    struct slot *slot = attempt.unused;

    reported[0] = '\0';
    if (can_reuse_slot(slot, host, ends)) {
        clear_stashed_descriptor();
    } else {
        /* Release the slots of connections that could not be opened. */
        slots_release_closed(settings, connection, NULL);
        slot = find_unused_entry();
        if (slot == slots + SLOTS_MAX) {
            return SLOTSHARE_FULL;
        }

        const struct call call = {.connection = *connection, .recipients = recipients, .until = -1};
        struct attempt_call take = {.call = call};
        struct attempt_call look = {.call = call};
        int result = acquire_slot_with_wait(settings, &take, can_count_at_greeting(ends));
        slot->held = take.call.held;
        if (result == SLOTSHARE_OK && is_capacity_gone(settings, &look.call)) {
            /* Wait again, and count the message with the slot this time. */
            release_slot(settings, slot);
            result = acquire_slot_with_wait(settings, &look, false);
            slot->held = look.call.held;
        }
        if (result != SLOTSHARE_OK) {
            attempt.due = 0;
            return result;
        }
        /* A program that gets the connection must inherit the slot. This cannot fail. */
        (void)fcntl(slot->held.keep, F_SETFD, 0);
    }

    send_slot_descriptor_to_parent(slot->held.keep);
    (void)snprintf(slot->remote, sizeof slot->remote, "%s", find_remote_endpoint(ends));

    /* A child must not inherit the host of a call-out. */
    (void)snprintf(attempt.host, sizeof attempt.host, "%s", is_transport_process() ? host : "");
    attempt.unused = is_transport_process() ? slot : NULL;
    attempt.recipients = recipients;
    return SLOTSHARE_OK;
}

/* Count the message. While a rate limit refuses it, try again if that can succeed before `end`. */
static int count_message_before(const struct settings *settings, struct attempt_call *count,
                                int64_t end) {
    enum { POLL_MS = 20 };

    for (;;) {
        const int result = call_segment_and_log_errors(settings, &count->call, call_count_message);
        if (result != SLOTSHARE_FULL) {
            return result;
        }

        const int64_t now = clock_ms();
        const int64_t retry_ms = count->retry_ms != UINT64_MAX ? (int64_t)count->retry_ms : 0;
        if (now + retry_ms >= end) {
            return SLOTSHARE_FULL;
        }
        (void)poll(NULL, 0, POLL_MS);
    }
}

int slot_on_smtp_greeting(const struct settings *settings,
                          const struct slotshare_connection *connection) {
    enum { WAIT_MS = 5000 };
    const struct slot *slot = attempt.unused;
    if (slot == NULL || !process_has_connection_to(slot->remote)) {
        /* smtp:ehlo follows smtp:connect in each session. Any other event has no connection yet. */
        if (!attempt.is_early) {
            attempt.is_early = is_transport_process() && !attempt.is_open;
        }
        return SLOTSHARE_OK;
    }

    const uint64_t due = attempt.due;
    const int64_t end = clock_ms() + MIN(settings->wait_ms, WAIT_MS);
    struct attempt_call count = {
        .call = {.connection = *connection, .held = slot->held, .recipients = attempt.recipients}};

    attempt.unused = NULL;
    attempt.due = 0;
    attempt.is_open = true;
    if (due == 0) {
        return SLOTSHARE_OK;
    }

    const int result = count_message_before(settings, &count, end);
    if (result == SLOTSHARE_OK) {
        attempt.counted = due;
    }
    return result;
}

void slot_on_connection_failure(const struct settings *settings,
                                const struct slotshare_connection *connection) {
    if (attempt.unused != NULL) {
        clear_stashed_descriptor();
    } else {
        slots_release_closed(settings, connection, NULL);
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
    if (host[0] != '\0' && strcmp(host, reported) == 0) {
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
            (void)snprintf(reported, sizeof reported, "%s", host);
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
        if (slot->held.keep == 0 || process_has_connection_to(slot->remote)) {
            continue;
        }

        struct call call = {.connection = *connection};
        if (closed != NULL &&
            call_segment_and_log_errors(settings, &call, call_explain) == SLOTSHARE_OK &&
            has_limit(&call.why)) {
            wait_for_receiver_to_close(slot, closed);
        }
        release_slot(settings, slot);
        attempt.is_open = false;
    }
}
