/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Round-robin among the bindings that wait for one counter. Bindings are served in the order of
 * their hashes, and the waiters of one binding first come, first served. So a customer with one
 * message waits for one turn of a campaign, however many workers that campaign has.
 *
 * While it sleeps, a waiter publishes a *wait entry* in its thread's record in the segment (struct
 * owner). A release scans these records, and clears the entry of the waiter that it chooses. This
 * scan happens only while waiters of different bindings are present. Otherwise waiters are woken in
 * their usual order (wait.h). While priority callers wait, the choice is either among them or among
 * the others (priority.h).
 *
 * All this affects only the order of callers, not how many slots they get, so accesses are relaxed
 * unless they say otherwise.
 */
#include "shm/segment/segment.h"
#include "shm/wait/priority.h"

enum { FAIRNESS_BINDINGS = 1 << 16 };           /* hashes of bindings are below this */
enum { FAIRNESS_PRIORITY = FAIRNESS_BINDINGS }; /* added to a hash: `first` lists the binding */

/** Return the hash of a binding. */
uint32_t fairness_hash_binding(const char *binding);

/** Return how many places after the last served binding this one comes. The last one itself is
 * farthest. */
static inline uint32_t fairness_distance(uint32_t last, uint32_t binding) {
    return (binding - last - 1) % FAIRNESS_BINDINGS;
}

/**
 * Publish a wait entry before sleeping. owner->waiting names the counter.
 * @param binding  its hash, with or without FAIRNESS_PRIORITY
 * @param round_bit  the futex bit of the round in which it has its turn
 * @return the bit to sleep with. While bindings are mixed, few other waiters have it.
 */
uint32_t fairness_add_waiter(struct counter *counter, struct owner *owner, uint32_t binding,
                             uint32_t round_bit);

/** Remove the wait entry after sleeping. @return true: a release has chosen this waiter */
bool fairness_remove_waiter(struct owner *owner);

/** Choose the next waiter, and clear its wait entry.
 * @param wrapped  set if all bindings have had their turns
 * @return the bit that it sleeps with; 0: bindings are not mixed, or no waiter has a wait entry */
uint32_t fairness_choose_waiter(const struct segment *segment, struct counter *counter,
                                enum priority_turn turn, bool *wrapped);

/** Count the sleeping waiters that have priority. */
uint32_t fairness_count_priority_waiters(const struct segment *segment, uint32_t index);

/** Set, clear or test the note that the wake-up at this step of the futex is meant for one chosen
 * waiter. Others with the same futex bit also wake up, and go back to sleep. Set the note only
 * directly after fairness_choose_waiter() has chosen a waiter: that clears the previous step, into
 * which the new one would otherwise be ORed. */
void fairness_mark_targeted_wakeup(struct counter *counter, uint32_t step);
void fairness_unmark_targeted_wakeup(struct counter *counter);
bool fairness_wakeup_is_targeted(const struct counter *counter, uint32_t step);
