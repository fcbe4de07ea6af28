/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A *gap* is a reason why this bridge can lack what another member has sent. Call status_refresh()
 * before these functions.
 */
#include <jansson.h>

#include "shm/monitor/verdict.h"

struct daemon;
struct member_status;

/** Return how well the usage table covers what a member has sent under one counter.
 * @param is_reported  the table has that member's usage of the counter */
enum usage_coverage usage_coverage_of_member(const struct daemon *daemon,
                                             const struct member_status *status, bool is_reported);

/** Return a new array: [{"host": "m3", "cause": "silent", "text": "..."}]. */
json_t *usage_gaps_json(const struct daemon *daemon);
