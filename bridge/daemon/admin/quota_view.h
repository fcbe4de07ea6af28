/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The breakdown of a rate limit for `explain`, `status` and the page: what was sent, what is only
 * assumed, and what is set aside.
 *
 *     {"counter": "limit:relay,messages", "limit": 600, "sent": 60, "assumed": 13,
 *      "set_aside": 200, "stored": true, "lacks_coordinator": false, "coverage": "complete",
 *      "reasons": [
 *        {"kind": "assumed", "node": "m2", "count": 13, "cause": "boot", "until": 1798400000,
 *         "why": "m2 may have sent them just before a boot"}, ...]}
 *
 * `sent` and `assumed` add up to what the members count. `set_aside` is an upper bound: all that no
 * member in contact counts or may send, if there is a reason for it. Reasons of the kind
 * "set-aside" have no count of their own. `until` is in seconds since 1970, or 0 if there is no
 * end. `stored` says that the limit is a quota, whose usage an operator can state, except
 * while the cluster `lacks_coordinator`. `coverage` says whether the numbers can be too low (enum
 * usage_coverage in shm/monitor/verdict.h).
 */
#include <jansson.h>

struct daemon;

/** Return the breakdown of a counter. Call status_refresh() first.
 * @return a new object; NULL: it is no rate limit, or out of memory */
json_t *quota_breakdown(struct daemon *daemon, const char *counter);

/** Answer the command "quotas" with the breakdowns of the few most used quotas of which a part is
 * assumed or set aside. */
void admin_answer_quotas(struct daemon *daemon, const json_t *request, json_t *reply);
