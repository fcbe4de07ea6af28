/* SPDX-License-Identifier: MIT */
#pragma once
/** Idle connections, which wait in Postfix's cache with their slots. */
#include <stdbool.h>

#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"

/** Note that more mail has come for the limits of this route, so its connections are needed. */
void idle_on_new_delivery(const struct route *route);

/** End the idle connections whose turn is over, before they are promised to jobs. */
void idle_close_for_other_waiters(void);

/** Promise the job an idle connection that Postfix is likely to find.
 * @param by_domain  only one of its own domain */
bool idle_promise_connection_to_job(struct job *job, const struct route *route, bool by_domain);

/** End the idle connections that no job has wanted, if their slots are needed. */
void idle_close_unwanted_connections(void);

/** Answer "reuse", if that is possible by now. */
void idle_try_to_grant_reuse(struct job *job);
