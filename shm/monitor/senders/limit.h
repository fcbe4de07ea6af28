/* SPDX-License-Identifier: MIT */
#pragma once
/** One limit of a sender, as an element of "limits" in the JSON of sender_view.h. */
#include "shm/monitor/senders/survey.h"

/** Describe a counter, after the bridge was asked.
 * @return a new object; NULL: the limits have no such counter, or no memory */
json_t *sender_limit_json(const struct sender_survey *survey, const char *counter);

/** Describe a limit that has a counter for each receiver, of which none is known to be in use. */
json_t *sender_unused_limit_json(const struct conf_limit *limit);
