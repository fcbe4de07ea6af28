/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Count the connections that are *carried over* a change of the limits.
 *
 * After a change, another counter can cover an open connection. For example, you override the limit
 * of one MX host, while the connections to it hold slots of their domain's counter. They keep these
 * slots, and the host's counter stores their number in counter.carried_over. An acquire compares
 * the sum of both with the limit, and what exceeds the limit is in excess.
 *
 * To find them, each slot stores the binding, domain and host of its connection (struct
 * slot_names), and the last generation of the limits under which the connection had a slot of every
 * counter that covers it (slot.limits_gen). After a change that lowers limits, a pass scans the
 * older slots. Reaping repeats the pass until no such connection is left, so one that has ended can
 * count for about 0.1 s longer. Passes may overlap. Their results are numbered, and the later pass
 * wins.
 */
#include "shm/limits/connection_names.h"
#include "shm/segment/segment.h"

/** Passes after a change of the limits: an acquire that overlaps with the change may be visible
 * only in the second. */
enum { RECOUNT_PASSES = 2 };
static inline void recount_schedule(struct header *header) {
    /* relaxed: the limits generation changes afterwards */
    atomic_store_explicit(&header->recount_passes_left, RECOUNT_PASSES, memory_order_relaxed);
}

/** Recount the carried-over connections if a pass is due. Otherwise this costs one load.
 * @param me  the caller's owner record
 * @return true: a counter counts fewer connections than before, and may have a free slot */
bool recount_run_if_due(const struct segment *segment, uint32_t me);

/** Return whether the connection of this slot is in excess of a counter where it has no slot.
 * *index: of which. relaxed: independent of other data */
static inline bool recount_slot_is_in_excess(const struct slot *slot, uint32_t *index) {
    uint64_t limits_gen = atomic_load_explicit(&slot->limits_gen, memory_order_relaxed);
    *index = (uint32_t)limits_gen;
    return (limits_gen & LIMITS_GEN_EXCESS) == LIMITS_GEN_EXCESS;
}
