/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Look up limits for the status page, even if this host has no counter for them. A *row* is named
 * as in the table of mail, so it stands for the counters of all options and source addresses.
 * Thread-safe. Without memory, a result is NULL or lacks parts.
 */
#include <jansson.h>

#include "shm/monitor/snapshot.h"

enum { ROW_LIMITS_MAX = 8 }; /**< a list keeps the tightest ones */

/** What a limit does to new mail in the cluster: the `state` of its object, the tightest last. */
enum limit_state { LIMIT_HAS_ROOM, LIMIT_HELD_HERE, LIMIT_FULL, LIMIT_CLOSED, LIMIT_STOPPED };

/**
 * List the limits of a row, the tightest first, with the commands that change them.
 * @param known  its keys are the row's names with a source address, as far as they are known
 * @param usage  {COUNTER: N}: the sums that the members have reported
 */
json_t *row_limits_json(const struct segment_reader *segment, const char *row, json_t *known,
                        const json_t *usage);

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
