/* SPDX-License-Identifier: MIT */
#pragma once
/** What wait.c and retry.c share: the layout of the futex word, and a fine clock. */
#include <time.h>

#include "base/time_units.h"
#include "shm/wait/wait.h"

/* counter.wait: {step:19, round:8, flags:5}. Each wake-up adds a step. */
enum {
    ROUND_UNIT = 32,
    ROUNDS = 256,
    STEP_UNIT = ROUND_UNIT * ROUNDS,
    QUEUE_FLAGS = WAIT_QUEUES | WAIT_NEXT,
    FLAGS_MASK = ROUND_UNIT - 1, /* the whole field, unlike WAIT_ALL, which lacks WAIT_NEXT */
    FUTEX_BITS = 32,             /* in the set of a ..._BITSET operation */
};

/* Short times are in quarters of a millisecond. */
enum {
    QUARTERS_PER_MS = 4,
    QUARTERS_PER_S = 1000 * QUARTERS_PER_MS,
};

/* Return CLOCK_MONOTONIC in quarters of a millisecond. */
static inline uint64_t now_in_quarter_ms(void) {
    struct timespec now;
    (void)clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * QUARTERS_PER_S +
           (uint64_t)now.tv_nsec * QUARTERS_PER_MS / NS_PER_MS;
}

static inline struct timespec to_timespec(uint64_t quarters) {
    return (struct timespec){.tv_sec = (time_t)(quarters / QUARTERS_PER_S),
                             .tv_nsec =
                                 (long)(quarters % QUARTERS_PER_S) * NS_PER_MS / QUARTERS_PER_MS};
}

/** Pause, and so leave the slot free, if a caller that does not wait will try again before the next
 * release is expected. The time between releases is estimated from their number since the waiter
 * arrived.
 * @param value  counter.wait after the waiter was woken */
void wait_leave_slot_for_retry(struct counter *counter, const struct wait_turn *turn,
                               uint32_t value);
