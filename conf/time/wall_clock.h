/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The time of day and the date that limits go by. A wall clock can jump or be wrong, and must not
 * open or close a limit then. So limits do not use time(). They use clock_boot(), which never
 * jumps, plus `clock_offset`: the seconds from the boot of this host to 1970 on its wall clock.
 * Only this changes `clock_offset`:
 *
 * - In a cluster, more than half of all members must have the same time. Each bridge does this for
 *   itself, in daemon->changes.clock_offset. The coordinator sets in conf_changes what follows from
 *   it, so that all members have the same limits. Each member sets the minute for `hours`, so that
 *   a limit also closes without a coordinator.
 * - On a single host, a clock that has jumped counts after a day: reload.c, in header.clock_offset.
 *
 * So a limit that depends on the time needs wall_time(ahead, clock_boot()), and a time at which it
 * changes is wall_to_boot_time(ahead, seconds) on clock_boot(). Pure, except wall_clock_offset().
 * Thread-safe.
 */
#include <stdbool.h>
#include <stdint.h>

enum {
    WALL_SAME_S = 300, /**< clocks that differ by less have the same time */
    WALL_DAY_S = 86400
};

/** Return by how many seconds the wall clock of this host is ahead now. It is never 0, which means
 * "unknown" everywhere. boot_ms: clock_boot() */
int64_t wall_clock_offset(uint64_t boot_ms);

/** Return the time in seconds since 1970, UTC. */
static inline int64_t wall_time(int64_t clock_offset, uint64_t boot_ms) {
    return clock_offset + (int64_t)(boot_ms / 1000);
}

/** Return the time of clock_boot() for a time in seconds since 1970; 0: before the boot. */
static inline uint64_t wall_to_boot_time(int64_t clock_offset, int64_t seconds) {
    return seconds > clock_offset ? 1000 * (uint64_t)(seconds - clock_offset) : 0;
}

static inline bool wall_is_same(int64_t clock_offset, int64_t other) {
    return clock_offset - other < WALL_SAME_S && other - clock_offset < WALL_SAME_S;
}

/**
 * Find the time that most members have.
 * @param clock_offset  by how many seconds the clock of each is ahead of clock_boot() of this host;
 *                      0:
 *               unknown
 * @param count  number of members, also of those whose clocks are unknown
 * @return one that more than half of all members agree with; 0: there is none
 */
int64_t wall_majority_offset(const int64_t *clock_offset, uint32_t count);
