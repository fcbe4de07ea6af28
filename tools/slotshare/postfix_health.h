/* SPDX-License-Identifier: MIT */
#pragma once
/** For `status` and `explain`: ask `slotshare postfix` and `slotshare exim` what is wrong. As root,
 * they can name causes and remedies where shm/monitor/health/host.h only sees that a part is
 * missing. */
#include "shm/monitor/health/list.h"

/** Add the problems of Postfix and of Exim, if this host has them, and if the list is about the
 * usual directory of segments.
 * @param lacks_segment  there is no segment, which makes each problem critical */
void postfix_health_add_problems(bool lacks_segment, struct problem_list *out);

/** For `reload`: let Postfix and Exim split the messages that the new limits would never admit
 * whole, and print what has changed, or what the operator must set.
 * @param directory  of the segment; NULL or "": the usual one */
void mail_servers_follow_limits(const char *directory);

/** For the stop of a sender: warn that it misses mail which has lost its login or local user within
 * Postfix. @param directory  as above */
void postfix_warn_of_lost_logins(const char *directory);
