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
 * A slot has an entry of `slots`, can be the *unconnected slot* of the child's attempt, and can
 * have a copy of its descriptor in the child's *box*. A child has one connection at a time, so the
 * box has at most one copy.
 *
 *     state     entry   unconnected  in the box  entered by
 *     free      free    no           no          release_slot()
 *     acquired  in use  yes          yes         enter_acquired()
 *     spare     in use  yes          no          enter_spare(), if there is no connection
 *     greeted   in use  no           yes         attempt_enter_greeted()
 *
 * A spare slot can be acquired again for the same host. A call-out has only the entry.
 *
 * attempt_state.c has the state of a child, waits.c decides how long it waits, and boxes.c keeps
 * the slot of a connection that a child returns to its parent.
 */
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/macros.h"
#include "shm/system/clock.h"
#include "tools/adapters/exim/frozen/attempt_state.h"
#include "tools/adapters/exim/frozen/exim.h"
#include "tools/adapters/exim/frozen/waits.h"
#include "tools/adapters/lib/attempt.h"
#include "tools/adapters/lib/tcp_state.h"

enum { SLOTS_MAX = 16 }; /* a process that receives mail may call out to verify addresses */

/* dlfunc has no place for data, so the state of this file is global. */
static struct slot {
    struct held_slot held;   /* see is_entry_in_use() and descriptor_of() */
    char remote[TEXT_BYTES]; /* "ADDRESS PORT" of the receiver */
} slots[SLOTS_MAX];

/* The array begins zeroed, and this relies on a kept descriptor never being 0. */
enum { ENTRY_FREE = 0 };

static bool is_entry_in_use(const struct slot *slot) {
    return slot->held.keep != ENTRY_FREE;
}

/* Return the descriptor of an entry in use. It is negative if slotshare_leave() has failed. The
 * slot then stays with held.handle, no other process can inherit it, and each system call on the
 * descriptor fails without an effect. */
static int descriptor_of(const struct slot *slot) {
    return slot->held.keep;
}

/* Store the outcome of an acquisition. A failed one has left `held` zeroed, which is ENTRY_FREE. */
static void fill_entry(struct slot *slot, const struct call *acquisition) {
    slot->held = acquisition->held;
}

static void free_entry(struct slot *slot) {
    slot->held.keep = ENTRY_FREE;
}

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

struct slotshare_connection names_for_limits(const struct settings *settings,
                                             const struct slotshare_connection *connection) {
    struct attempt_call names = {.call.connection = *connection, .alias = settings->alias};
    if (settings->alias != NULL && settings->alias[0] != '\0') {
        (void)call_segment_and_log_errors(settings, &names.call, call_resolve_alias);
    }
    return names.call.connection;
}

/* Release the slot in the segment, and close its descriptor. call_release() takes the descriptor
 * over, and leaves -1 in its place. So close() has an effect only if that function has not run. */
static void release_in_segment(const struct settings *settings, struct call *release) {
    (void)call_segment_and_log_errors(settings, release, call_release);
    (void)close(release->held.keep);
}

static void enter_acquired(struct slot *slot, const char *host, unsigned recipients,
                           const char *ends) {
    box_put_descriptor(descriptor_of(slot));
    (void)snprintf(slot->remote, sizeof slot->remote, "%s", find_remote_endpoint(ends));
    attempt_enter_acquired(slot, host, recipients);
}

/* Without a copy in the box, the unconnected slot ends with this process. */
static void enter_spare(void) {
    box_empty();
}

static void release_slot(const struct settings *settings, struct slot *slot) {
    struct call release = {.held = slot->held};
    box_empty();
    release_in_segment(settings, &release);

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

/* Acquire a slot into take->call.held, and count the message with it unless it is counted, or can
 * be counted at the greeting. attempt_plan_count() records which of these applies.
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
     *     counts_later  at the greeting               acquire only the connection
     *     neither       now, if a limit counts it     acquire both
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
    (void)fcntl(descriptor_of(slot), F_SETFD, 0);
    return SLOTSHARE_OK;
}

int slot_acquire(const struct settings *settings, const struct slotshare_connection *connection,
                 unsigned recipients, const char *ends) {
    const char *host = connection->host != NULL ? connection->host : "";
    struct slot *slot = attempt_unconnected_slot();

    slot_forget_reported_reply();
    if (can_reuse_slot(slot, host, ends)) {
        enter_spare();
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

    enter_acquired(slot, host, recipients, ends);
    return SLOTSHARE_OK;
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
        enter_spare();
    } else {
        slots_release_closed(settings, connection, /* closed = */ NULL);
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
