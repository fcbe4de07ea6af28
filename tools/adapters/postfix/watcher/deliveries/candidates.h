/* SPDX-License-Identifier: MIT */
#pragma once
/** The *candidates* of a job: one route for each set of limits under which it could connect. */
#include "tools/adapters/postfix/watcher/deliveries/job.h"

enum {
    SNAPSHOT_MS = 100,        /* how old a waiting job's snapshot of its limits may become */
    QUEUED_SNAPSHOT_MS = 500, /* the same for a job that gets its slot from segment.queue */
    /* How long a slot may be kept before its connection opens. A rate limit has counted that
     * connection when the slot was acquired. */
    SLOT_FRESH_MS = 1000
};

/** Add the route to this host, unless an earlier candidate has the same limits. In either case, cut
 * job->recipients to the most that the route's limits ever admit. */
void candidates_add(struct job *job, const char *domain, const char *host);

void candidates_refresh_limits(struct job *job);

/** Take a slot that is free now, unless that would overtake a job in segment.queue. */
void candidates_try_acquire_slot(struct job *job, const struct candidate *candidate);

/** Let the job wait for a rate limit. exhausted: that limit; NULL: wait for a slot instead */
void candidates_wait_for_limit(struct job *job, struct candidate *candidate,
                               const struct bound *exhausted);

/** Hand the slots that segment.queue has acquired since the last pass to their jobs. */
void candidates_fetch_granted_slots(void);
