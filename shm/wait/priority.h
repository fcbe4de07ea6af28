/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Let the bindings that `first` lists get the next free slot of a counter. A refused caller of such
 * a binding notes that in counter.first. Other callers then leave free slots alone, until it is
 * served. If others wait, too, they get every fourth slot.
 *
 * A note counts for PRIORITY_MS, and a caller that waits renews it. So a caller that is stopped or
 * killed keeps slots free for no longer than that. While no such caller wants a slot, the word is
 * 0, and takes stay on their fast path.
 *
 * All this affects only the order of callers, not how many slots they take. So accesses are
 * relaxed.
 */
#include "shm/segment/segment.h"

enum { PRIORITY_MS = 160 }; /* longer than REAP_EVERY_MS, after which each waiter tries again */

/** The callers that can take the next free slot. */
enum priority_turn { PRIORITY_ANYBODY, PRIORITY_LISTED, PRIORITY_OTHERS };

static inline uint32_t priority_word(const struct counter *counter) {
    return atomic_load_explicit(&counter->first, memory_order_relaxed);
}

/** Return whether `first` lists this binding for the counter. */
bool priority_lists_binding(const struct segment *segment, uint32_t index, const char *binding);

enum priority_turn priority_turn(const struct counter *counter);

/** Return whether a caller must leave a free slot to others. */
static inline bool priority_must_yield(enum priority_turn turn, bool listed) {
    return turn != PRIORITY_ANYBODY && listed != (turn == PRIORITY_LISTED);
}

/** Note that a caller was refused. */
void priority_note_refused(struct counter *counter, bool listed);

/** Take back the note of a caller that now waits for another limit. more: as in
 * priority_note_served() */
void priority_withdraw(struct counter *counter, bool listed, bool more);

/** Note that a caller has its slot. more: further listed callers wait */
void priority_note_served(struct counter *counter, bool listed, bool more);

/** Return whether a listed caller was refused within the last second, and has no slot yet. */
bool priority_is_wanted(const struct counter *counter);

/** Listed bindings take turns among themselves. Return the one that had the last turn, and set it.
 */
uint32_t priority_last_binding(const struct counter *counter);
void priority_set_last_binding(struct counter *counter, uint32_t binding);
