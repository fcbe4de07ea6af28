/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Match the SMTP connections of each process against the slots that it holds, to name the programs
 * that bypass slotshare. Not thread-safe.
 */
#include <jansson.h>

#include <slotshare/stat.h>

#include "shm/monitor/bypass/smtp_sockets.h"

/** The processes that hold slots, in all segments that were read. Zero it, and then set
 * `idle_after_ms`. The caller frees `row`. */
struct slot_owners {
    uint64_t idle_after_ms; /**< a slot without a connection is idle after this time */
    struct slot_owner *row;
    size_t count, capacity;
    size_t segment_start; /**< the first row of the segment that is being read */
    bool is_incomplete;   /**< memory ran out, so some processes are missing */
};

/** Add the processes that hold slots in one segment. */
void socket_owners_add_segment(struct slot_owners *owners, slotshare *handle);

/** What the comparison has found. The caller must json_decref() both arrays. */
struct socket_match {
    int64_t without_slot; /**< the number of connections to which no slot can belong */
    /** The processes with most such connections, as in "holders" of bypass_detect_once(). */
    json_t *bypassers;
    int64_t idle_slots;  /**< the number of old slots to which no connection can belong */
    int64_t oldest_ms;   /**< the longest time for which an owner of idle slots has held a slot */
    json_t *idle_owners; /**< some of those owners: [{"pid", "program", "user", "slots"}, ...] */
};

/** Match connections against slots. This reorders the connections, and sets their `pid`. It also
 * uses up the owners' slots, so call it only once for them. Without memory, it finds nothing. */
struct socket_match socket_owners_match(struct slot_owners *owners,
                                        struct connections *connections);
