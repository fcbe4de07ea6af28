/* SPDX-License-Identifier: MIT */
#pragma once
/** Find the mail servers that `slotshare postfix on` or `exim on` has set up, and that have no
 * process. This needs no privilege and no record of an earlier run, so the bridge also finds one
 * that has not started after a boot. It reads all of /proc. Thread-safe. */
#include "shm/monitor/health/list.h"

/** Return a set of bits. It is empty for a segment outside the usual directory. */
unsigned stopped_servers_find(const char *segment_path);

/** Make the list have exactly that set for its own node.
 * @param is_drained  the host is out of service, so they are only notes */
void stopped_servers_set_problems(unsigned stopped, bool is_drained, struct problem_list *out);
