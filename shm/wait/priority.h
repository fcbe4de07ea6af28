/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Priority for the bindings that the option `first` lists, so that transactional mail overtakes a
 * campaign. A refused priority caller leaves a note in counter.priority_state, and other callers
 * then leave free slots alone until it is served. To prevent starvation, waiting ordinary callers
 * still get every fourth slot.
 *
 * The note is a lease of PRIORITY_MS, which a waiting caller renews. So a stopped or killed caller
 * keeps slots idle for no longer than that. While no priority caller waits, the word is 0, and
 * acquires stay on their fast path.
 *
 * All this affects only the order of callers, not how many slots they get, so accesses are relaxed.
 */
#include "shm/segment/segment.h"

enum { PRIORITY_MS = 160 }; /* longer than REAP_EVERY_MS, after which each waiter tries again */

/** The callers that can take the next free slot. */
enum priority_turn { PRIORITY_ANYBODY, PRIORITY_LISTED, PRIORITY_OTHERS };

static inline uint32_t priority_load_state(const struct counter *counter) {
    return atomic_load_explicit(&counter->priority_state, memory_order_relaxed);
}

/** Return whether `first` lists this binding for the counter. */
bool priority_lists_binding(const struct segment *segment, uint32_t index, const char *binding);

enum priority_turn priority_whose_turn(const struct counter *counter);

/** Return whether a caller must leave a free slot to others. */
static inline bool priority_must_yield(enum priority_turn turn, bool listed) {
    return turn != PRIORITY_ANYBODY && listed != (turn == PRIORITY_LISTED);
}

/** Note that a caller was refused. */
void priority_note_refused(struct counter *counter, bool listed);

/** Take back the note of a caller that now waits for another limit. more_are_waiting: as in
 * priority_note_served() */
void priority_withdraw_waiter(struct counter *counter, bool listed, bool more_are_waiting);

/** Note that a caller has its slot. more_are_waiting: further priority callers wait */
void priority_note_served(struct counter *counter, bool listed, bool more_are_waiting);

/** Return whether a priority caller was refused within the last second, and has no slot yet. */
bool priority_caller_is_waiting(const struct counter *counter);

/** Get or set the priority binding that was served last, for the round-robin among such
 * bindings. */
uint32_t priority_last_served_binding(const struct counter *counter);
void priority_set_last_served_binding(struct counter *counter, uint32_t binding);
