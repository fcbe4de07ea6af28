/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Wait until all counters of a connection have a free slot, in a thread or in a queue.
 *
 * A waiter normally holds no slots, so it delays nobody. It sleeps at one counter that has refused
 * it, preferring an exhausted rate limit, and its priority and its place in line apply only there.
 * When that counter admits it but another one refuses, it passes the wake-up on and moves to the
 * other counter.
 *
 * Callers that need only one of those counters could starve it in this way. So after FUTILE_MOVES
 * such moves, or at once if it has priority, it *reserves* the slots that it has got while it
 * sleeps at the next counter, for KEEP_MS at first. It does so only where that helps
 * (hold_and_wait.h), and never while it waits for a rate limit. All waiters reserve in the same
 * order of counters, so they cannot deadlock. rate_claim.h protects messages with many recipients
 * in a similar way.
 */
#include "shm/api/slots/attempt.h"

/** Return the milliseconds until a time of clock_boot(), or 0 if it has passed. */
static inline uint64_t ms_until(uint64_t deadline) {
    uint64_t now = clock_boot();
    return now < deadline ? deadline - now : 0;
}

/**
 * Try to acquire. If dead processes held slots, reclaim those and try once more.
 * @param moved  with SLOTSHARE_FULL: set if another counter refused than the one where the caller
 *               waited. Then announce the wait there (wait.h), and try again before sleeping
 * @return as slotshare_counters_acquire()
 */
int waiter_try_acquire(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                       struct waiter *waiter, slotshare_slot *out, bool *moved);

/** Return how long a refused waiter may sleep. That is at most REAP_EVERY_MS, because waiters also
 * look for dead processes, and less if a rate limit admits it earlier, which causes no wake-up. */
uint64_t waiter_max_sleep_ms(const slotshare *handle, const struct thread *self,
                             const slotshare_counters *counters, const struct waiter *waiter);

/** Forget the moves and reservations of a waiter, so that it can serve another request. This
 * releases nothing. */
static inline void waiter_forget_reservations(struct waiter *waiter) {
    waiter->futile_moves = 0;
    waiter->has_moved_in_vain = false;
    waiter->reserved_until = 0;
    waiter->doublings = 0;
    waiter->kept_rate = 0;
    waiter->kept_slots = 0;
}

/** End the wait, and release what the waiter has reserved. */
void waiter_stop_waiting(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                         struct waiter *waiter);

/** Wait after a refused attempt, for at most timeout_ms or until fd is readable.
 * @return as slotshare_counters_acquire() */
int waiter_wait(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                struct waiter *waiter, slotshare_slot *out, int timeout_ms, int fd);

/** Return the hash under which a caller takes turns (fairness.h). That is its binding's, and where
 * the limits depend on senders, each sender has its own. */
uint32_t waiter_round_robin_hash(slotshare *handle, const char *identity);
