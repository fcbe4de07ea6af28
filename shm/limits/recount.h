/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Count connections that were opened under earlier limits.
 *
 * After a change of the limits, another counter can apply to an open connection. For example, you
 * override the limit of one MX host, and connections to it hold slots of their domain's counter.
 * They keep these slots. The other counter stores the number of such connections
 * (counter.carried_over). Takes compare the sum with the limit, and what is above it is in excess.
 *
 * For this, each slot stores the names of its connection (struct slot_names), and the last limits
 * generation under which the connection had a slot of every counter that applies (slot.limits_gen).
 * After a change that lowers limits, a pass reads the older slots. Reaping makes further passes
 * until there are no such connections. So one that has ended can count there for about 0.1 s more.
 * Passes can overlap. Their results have a number, and the result of the later pass stays.
 */
#include "shm/segment/segment.h"

/** Copy the names of a connection into `counters`, as far as there is room.
 * @return true: all fit */
bool recount_pack_names(const struct slotshare_connection *connection,
                        slotshare_counters *counters);

/** Return the binding of those names; "": there is none, or it did not fit. */
const char *recount_binding(const slotshare_counters *counters);

/** Copy the names into a free slot record of the caller. */
void recount_write_names(struct slot_names *names, const slotshare_counters *counters);

/**
 * Store the names of a connection. Call it before its last slot is taken, because that one
 * identifies it. relaxed: published with the slot's word
 */
static inline void recount_store_names(const struct segment *segment,
                                       const slotshare_counters *counters, uint32_t slot) {
    struct slot_names *names = &segment->names[slot];
    if (atomic_load_explicit(&names->key, memory_order_relaxed) != counters->key) {
        recount_write_names(names, counters);
    }
    atomic_store_explicit(&segment->slots[slot].limits_gen, counters->rules, memory_order_relaxed);
}

/** Read the names of a slot's connection. text: SLOTSHARE_NAMES_MAX + 3 bytes, to which
 * `connection` points. @return false: the slot was released, or the segment is damaged */
bool recount_read_names(const struct segment *segment, slotshare_slot slot, char *text,
                        struct slotshare_connection *connection);

/** Passes after a change of the limits: a take that overlaps with the change may be visible only in
 * the second. */
enum { RECOUNT_PASSES = 2 };
static inline void recount_schedule(struct header *header) {
    /* relaxed: the limits generation changes afterwards */
    atomic_store_explicit(&header->carried_over, RECOUNT_PASSES, memory_order_relaxed);
}

/** Make a pass if one is due. Otherwise this is one load.
 * @param me  the caller's owner record
 * @return true: a counter counts fewer connections than before, and may have a free slot */
bool recount_run_if_due(const struct segment *segment, uint32_t me);

/** Return whether the connection of this slot is in excess of a counter where it has no slot.
 * *index: of which. relaxed: independent of other data */
static inline bool recount_is_excess(const struct slot *slot, uint32_t *index) {
    uint64_t limits_gen = atomic_load_explicit(&slot->limits_gen, memory_order_relaxed);
    *index = (uint32_t)limits_gen;
    return (limits_gen & LIMITS_GEN_EXCESS) == LIMITS_GEN_EXCESS;
}
