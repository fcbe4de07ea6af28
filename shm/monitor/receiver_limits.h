/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Look up limits for the status page, even if this host has no counter for them. A *row* is named
 * as in the table of mail, so it stands for the counters of all options and source addresses.
 * Thread-safe. Without memory, a result is NULL or lacks parts.
 */
#include <jansson.h>

#include "shm/monitor/snapshot.h"
#include "shm/monitor/verdict.h"

enum { ROW_LIMITS_MAX = 8 }; /**< a list keeps the tightest ones */

/** What the bridge knows of limits. */
struct row_sources {
    const struct segment_reader *segment;
    const json_t *status; /**< as in struct limit_evidence */
    const json_t *usage;  /**< {COUNTER: N}: the sums that the members have reported */
    /** As in struct web_options. NULL saves its time, but can leave a state LIMIT_UNKNOWN. */
    json_t *(*nodes)(void *daemon, const char *counter);
    void *daemon;
};

/**
 * List the limits of a row, the tightest first, with their `state` (enum limit_state) and the
 * commands that change them.
 * @param known  its keys are the row's names with a source address, as far as they are known
 */
json_t *row_limits_json(const struct row_sources *from, const char *row, json_t *known);

/** Add an element of such a list to another list, in its place. */
void row_limits_insert(json_t *list, json_t *limit);

/**
 * Find what else applies to the mail of a row or counter, or to that for a domain or host.
 * @return {"counters": [NAME...], "domain": NAME}; without "domain" if `name` has none
 */
json_t *receiver_counters_json(slotshare *handle, const char *name);

/** Return an object whose keys are the rows of each [limit] that lists hosts. */
json_t *rows_that_list_hosts_json(slotshare *handle);

/** List the overrides of 0 as pauses_read() lists pauses, but without "pause". */
json_t *stopping_overrides_json(slotshare *handle);
