/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Keep the segment's tables from filling up: evict idle counters, and grow in place.
 *
 * The tables of owners and slots are as large as their highest use. But recipients choose the
 * domains, so there can be millions of counters. Two mechanisms keep the table from filling up
 * (capacity.c also trims it while there is room):
 *
 * - Evicting. A counter is evicted if it has no slots in use, the bridge does not use it, and no
 *   slot of it was acquired since the last visit (the clock algorithm: Corbato, "A paging
 *   experiment with the Multics system", 1968). One process at a time does that (a try-lock,
 *   liveness.h).
 * - Growing in place. Every process maps the file with the largest size of the table. The unused
 *   part is a hole that needs no memory. To grow, allocate disk space for the next part of the
 *   hole, then raise one number. So processes map nothing again, no entry moves, and a kill in
 *   between changes nothing.
 */
#include "shm/api/handle.h"

/**
 * Advance the clock hand by up to `visits` entries, and evict the idle ones. This does
 * nothing while another process is at it.
 * @param me  the caller's owner record
 * @return the number of counters that it has evicted.
 */
uint32_t capacity_evict_idle_counters(slotshare *handle, uint32_t me, uint32_t visits);

/** How far capacity_trim_counters() has come in its pass over the table. All 0 at first. */
struct trimming {
    uint32_t next;       /**< the index of the next entry to visit */
    uint32_t disposable; /**< the idle counters that this pass has found and not evicted */
    bool evicts;         /**< the last pass has left too many disposable counters */
};

/** Visit the next part of the table. Monitors read every counter, so once a thousand are idle and
 * were never full, evict those. That loses their totals, so it happens in rare batches, and spares
 * the limits that have only one counter. */
void capacity_trim_counters(slotshare *handle, uint32_t me, struct trimming *trimming);

/** Return whether the table is so full that insertions should evict counters. */
bool capacity_is_nearly_exhausted(const struct segment *segment);

/**
 * Double the table of counters, of owners, or of chunks with their slots, up to its largest size.
 * This needs no claim: several processes can do it at once, because no process relies on the number
 * for longer than a pass. Records keep their numbers, and scans end at the new one.
 * @param old_size  the size when no record was free
 * @return true: there is more room, even if another process made it; false: the table has its
 *         largest size, or the disk is full.
 */
bool capacity_grow_counter_table(const struct segment *segment, uint32_t old_size);
bool capacity_grow_owner_table(const struct segment *segment, uint32_t old_size);
bool capacity_grow_slot_table(const struct segment *segment, uint32_t old_size);

/** Allocate disk space for a part of the mapping. @return false: there is no space or no memory;
 * header.grow_errno and capacity_errno say which */
bool capacity_allocate_pages(const struct segment *segment, void *from, void *to);

/** Why a table could not grow for this thread: an errno. 0: it has its largest size. Set it to 0
 * before you make room. */
extern _Thread_local int capacity_errno __attribute__((tls_model("initial-exec")));

/** Return how many entries can be in use before new senders get none. Outsiders choose senders, so
 * the last quarter of the table is kept for other counters. */
static inline uint32_t capacity_counters_with_senders(const struct segment *segment) {
    return segment->counter_max - segment->counter_max / 4;
}

/** Return how many further entries senders may get. */
static inline uint32_t capacity_room_for_senders(const struct segment *segment) {
    /* relaxed: the bound need not be exact */
    const uint32_t used =
        atomic_load_explicit(&segment->header->counters_used, memory_order_relaxed);
    const uint32_t allowed = capacity_counters_with_senders(segment);
    return used < allowed ? allowed - used : 0;
}
