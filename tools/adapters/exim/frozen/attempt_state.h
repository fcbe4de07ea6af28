/* SPDX-License-Identifier: MIT */
#pragma once
/** The state of a child's attempts to connect. attempt_state.c has the transitions. */
#include <stdbool.h>
#include <stdint.h>

struct slot;

enum { NO_KEY = 0 }; /**< as a message_key: no limits */

/** @return the slot that has had no connection yet; NULL: none */
struct slot *attempt_unconnected_slot(void);

/** Does Exim pipeline, so that the greeting's event precedes the connection? */
bool attempt_is_pipelining(void);

/** @return the recipients for which the last slot was acquired */
unsigned attempt_recipients(void);

/** @return the message_key of the limits that count the message at the greeting, or NO_KEY */
uint64_t attempt_due_key(void);

/** @return the message_key of the limits that have counted the message, or NO_KEY */
uint64_t attempt_counted_key(void);

/** Was the last slot for this host? */
bool attempt_is_for_host(const char *host);

/** The same, but false for a host without a name. */
bool attempt_is_second_connection(const char *host);

/** Is there a slot that has had no connection yet? */
bool attempt_is_acquired(void);

/** Must the greeting count the message? */
bool attempt_is_count_due(void);

/** The limits with this message_key have counted the message. */
void attempt_note_counted(uint64_t key);

/** A slot was acquired under the limits `key`. They count the message at the greeting, or have
 * counted it by now. */
void attempt_plan_count(uint64_t key, bool counts_later);

/** The greeting is not to count the message. */
void attempt_cancel_count(void);

/** Enter the state "acquired". A call-out gets neither the state nor the host, because a child
 * would inherit them. */
void attempt_enter_acquired(struct slot *slot, const char *host, unsigned recipients);

/** Forget the unconnected slot, and the count that was due with it. */
void attempt_drop_slot(void);

/** The unconnected slot now has a connection. Read its due key before this. */
void attempt_enter_greeted(void);

/** A slot was released, because this process does not have its connection. */
void attempt_note_close(void);

/** A greeting's event has found no new connection. Either it is smtp:ehlo, which follows
 * smtp:connect in an open session, or it precedes its connection, so Exim pipelines. */
void attempt_note_unconnected_greeting(void);
