/* SPDX-License-Identifier: MIT */
#pragma once
/** For `slotshare status`: the problems of a Postfix that is turned on, but has no watcher to
 * report them. Only its configuration and its processes show these, so `slotshare postfix` looks.
 */
#include "shm/monitor/health/list.h"

/** Add them, if the list is about the usual directory of segments, and this host has Postfix. */
void postfix_health_add_problems(bool lacks_segment, struct problem_list *out);
