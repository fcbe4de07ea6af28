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
#include "shm/segment/segment.h"

/** The size of a buffer that gets the unpacked names: their text, and a spare NUL for each. */
enum { UNPACKED_NAMES_SIZE = SLOTSHARE_NAMES_MAX + 3 };

/** Copy the names of a connection into `counters`, as far as there is room.
 * @return true: all fit */
bool pack_connection_names(const struct slotshare_connection *connection,
                           slotshare_counters *counters);

/** Return the binding among the names in `counters`; "": there is none, or it did not fit. */
const char *packed_binding_name(const slotshare_counters *counters);

/** Return all packed names. @param text  gets them: UNPACKED_NAMES_SIZE bytes */
struct slotshare_connection unpack_connection_names(const slotshare_counters *counters, char *text);

/** Copy the names into a free slot record of the caller. */
void write_connection_names(struct slot_names *names, const slotshare_counters *counters);

/**
 * Store the names of a connection. Call it before its last slot is acquired, because that one
 * identifies it. relaxed: published with the slot's word
 */
static inline void store_connection_names_in_slot(const struct segment *segment,
                                                  const slotshare_counters *counters,
                                                  uint32_t slot) {
    struct slot_names *names = &segment->names[slot];
    if (atomic_load_explicit(&names->key, memory_order_relaxed) != counters->key) {
        write_connection_names(names, counters);
    }
    atomic_store_explicit(&segment->slots[slot].limits_gen, counters->rules, memory_order_relaxed);
}

/** Read the names of a slot's connection. text: UNPACKED_NAMES_SIZE bytes, to which
 * `connection` points. @return false: the slot was released, or the segment is damaged */
bool read_connection_names(const struct segment *segment, slotshare_slot slot, char *text,
                           struct slotshare_connection *connection);

/** Passes after a change of the limits: an acquire that overlaps with the change may be visible
 * only in the second. */
enum { RECOUNT_PASSES = 2 };
static inline void recount_schedule(struct header *header) {
    /* relaxed: the limits generation changes afterwards */
    atomic_store_explicit(&header->carried_over, RECOUNT_PASSES, memory_order_relaxed);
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
