/* SPDX-License-Identifier: MIT */
#pragma once
/** The health checks for tables that are nearly full. */
#include "bridge/daemon/internal.h"

/** Add the tables of the bridge that are nearly full. Then log all such tables in the list, which
 * also has those of the segment. */
void health_check_table_capacity(struct daemon *daemon, struct problem_list *out);

/** Return whether a member has so many rate limits in use that it may not report all of them. */
bool health_member_may_omit_rates(const struct daemon *daemon, const struct member *member);
