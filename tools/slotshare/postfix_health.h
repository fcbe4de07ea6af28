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
