/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare explain: find out whether each limit lets the mail flow (shm/monitor/verdict.h).
 *
 * A segment knows only this host's share of a quota, and nothing of a counter that only other hosts
 * have used. The bridge knows the sum, about a second late.
 */
#include "tools/slotshare/explain/explain.h"

/** Fill in facts->quota, judge the limits, and correct the decisive limit in facts->why. */
void explain_find_refusals(slotshare *handle, struct findings *facts);

/** Set facts->verdict and facts->state. Call it again when the queues and problems are known. */
void explain_judge_limits(slotshare *handle, struct findings *facts);

/** Return whether each limit admits the mail, or will as soon as this host asks the bridge. */
static inline bool explain_cluster_has_room(const struct findings *facts) {
    return facts->file == NULL && facts->state == LIMIT_HAS_ROOM;
}

/** Return whether limit->cluster_in_use and what is set aside are all that can have been used. */
static inline bool explain_knows_usage(const struct findings *facts,
                                       const struct slotshare_limit *limit) {
    return facts->verdict[limit - facts->why.counter].coverage != USAGE_PARTIAL;
}

/** Write "5 of 20 used within 1h", or "5 of 20 in use". */
void explain_write_usage(FILE *line, const struct findings *facts,
                         const struct slotshare_limit *limit);
