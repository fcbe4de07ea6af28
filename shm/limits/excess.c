/* SPDX-License-Identifier: MIT */
/*
 * Compute how many slots of a counter are in excess, and by when they must be released.
 *
 * A limit or a share can fall below the number of open connections. The slots above it are then
 * in excess (excess.h says which). In a cluster, another host may be waiting for them, so they
 * must be released within the drain time (header.drain). counter.excess_since records when the
 * excess began, in units of OVER_UNIT_MS, and is 0 while there is none.
 */
#include "shm/limits/excess.h"

#include "shm/table/counter.h"

enum { OVER_UNIT_MS = 100 }; /* of counter.excess_since, so that its 32 bits last for 13 years */

/* Return the present time as a value of counter.excess_since, where 0 means that there is no
 * excess. */
static uint32_t excess_start_time_now(void) {
    const uint32_t now = (uint32_t)(clock_boot() / OVER_UNIT_MS);
    return now != 0 ? now : 1;
}

void excess_on_count_raised(struct counter *counter, uint32_t old_count, uint32_t new_count) {
    uint32_t share =
        counter_enforced_share(counter, atomic_load_explicit(&counter->cap, memory_order_acquire));
    if (old_count <= share && new_count > share) {
        atomic_store_explicit(&counter->excess_since, excess_start_time_now(),
                              memory_order_relaxed);
    }
}

void excess_on_cap_lowered(const struct segment *segment, struct counter *counter,
                           uint32_t old_share, uint64_t new_cap) {
    const uint32_t count = (uint32_t)counter_in_use(segment, counter);
    /* A rate limit is never in excess, because its events cannot be ended. */
    const bool is_in_excess =
        count > counter_enforced_share(counter, new_cap) && !counter_is_rate(segment, counter);

    /* Start or clear the timer, unless it is running for an excess that began before this change.
     * relaxed: independent of other data. With an old value, a reader computes an earlier
     * deadline. */
    if (!is_in_excess || count <= old_share ||
        atomic_load_explicit(&counter->excess_since, memory_order_relaxed) == 0) {
        atomic_store_explicit(&counter->excess_since, is_in_excess ? excess_start_time_now() : 0,
                              memory_order_relaxed);
    }
}

uint32_t excess_count_above_cap(uint64_t cap, uint32_t ceiling, uint32_t usable_share,
                                uint32_t count) {
    const uint32_t enforced_share = cap & CAP_OBSERVE ? (uint32_t)CAP_UNLIMITED : usable_share;
    const uint32_t allowed = cap_min(ceiling, enforced_share);
    if ((cap & CAP_UNSET) != 0 || count <= allowed) {
        return 0;
    }
    return count - allowed;
}

/* Return how many of `count` are above what this host can hold now. */
static uint32_t count_above_current_cap(const struct segment *segment,
                                        const struct counter *counter, uint32_t count) {
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_acquire);
    const uint32_t ceiling = counter_apply_ceiling(counter, cap, CAP_UNLIMITED);
    if (count <= cap_min(ceiling, cap_unlent_reserve(cap))) {
        return 0; /* this many are allowed with or without a session */
    }

    return excess_count_above_cap(cap, ceiling,
                                  segment_in_session(segment)
                                      ? cap_share(cap)
                                      : segment_share_without_session(segment, cap, clock_boot()),
                                  count);
}

uint32_t excess_connection_count(const struct segment *segment, const struct counter *counter) {
    if (counter_is_rate(segment, counter)) {
        return 0;
    }
    return count_above_current_cap(segment, counter, (uint32_t)counter_in_use(segment, counter));
}

uint32_t excess_slot_count(const struct segment *segment, const struct counter *counter) {
    uint32_t count = counter_word_count(atomic_load_explicit(&counter->word, memory_order_acquire));
    return count == COUNT_EVICTED ? 0 : count_above_current_cap(segment, counter, count);
}

uint64_t excess_release_deadline(const struct segment *segment, const struct counter *counter) {
    const struct header *header = segment->header;
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_acquire);
    if (!segment_is_clustered(segment) || (cap & CAP_NODE)) {
        return UINT64_MAX;
    }

    uint64_t drain_ms = atomic_load_explicit(&header->drain, memory_order_relaxed);
    uint64_t over_since = atomic_load_explicit(&counter->excess_since, memory_order_relaxed);
    uint64_t session_end_ms = atomic_load_explicit(&header->session_end, memory_order_acquire);
    const bool in_session = segment_in_session(segment);

    /* If the slots are above the share, the time runs since that began. */
    if (over_since != 0 &&
        (in_session || (uint32_t)counter_in_use(segment, counter) >
                           counter_apply_ceiling(counter, cap, cap_share(cap)))) {
        return over_since * OVER_UNIT_MS + drain_ms;
    }

    /* Otherwise they are only above the reserve, and the time runs since the session ended. */
    return (in_session ? clock_boot() : session_end_ms) + drain_ms;
}
