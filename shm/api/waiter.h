/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Wait for a slot of each counter of a connection, in a thread or in a queue.
 *
 * A caller that cannot connect holds nothing and delays nobody. It sleeps at one counter that
 * refuses it, an exhausted rate limit before any other, and stays there until that admits it. Its
 * priority and its place in line apply only there. If another counter refuses it then, it passes
 * the wake-up on and moves to that one.
 *
 * Callers that need only one of its counters could starve it in this way. So
 * after IN_VAIN moves, or at once if it has priority, it *reserves* what it has got while it sleeps
 * at the next counter, for KEEP_MS at first. It does so only against such callers (holders.h), and
 * keeps no slot while it waits for a rate limit. All waiters keep slots in the same order, so there
 * is no deadlock. rate_claim.h does the same for large messages.
 */
#include "shm/api/attempt.h"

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
int waiter_try(slotshare *handle, struct thread *self, const slotshare_counters *counters,
               struct waiter *waiter, slotshare_slot *out, bool *moved);

/** Return how long a refused waiter may sleep. That is at most REAP_EVERY_MS, because waiters also
 * look for dead processes, and less if a rate limit admits it earlier, which causes no wake-up. */
uint64_t waiter_pause(const slotshare *handle, const struct thread *self,
                      const slotshare_counters *counters, const struct waiter *waiter);

/** End the wait, and release what the waiter has reserved. */
void waiter_leave(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                  struct waiter *waiter);

/** Wait after a refused attempt, for at most timeout_ms or until fd is readable.
 * @return as slotshare_counters_acquire() */
int waiter_wait(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                struct waiter *waiter, slotshare_slot *out, int timeout_ms, int fd);
