/* SPDX-License-Identifier: MIT */
/*
 * Follow the slot and the message of one *child*, the process that Exim forks for a batch, over its
 * attempts at several addresses.
 *
 * The child acquires a slot before it connects. If it can, it counts its message only at the
 * greeting: see tools/adapters/lib/service/booking.h. Only the functions in these tables write the
 * state.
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
 * attempt_note_unconnected_greeting() sets is_pipelining, which is never cleared.
 */
#include "tools/adapters/exim/frozen/attempt_state.h"

#include <stdio.h>
#include <string.h>

#include "tools/adapters/exim/frozen/exim.h"

/* dlfunc has no place for data, so this is global. */
static struct {
    struct slot *unconnected; /* the slot that has had no connection yet; NULL: none */
    char host[HOST_BYTES];    /* of the last slot */
    bool is_pipelining;       /* Exim pipelines, so the greeting's event precedes the connection */
    bool is_open;             /* a connection has been greeted, and is not closed */
    unsigned recipients;
    uint64_t due_key;     /* message_key of the limits that count the message at the greeting */
    uint64_t counted_key; /* message_key of the limits that have counted it */
} attempt;

struct slot *attempt_unconnected_slot(void) {
    return attempt.unconnected;
}

bool attempt_is_pipelining(void) {
    return attempt.is_pipelining;
}

unsigned attempt_recipients(void) {
    return attempt.recipients;
}

uint64_t attempt_due_key(void) {
    return attempt.due_key;
}

uint64_t attempt_counted_key(void) {
    return attempt.counted_key;
}

bool attempt_is_for_host(const char *host) {
    return strcmp(attempt.host, host) == 0;
}

bool attempt_is_second_connection(const char *host) {
    return host != NULL && host[0] != '\0' && attempt_is_for_host(host);
}

bool attempt_is_acquired(void) {
    return attempt.unconnected != NULL;
}

bool attempt_is_count_due(void) {
    return attempt.due_key != NO_KEY;
}

void attempt_note_counted(uint64_t key) {
    attempt.counted_key = key;
}

void attempt_plan_count(uint64_t key, bool counts_later) {
    attempt.due_key = counts_later ? key : NO_KEY;
    if (!counts_later && key != NO_KEY) {
        attempt_note_counted(key);
    }
}

void attempt_cancel_count(void) {
    attempt.due_key = NO_KEY;
}

void attempt_enter_acquired(struct slot *slot, const char *host, unsigned recipients) {
    (void)snprintf(attempt.host, sizeof attempt.host, "%s", is_transport_process() ? host : "");
    attempt.unconnected = is_transport_process() ? slot : NULL;
    attempt.recipients = recipients;
}

void attempt_drop_slot(void) {
    attempt.unconnected = NULL;
    attempt_cancel_count();
}

void attempt_enter_greeted(void) {
    attempt_drop_slot();
    attempt.is_open = true;
}

void attempt_note_close(void) {
    attempt.is_open = false;
}

void attempt_note_unconnected_greeting(void) {
    if (!attempt.is_pipelining) {
        attempt.is_pipelining = is_transport_process() && !attempt.is_open;
    }
}
