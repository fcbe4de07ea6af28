/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Match the SMTP connections of each process against the slots that it holds, to name the programs
 * that bypass slotshare. Not thread-safe.
 */
#include <jansson.h>

#include <slotshare/stat.h>

#include "shm/monitor/bypass/smtp_sockets.h"

/** The processes that hold slots. Initialise with zeros and `old_ms`; free() `row`. */
struct holders {
    uint64_t old_ms; /**< a slot without a connection is idle after this time */
    struct owner_slots *row;
    size_t count, room;
    size_t first; /**< row of the segment that is being read */
    bool incomplete;
};

/** Add the processes of a segment. */
void slot_holders_read(struct holders *holders, slotshare *handle);

/** What the comparison has found. json_decref() both arrays. */
struct holders_found {
    int64_t without_slot; /**< connections that no slot can belong to */
    json_t *holders;      /**< those with most of them, as bypass_detect_once() describes */
    int64_t idle;         /**< old slots that no connection can belong to */
    int64_t oldest_ms;    /**< the longest time for which such an idle slot has been held */
    json_t *idlers;       /**< some of the processes that have idle slots */
};

/** Match connections against slots. This reorders the connections, and sets their `pid`. */
struct holders_found match_connections_to_slot_holders(struct holders *holders,
                                                       struct connections *connections);
