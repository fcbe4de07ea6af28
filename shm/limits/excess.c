/* SPDX-License-Identifier: MIT */
#include "shm/limits/excess.h"

#include "shm/table/counter.h"

enum { OVER_MS = 100 }; /* unit of counter.over, so that 32 bits last for 13 years */

static uint32_t excess_start_time_now(void) {
    uint32_t now = (uint32_t)(clock_boot() / OVER_MS);
    return now ? now : 1;
}

void excess_on_count_raised(struct counter *counter, uint32_t before, uint32_t after) {
    uint32_t most =
        counter_enforced_share(counter, atomic_load_explicit(&counter->cap, memory_order_acquire));
    if (before <= most && after > most) {
        atomic_store_explicit(&counter->over, excess_start_time_now(), memory_order_relaxed);
    }
}

void excess_on_cap_lowered(const struct segment *segment, struct counter *counter, uint32_t before,
                           uint64_t after) {
    const uint32_t count = (uint32_t)counter_in_use(segment, counter);
    /* Events cannot end. */
    const bool above =
        count > counter_enforced_share(counter, after) && !counter_is_rate(segment, counter);
    /* relaxed: independent of other data. With an old value, a reader computes an earlier
     * deadline. */
    if (!above || count <= before ||
        atomic_load_explicit(&counter->over, memory_order_relaxed) == 0) {
        atomic_store_explicit(&counter->over, above ? excess_start_time_now() : 0,
                              memory_order_relaxed);
    }
}

uint32_t excess_count_above_cap(uint64_t cap, uint32_t ceiling, uint32_t part, uint32_t count) {
    const uint32_t most = cap_min(ceiling, cap & CAP_OBSERVE ? (uint32_t)CAP_UNLIMITED : part);
    return !(cap & CAP_UNSET) && count > most ? count - most : 0;
}

/* Return how many of `count` are above what this host can hold now. */
static uint32_t count_above_current_cap(const struct segment *segment,
                                        const struct counter *counter, uint32_t count) {
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_acquire);
    const uint32_t ceiling = counter_apply_ceiling(counter, cap, CAP_UNLIMITED);
    if (count <= cap_min(ceiling, cap_unlent_reserve(cap))) {
        return 0; /* at any time */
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
    uint64_t drain = atomic_load_explicit(&header->drain, memory_order_relaxed);
    uint64_t over = atomic_load_explicit(&counter->over, memory_order_relaxed);
    uint64_t end = atomic_load_explicit(&header->session_end, memory_order_acquire);
    const bool session = segment_in_session(segment);
    if (over != 0 && (session || (uint32_t)counter_in_use(segment, counter) >
                                     counter_apply_ceiling(counter, cap, cap_share(cap)))) {
        return over * OVER_MS + drain;
    }
    /* above the reserve, since the session ended */
    return (session ? clock_boot() : end) + drain;
}
