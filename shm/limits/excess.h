/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Connections that must end because more is in use than the share. They are not marked. Every
 * worker computes from the segment which ones they are, so all agree, even without a bridge. If a
 * counter has n slots more than its host can hold, these are the n slots that have been held
 * longest. Of two from the same tick of the clock, it is the one with the lower record. When one of
 * them is released, n decreases by one, and the others stay the same.
 */
#include "shm/segment/segment.h"

struct slot_age {
    uint64_t since;
    uint32_t slot;
};

/** What a thread knows of the counter that it has checked last. */
struct excess_known {
    uint32_t counter;   /* (index + 1) */
    uint32_t count;     /* slots in excess */
    uint64_t word, cap; /* of the counter then */
    struct slot_age last;
};

/** A cap was replaced. If more is in use than the new share, store the time, unless that was so
 * before. before: the share that was enforced */
void excess_lowered(const struct segment *segment, struct counter *counter, uint32_t before,
                    uint64_t after);

/** The same when a counter counts more connections (recount.h). Any process can call it. */
void excess_grown(struct counter *counter, uint32_t before, uint32_t after);

/** Return how many of `count` are above what the host can hold under this cap. ceiling: from
 * counter_apply_ceiling(); part: from segment_sessionless_share() */
uint32_t excess_under(uint64_t cap, uint32_t ceiling, uint32_t part, uint32_t count);

/** Return how many slots of this counter are in use above what the host can hold now. */
uint32_t excess_count(const struct segment *segment, const struct counter *counter);

/** Carried-over connections end first. Return how many slots are in excess after them. */
uint32_t excess_slots(const struct segment *segment, const struct counter *counter);

/** Return the time (CLOCK_BOOTTIME, ms) by which the first of the slots in excess must be released;
 * UINT64_MAX: no other host waits for it. */
uint64_t excess_deadline(const struct segment *segment, const struct counter *counter);
