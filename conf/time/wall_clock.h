/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The time of day for `hours` and `warm_up`. A wall clock can jump or be wrong, and that must not
 * open or close a limit. So limits do not call time(). They use the monotonic clock_boot() plus a
 * *clock offset*, the wall-clock time of the boot in seconds since 1970, which changes only in
 * these ways:
 *
 * - In a cluster, when a majority of the members agree on the time. Each bridge finds that for
 *   itself, in daemon->changes.clock_offset. The coordinator publishes the resulting day and minute
 *   in conf_changes, so that all members have the same limits. Each member also sets the minute for
 *   `hours` itself, so that a limit closes even without a coordinator.
 * - On a single host, when a jump of the clock has lasted for a day (host_clock.c,
 *   header.clock_offset).
 *
 * wall_time() converts from clock_boot() to the time of day, and wall_to_boot_time() converts back.
 * All functions except wall_clock_offset() are pure, and all are thread-safe.
 */
#include <stdbool.h>
#include <stdint.h>

enum {
    WALL_SAME_S = 300, /**< clocks that differ by less have the same time */
    WALL_DAY_S = 86400
};

/** Return the current offset of this host's wall clock from clock_boot(), in seconds. It is never
 * 0, which means "unknown" everywhere. boot_ms: clock_boot() */
int64_t wall_clock_offset(uint64_t boot_ms);

/** Return the time in seconds since 1970, UTC. */
static inline int64_t wall_time(int64_t clock_offset, uint64_t boot_ms) {
    return clock_offset + (int64_t)(boot_ms / 1000);
}

/** Return the time of clock_boot() for a time in seconds since 1970; 0: before the boot. */
static inline uint64_t wall_to_boot_time(int64_t clock_offset, int64_t seconds) {
    return seconds > clock_offset ? 1000 * (uint64_t)(seconds - clock_offset) : 0;
}

static inline bool wall_clocks_agree(int64_t clock_offset, int64_t other) {
    return clock_offset - other < WALL_SAME_S && other - clock_offset < WALL_SAME_S;
}

/**
 * Find the clock offset on which a majority of the members agree.
 * @param clock_offset of each member's wall clock from this host's clock_boot(), in seconds; 0:
 * unknown
 * @param count number of members, including those with unknown clocks
 * @return 0: there is no majority
 */
int64_t wall_clock_offset_of_majority(const int64_t *clock_offset, uint32_t count);
