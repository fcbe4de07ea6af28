/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The admin command "senders": what the cluster uses of the counters of senders, for
 * shm/monitor/sender_view.h. The request is a struct sender_query, and its "counters" are those
 * that the client has chosen from the segment. The reply has these and the most used ones that
 * match the query, so its size does not depend on the number of senders:
 *
 *     {"counters": {"limit:each,sender:bob,recipients": {"quota": BREAKDOWN, "hosts": ["m2"],
 *                                                        "more_at": 0}},
 *      "gaps": [{"host": "m3", "cause": "silent", "text": "..."}]}
 *
 * quota_view.h describes a breakdown. `hosts` are the other members that use the counter. More of
 * it is free by `more_at`, in seconds since 1970; 0: unknown. usage_gaps.h describes a gap.
 */
#include <jansson.h>

struct daemon;

void admin_answer_senders(struct daemon *daemon, const json_t *request, json_t *reply);
