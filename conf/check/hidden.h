/* SPDX-License-Identifier: MIT */
#pragma once
/** Warn of rate limits that another one defeats. Each warning has the line that fixes the file. */
#include "conf/base/parser.h"
#include "conf/ruleset/ruleset.h"

/** Warn of each limit for named senders that a smaller limit for senders makes unreachable.
 * @param rules  compiled from parse->conf */
void warn_of_hidden_sender_limits(struct parse *parse, const struct ruleset *rules);

/** Warn of each rate in a scope that replaces a quota with a longer window. */
void warn_of_replaced_quotas(struct parse *parse);

/** Return the most events that a rate limit admits in any time of this length. */
static inline int64_t rate_admits_within(const struct conf_limit *rate, uint32_t seconds) {
    const int64_t windows = ((int64_t)seconds + rate->seconds - 1) / rate->seconds;
    return windows * rate->limit;
}
