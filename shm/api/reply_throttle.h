/* SPDX-License-Identifier: MIT */
#pragma once
/** Throttle a counter because of a reply. Private to the files behind report_reply.h. */
#include "conf/ruleset/ruleset.h"
#include "shm/api/report_reply.h"

/** Return whether a complaint about this limit leads to a throttle, and not to a pace. A penalty
 * answers every complaint. An adaptive throttle can learn only a number of open connections. */
bool reply_is_answered_by_throttle(const struct ruleset_match *match, bool is_too_fast);

/** Ignore a reply to a counter, or record it, or record it and throttle the counter. In all three
 * cases, the counter's cap is brought up to date.
 * @param node    the member that got the reply
 * @param report  is completed here */
void reply_record_and_throttle(const struct segment *segment, const struct ruleset *rules,
                               const struct ruleset_match *match, uint32_t index, const char *node,
                               struct report *report);
