/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The names of a connection: its MX host, its domain and its binding, which decide what limits
 * apply. They are packed into its slotshare_counters, and stored with the slot that identifies it.
 * So any process can find the limits of an open connection again, for example after a reload
 * (recount.h).
 */
#include "shm/segment/segment.h"

/** The size of a buffer that gets the unpacked names: their text, and a spare NUL for each. */
enum { UNPACKED_NAMES_SIZE = SLOTSHARE_NAMES_MAX + 3 };

/** Copy the names of a connection into `counters`, as far as there is room.
 * @return true: all fit */
bool connection_names_pack(const struct slotshare_connection *connection,
                           slotshare_counters *counters);

/** Return the binding among the names in `counters`; "": there is none, or it did not fit. */
const char *connection_names_binding(const slotshare_counters *counters);

/** Return all packed names. @param text  gets them: UNPACKED_NAMES_SIZE bytes */
struct slotshare_connection connection_names_unpack(const slotshare_counters *counters, char *text);

/** Copy the names into a free slot record of the caller. */
void connection_names_write(struct slot_names *names, const slotshare_counters *counters);

/**
 * Store the names of a connection. Call it before its last slot is acquired, because that one
 * identifies it. relaxed: published with the slot's word
 */
static inline void connection_names_store_in_slot(const struct segment *segment,
                                                  const slotshare_counters *counters,
                                                  uint32_t slot) {
    struct slot_names *names = &segment->names[slot];
    if (atomic_load_explicit(&names->key, memory_order_relaxed) != counters->key) {
        connection_names_write(names, counters);
    }
    atomic_store_explicit(&segment->slots[slot].limits_gen, counters->rules, memory_order_relaxed);
}

/** Read the names of a slot's connection. text: UNPACKED_NAMES_SIZE bytes, to which
 * `connection` points. @return false: the slot was released, or the segment is damaged */
bool connection_names_read(const struct segment *segment, slotshare_slot slot, char *text,
                           struct slotshare_connection *connection);

/** As connection_names_read(), for the index of a slot record, whether or not that is held.
 * @return false: the names have changed meanwhile, or are damaged */
bool connection_names_copy(const struct segment *segment, uint32_t slot, char *text,
                           struct slotshare_connection *connection);
