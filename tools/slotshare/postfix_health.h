/* SPDX-License-Identifier: MIT */
#pragma once
/** For `status` and `explain`: ask `slotshare postfix` and `slotshare exim` what is wrong. As root,
 * they can name causes and remedies where shm/monitor/health/host.h only sees that a part is
 * missing. */
#include "shm/monitor/health/list.h"

/** Add them, if the list is about the usual directory of segments, and this host has Postfix. */
void postfix_health_add_problems(bool lacks_segment, struct problem_list *out);
