/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The table of counters: hash chains, with new entries at the head. Finding and inserting are
 * lock-free, and survive a kill at any instruction. One process at a time evicts entries
 * (capacity.h), and only that process changes a chain behind its head.
 *
 * A bucket's word is {version, first}. Every insertion and removal raises the version. So a search
 * that found nothing is valid if the version is unchanged at its end. An insertion succeeds only in
 * the chain that it has searched, because of its compare-and-swap. So a name is never in the table
 * twice.
 *
 * An entry with COUNT_EVICTED in its word is being removed, and searches ignore it. So no process
 * waits for the one that removes it. A new entry with its name can be in the same chain.
 *
 * An entry's generation is even while the entry is in the table, and odd before and after. A reader
 * compares the name between two reads of the generation (a sequence lock). An acquire checks it
 * between reading the word and replacing it. The hash has a secret key of the segment, so that
 * senders and recipients cannot choose domain names that share a chain.
 *
 * A long name continues in up to NAME_PARTS_MAX further entries.
 *
 * A new counter has the cap CAP_UNSET. caps_revalidate() replaces it (caps.h).
 */
#include "shm/segment/segment.h"

/**
 * Find a counter by name.
 * @param generation  compare it with the entry's at each later use
 * @return SLOTSHARE_OK; SLOTSHARE_FULL: not in the table; SLOTSHARE_EDAMAGED.
 */
int counter_find(const struct segment *segment, const char *name, size_t length, uint32_t *index,
                 uint32_t *generation);

/** Find a counter by name, and insert it if it is not there. me: the caller's owner record.
 * @return SLOTSHARE_OK, SLOTSHARE_ECOUNTERS, SLOTSHARE_EDAMAGED. */
int counter_insert(const struct segment *segment, uint32_t me, const char *name, size_t length,
                   bool is_rate, uint32_t *index, uint32_t *generation);

/** Copy a live counter's name. out: at least SLOTSHARE_COUNTER_MAX + 1 bytes.
 * @return its length; -1: not live, changed meanwhile, or damaged. */
int counter_name(const struct segment *segment, uint32_t index, char *out);

/** Find the limit in force of the counter in this entry. @return false: it has none */
bool counter_find_limit(const struct segment *segment, uint32_t index, struct ruleset_match *out);

/** Return {generation:32, index + 1:32}, which no later counter in this entry has. relaxed: the
 * caller has found the counter, or only compares this */
static inline uint64_t counter_unique_id(const struct segment *segment, uint32_t index) {
    const struct counter *counter = &segment->counters[index];
    return (uint64_t)atomic_load_explicit(&counter->generation, memory_order_relaxed) << 32 |
           (index + 1);
}

/** Return whether this entry is a counter, and not free, incomplete, evicted, or a part of a name.
 */
bool counter_is_live(const struct counter *counter);

/** Limit `share` by the counter's ceiling, if this cap has one. A ceiling enforces a lower limit
 * that the cluster has not agreed on, without changing the share that other nodes know. While it is
 * being changed it reads as 0, so every acquire under this cap fails. */
static inline uint32_t counter_apply_ceiling(const struct counter *counter, uint64_t cap,
                                             uint32_t share) {
    if (!(cap & CAP_HAS_CEILING)) {
        return share;
    }

    /* acquire: as for the cap, which was stored after it */
    uint64_t ceiling = atomic_load_explicit(&counter->ceiling, memory_order_acquire);
    uint32_t value =
        ((ceiling >> 32) & CAP_GEN_MASK) == cap_limits_generation(cap) ? (uint32_t)ceiling : 0;
    return value < share ? value : share;
}

/** Return the share that acquires must keep to while the session is valid. */
static inline uint32_t counter_enforced_share(const struct counter *counter, uint64_t cap) {
    return counter_apply_ceiling(counter, cap,
                                 cap & CAP_OBSERVE ? (uint32_t)CAP_UNLIMITED : cap_share(cap));
}

/** Return how many connections it counts in addition to its slots (recount.h). acquire: as for the
 * cap (slot.h, rule 7) */
static inline uint32_t counter_carried_over_connections(const struct counter *counter) {
    return carried_over_count(atomic_load_explicit(&counter->carried_over, memory_order_acquire));
}

/** Return the usage of a counter: its held slots plus its carried-over connections. For a rate
 * limit, that is the number of events in its window, and for an evicted counter 0. */
int counter_in_use(const struct segment *segment, const struct counter *counter);

/** Return whether the counter is a rate limit. Then its word has the number of events, not the
 * slots in use. relaxed: set before any process could find the counter */
static inline bool counter_is_rate(const struct segment *segment, const struct counter *counter) {
    const size_t index = (size_t)(counter - segment->counters);
    return (atomic_load_explicit(&segment->rated[index / 64], memory_order_relaxed) >> index % 64 &
            1) != 0;
}

/** Finish what a dead owner was inserting if it is in its chain. Otherwise free it. */
void counter_recover_interrupted_insert(const struct segment *segment, uint32_t victim);

/** Notify the bridge that this counter needs a larger share. */
void counter_request_larger_share(const struct segment *segment, uint32_t index);

/** Sets of counters in the segment are bitmaps, in words of so many bits. */
enum { COUNTER_BITMAP_BITS = 64 };
#define COUNTER_BITMAP_END UINT32_MAX

/** Add a counter to a set. seq_cst: ordered with the reason why it is in the set */
static inline void counter_bitmap_add(_Atomic uint64_t *set, uint32_t index) {
    atomic_fetch_or_explicit(&set[index / COUNTER_BITMAP_BITS],
                             UINT64_C(1) << (index % COUNTER_BITMAP_BITS), memory_order_seq_cst);
}

/** Return the first counter of a set from index `from` on, or COUNTER_BITMAP_END. */
uint32_t counter_bitmap_next(const struct segment *segment, const _Atomic uint64_t *set,
                             uint32_t from);

/** Remove an evicted entry from its chain. @return false: the chain is damaged. */
bool counter_unlink(const struct segment *segment, uint32_t index);
/** Free the entries that hold the rest of its name. */
void counter_free_name_entries(const struct segment *segment, uint32_t index);

/** Return the entry that continues a long name, or NULL if out of range. link: index + 1. */
static inline struct counter_part *counter_name_part(const struct segment *segment, uint32_t link) {
    struct counter *counter = link == NONE ? NULL : counter_at(segment, link - 1);
    return counter != NULL ? (struct counter_part *)(void *)((char *)counter + CACHE_LINE) : NULL;
}
