/* SPDX-License-Identifier: MIT */
#pragma once
/** Read the system's clocks in milliseconds. */

#include <stdint.h>
#include <time.h>

/** Return the time of a clock in milliseconds. */
static inline int64_t clock_read_ms(clockid_t clock) {
    struct timespec reading = {0};
    (void)clock_gettime(clock, &reading);
    return (int64_t)reading.tv_sec * 1000 + reading.tv_nsec / 1000000;
}

/** Return the time of CLOCK_MONOTONIC in milliseconds. */
static inline int64_t clock_ms(void) {
    return clock_read_ms(CLOCK_MONOTONIC);
}
