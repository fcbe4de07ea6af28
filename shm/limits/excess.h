/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Decide which connections must end when a host holds more slots than its share. Slots are not
 * marked. Instead, every worker derives the same answer from the segment, even without a bridge: if
 * a counter is n slots above the share, the n oldest slots are in *excess*, and the index of the
 * slot record breaks ties. When one of them is released, n falls by one and the others remain the
 * same.
 */
#include "shm/segment/segment.h"

/** The place of a slot in the order of age. */
struct slot_age {
    uint64_t since; /* when it was acquired, by clock_tick() */
    uint32_t slot;  /* the index of its record */
};

/** A thread's cached result for the counter that it checked last. */
struct excess_known {
    uint32_t counter;     /* the counter (index + 1) */
    uint32_t count;       /* slots in excess */
    uint64_t word, cap;   /* the counter's `word` and `cap` when `count` was computed */
    struct slot_age last; /* the youngest of the slots in excess */
};

/** Call this after replacing a cap. If the usage has just come to exceed the share, it starts the
 * drain timer.
 * @param old_share  the share that was enforced until now */
void excess_on_cap_lowered(const struct segment *segment, struct counter *counter,
                           uint32_t old_share, uint64_t new_cap);

/** As excess_on_cap_lowered(), after carried-over connections have raised the usage (recount.h).
 * Any process can call it. */
void excess_on_count_raised(struct counter *counter, uint32_t old_count, uint32_t new_count);

/** Return how many of `count` are above what the host can hold under this cap.
 * @param ceiling       from counter_apply_ceiling()
 * @param usable_share  the share of the cap; without a session, segment_share_without_session() */
uint32_t excess_count_above_cap(uint64_t cap, uint32_t ceiling, uint32_t usable_share,
                                uint32_t count);

/** Return how many slots of this counter are in use above what the host can hold now. */
uint32_t excess_connection_count(const struct segment *segment, const struct counter *counter);

/** Return how many slots are in excess once the carried-over connections, which end first, are
 * gone. */
uint32_t excess_slot_count(const struct segment *segment, const struct counter *counter);

/** Return the time (CLOCK_BOOTTIME, ms) by which the first of the slots in excess must be released;
 * UINT64_MAX: no other host waits for it. */
uint64_t excess_release_deadline(const struct segment *segment, const struct counter *counter);
