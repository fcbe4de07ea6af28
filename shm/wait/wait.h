/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Sleep until a slot of a counter is released. The counter's `wait` word is a futex, {step:19,
 * round:8, bits:5}. The bits say what to wake: WAIT_SLEEPERS: threads that sleep on it;
 * WAIT_QUEUES: queues (queue.c); WAIT_BRIDGE: the bridge, because more is in use than the share.
 *
 * No wake-up is lost. A waiter sets its bit and then reads the count again. A release lowers the
 * count and then reads the bits. All of this is sequentially consistent, so at least one of them
 * sees the other. A wake-up wakes one waiter and clears the bits. A woken waiter sets its bit
 * again, because others can still sleep. When it leaves with a slot and there are more free slots,
 * it wakes the next one. If it is killed, its reaper wakes all.
 *
 * Every waiter gets its turn:
 *  - Waiters are served in rounds. A thread that was served in an earlier round has its turn in the
 *    current one, any other thread in the next. It keeps its turn however often it wakes up
 *    meanwhile to look for dead processes. A round ends when no sleeper has its turn in it. So each
 *    thread has one turn in each round, and a wait is never longer than two turns of all others.
 *  - While waiters have different bindings, these take turns instead (fairness.h). A round ends
 *    when each binding has had its turn.
 *  - Callers with priority come before all this (priority.h).
 *  - A release that wakes a waiter claims the free slot for it (`yield`). Other callers do not take
 *    that slot. The claim times out after CLAIM_MS, in case the waiter is stopped or killed.
 *  - A caller that only tries, without waiting, would then never find a free slot. So it can take a
 *    claimed one, once in each round (wait_may_bypass_waiters()).
 *  - Such a caller rarely tries at the moment when a slot is free. So it announces when it will try
 *    again (wait_announce_retry()). A waiter that is woken shortly before leaves the slot free
 *    until then, unless another release is expected earlier.
 *  - The thread of a queue loses most races against a waiter that is woken for the same slot. So
 *    when a request has waited for a whole round, the queue sets WAIT_NEXT. The next release then
 *    wakes no waiter, and claims the slot for the queue.
 */
#include "shm/segment/segment.h"

enum { WAIT_SLEEPERS = 1, WAIT_QUEUES = 2, WAIT_BRIDGE = 4, WAIT_NEXT = 16 };
/* The flags that ask for a wake-up. WAIT_NEXT only says who gets the slot. */
enum { WAIT_ALL = WAIT_SLEEPERS | WAIT_QUEUES | WAIT_BRIDGE };

/**
 * Request a wake-up at the next release. Read the counter after it, and then sleep.
 * @param flag WAIT_SLEEPERS: of this thread, by wait_sleep(); WAIT_QUEUES: of this process's queue;
 *             WAIT_BRIDGE: of the bridge; WAIT_NEXT: also claim the slot for this queue
 * @return the value for wait_sleep(), wait_slot_was_released_since() and wait_end_and_wake_next()
 */
uint32_t wait_register(struct counter *counter, uint32_t flag);

/** A thread's history at a counter, from which its place among the waiters follows. */
struct wait_pass {
    const struct counter *counter; /* the counter where it had its last turn, waiting or not */
    uint32_t round;                /* the round of waiters in which it had its last turn */
    const struct counter *refused; /* the counter where it was last refused */
    uint64_t tried;                /* when it was refused; 0: it has had a slot since */
    uint64_t pause;      /* the time between its last two tries, in quarters of a millisecond */
    struct owner *owner; /* its record while it waits; NULL: it takes no wait entry */
    /* The binding that it waits to send from, as fairness_add_waiter() takes it. */
    uint32_t binding;
};

/** The turn of a waiter. */
struct wait_turn {
    uint32_t bit;   /* the futex bit that it sleeps with; 0: it has not slept yet */
    uint32_t first; /* the futex value when it first slept */
    uint64_t since; /* when it first slept: CLOCK_MONOTONIC, in quarters of a millisecond */
};

/**
 * Sleep until woken, or for timeout_ms. Return at once if the value has changed.
 * @param value  from wait_register(); updated when a release has changed it
 * @param pass   of this thread
 * @param turn   zero at first; pass the same variable until the wait ends, to keep the turn
 * @return true: a release has woken the caller, and has claimed the slot for it
 */
bool wait_sleep(struct counter *counter, uint32_t *value, const struct wait_pass *pass,
                struct wait_turn *turn, uint64_t timeout_ms);

/** Record that a thread has got its slot after waiting. */
void wait_record_served(const struct counter *counter, struct wait_pass *pass);

/** Withdraw WAIT_NEXT, unless a slot was released since. since: from wait_register() */
void wait_cancel_claim_of_next_slot(struct counter *counter, uint32_t since);

/** Return the current round of this counter. */
uint32_t wait_current_round(const struct counter *counter);

/** Return whether a slot was released between two values of wait_register(). */
bool wait_slot_was_released_since(uint32_t before, uint32_t now);

/** Wake all waiters of this counter. */
void wait_wake_all_of_counter(const struct segment *segment, struct counter *counter);

/** Wake all waiters of all counters, because limits or shares may have risen. */
void wait_wake_all_of_segment(const struct segment *segment);

/** After a release, wake one waiter. Makes no system call if there is none. */
void wait_wake_slow(const struct segment *segment, struct counter *counter);
static inline void wait_wake_one(const struct segment *segment, struct counter *counter) {
    /* seq_cst: see above */
    if (atomic_load_explicit(&counter->wait, memory_order_seq_cst) & WAIT_ALL) {
        wait_wake_slow(segment, counter);
    }
}

/** Claim a released slot for the waiter that is woken, or for the next queue. */
void wait_claim_slot_for_waiter(struct counter *counter);

/**
 * End a wait, with or without a slot. If there is a free slot, wake the next waiter, because a
 * release after the caller woke up has found no sleeper. Otherwise remove the claim. If a release
 * has woken another waiter since `value`, leave all this to that waiter.
 */
void wait_end_and_wake_next(const struct segment *segment, struct counter *counter, uint32_t value,
                            bool has_free_slot);

/** Return the encoded end of the claim on the next free slot; 0: there is no claim. */
static inline uint32_t wait_slot_claim_expiry(const struct counter *counter) {
    /* relaxed: affects only the order of callers */
    return atomic_load_explicit(&counter->yield, memory_order_relaxed);
}

/** Return whether the next free slot is claimed. This also removes a claim that has expired. */
bool wait_free_slot_is_claimed(struct counter *counter);

/** Return whether a non-blocking caller may acquire a slot that is claimed for a waiter. If so,
 * this uses up its turn in this round. */
bool wait_may_bypass_waiters(const struct counter *counter, struct wait_pass *pass);

/** After a non-blocking caller was refused while others wait, announce when it will probably try
 * again. */
void wait_announce_retry(struct counter *counter, struct wait_pass *pass);

/** Wake, or sleep on, the futex that the threads of all queues on this host share. */
void queues_wake(struct header *header);
void queues_sleep(struct header *header, uint32_t value, uint64_t timeout_ms);

/** Wake the bridge, or wait to be woken. doorbell_sleep() returns true if it was woken. */
void doorbell_ring(struct header *header);
bool doorbell_sleep(struct header *header, int timeout_ms);
