/* SPDX-License-Identifier: MIT */
#pragma once
/** The request "turn", which a job makes before Postfix looks in its connection cache. */
#include "tools/adapters/postfix/watcher/deliveries/job.h"

/** Answer "turn", unless the job waits. The answer is always to go on: a job without a slot is
 * refused in connect(). */
void turn_try_to_admit(struct job *job);

/** Jobs of a connection's own domain get it before those that only share its host. */
void turn_promise_connection_of_same_domain(struct job *job);

/** The DNS lookups after a turn can take as long as their timeout, so take back what the job
 * holds meanwhile. It waits again in connect(). The other jobs for its domain get their turn
 * now, and wait there too. */
void turn_reclaim_from_stalled_job(struct job *job);
