/* SPDX-License-Identifier: MIT */
#pragma once
/** The health checks for parts of quotas that cannot be used although they were not sent. */
#include "bridge/daemon/internal.h"

/** Add the parts of quotas that are quarantined or only assumed to be used. Also add a checkpoint
 * that cannot be stored, and a state directory that is in memory. */
void daemon_health_add_quota_problems(struct daemon *daemon, struct problem_list *out);

/** Return the time `left_ms` from now, in seconds since 1970, to show when such a part ends. It is
 * rounded up to a minute, so that what is shown does not change with each second. */
int64_t daemon_quota_expiry_time(uint64_t left_ms);
