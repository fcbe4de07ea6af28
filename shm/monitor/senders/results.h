/* SPDX-License-Identifier: MIT */
#pragma once
/** What receivers did with a sender's recipients, as "results" in the JSON of sender_view.h. */
#include <jansson.h>

/** @param table  of mail
 * @param sender  as it counts, or a pattern
 * @return a new object; NULL: nothing is known */
json_t *sender_results_json(const json_t *table, const char *sender);
