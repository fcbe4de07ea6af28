/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Choose the next waiter if those of a counter have different bindings. The bindings take turns, in
 * the order of their hashes. Within a binding, the waiter that came first is next. So a customer
 * with one message waits for one turn of a campaign, however many workers that has.
 *
 * A waiter writes a *wait entry* into its owner record while it sleeps. A release looks at all
 * owners, and takes the wait entry of the one that it chooses. That look is made only while
 * bindings are mixed. Otherwise the rounds of wait.h decide. While priority callers wait, only
 * those or only the others are chosen (priority.h).
 *
 * All this affects only the order of callers, not how many slots they take. So accesses are relaxed
 * unless they say otherwise.
 */
#include "shm/segment/segment.h"
#include "shm/wait/priority.h"

enum { FAIRNESS_BINDINGS = 1 << 16 };           /* hashes of bindings are below this */
enum { FAIRNESS_PRIORITY = FAIRNESS_BINDINGS }; /* added to a hash: `first` lists the binding */

/** Return the hash of a binding. */
uint32_t fairness_hash_binding(const char *binding);

/** Return how far the turn of a binding is after that of the last one. That itself is farthest. */
static inline uint32_t fairness_distance(uint32_t last, uint32_t binding) {
    return (binding - last - 1) % FAIRNESS_BINDINGS;
}

/** Take a wait entry, before a sleep. owner->waiting names the counter.
 * @param binding  its hash, with or without FAIRNESS_PRIORITY
 * @param bit  of the futex, for its round
 * @return the bit to sleep with. While bindings are mixed, few other waiters have it. */
uint32_t fairness_enter(struct counter *counter, struct owner *owner, uint32_t binding,
                        uint32_t bit);

/** Leave the wait entry, after the sleep. @return true: a release has chosen this waiter */
bool fairness_leave(struct owner *owner);

/** Choose a waiter, and take its wait entry.
 * @param wrapped  set if all bindings have had their turns
 * @return the bit that it sleeps with; 0: bindings are not mixed, or no waiter has a wait entry */
uint32_t fairness_choose_waiter(const struct segment *segment, struct counter *counter,
                                enum priority_turn turn, bool *wrapped);

/** Count the wait entries of priority callers. */
uint32_t fairness_count_priority(const struct segment *segment, uint32_t index);

/** Note that the wake-up at this step of the futex is for a chosen waiter, take that back, or ask.
 * Other waiters with the same bit wake up, too, and sleep again. */
void fairness_mark_wakeup(struct counter *counter, uint32_t step);
void fairness_unmark_wakeup(struct counter *counter);
bool fairness_wakeup_is_marked(const struct counter *counter, uint32_t step);
