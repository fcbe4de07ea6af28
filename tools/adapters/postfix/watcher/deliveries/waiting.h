/* SPDX-License-Identifier: MIT */
#pragma once
/** Whether a job may wait for a limit, and so block an smtp process. waiting.c has the rules. */
#include <stdbool.h>

#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"

/** May the job begin or continue to wait for the limits of this route? */
bool waiting_is_allowed(const struct job *job, const struct route *route);

/** Which of the other waiting jobs waiting_has_other_waiters() considers. */
enum waiters {
    WAITERS_QUEUED,     /**< those that have asked segment.queue for a slot */
    WAITERS_OF_SERVICE, /**< those of the same service in master.cf */
    WAITERS_OF_SENDER,  /**< those with the same sender */
    WAITERS_OF_CAMPAIGN /**< those with another message of the same sender */
};

/** Do other jobs of this kind wait for a limit of this route? */
bool waiting_has_other_waiters(const struct job *job, const struct route *route, enum waiters kind);

/** May the job be deferred before its deadline? A message that the watcher has retried has waited
 * in the deferred queue already, so it may use all of its time here. */
bool waiting_may_defer_early(const struct job *job);

/** Could a deferral of this job bounce a message whose lifetime is over? */
bool waiting_deferral_could_bounce(const struct job *job);

/** Would a limit need minutes to admit one message for each process of the job's service? An error
 * of the library counts as such a limit. */
bool waiting_has_slow_limit(const struct job *job, const struct route *route);
