/* SPDX-License-Identifier: MIT */
#pragma once
/** Format the facts about a limit as text for operators. No code parses these texts. */
#include <stddef.h>

#include <slotshare/slotshare.h>

enum { DESCRIBE_CAUSE_TEXT = 256, HOURS_TEXT = 64 };

/** Replaces "until TIME" when that time has passed. A limit changes late after a jump of the clock,
 * and while a cluster has not agreed. */
#define DESCRIBE_OVERDUE "for longer than planned"

/** Write "closed until Monday, 09:00 (UTC+01:00)". opens_at, utc_offset_min: as in struct
 * conf_limit
 * @param now  seconds since 1970
 * @param out  HOURS_TEXT bytes; "" if opens_at is 0 */
void describe_closed_until(uint32_t opens_at, int32_t utc_offset_min, int64_t now, char *out);

/**
 * Write why a limit differs from the configuration's: "override until 07:38", "lowered until 07:38
 * by reply "421 ..."" or "closed until Monday, 09:00 (UTC+01:00)"; "" if it does not.
 * @param until_text  the end of an override or back-off as text; NULL: write it in ISO 8601
 */
void describe_why_limit_differs(const struct slotshare_detail *detail, const char *until_text,
                                char out[DESCRIBE_CAUSE_TEXT]);

/** Write "slowed to at most 60 messages a minute after the reply "421 ..."", or "paused until ...".
 * @param until_text  paused_until as text; NULL: write it in ISO 8601 */
void describe_pace(unsigned per_minute, int64_t paused_until, const char *until_text,
                   const char *reply, char out[DESCRIBE_CAUSE_TEXT]);

/** Return the word for a cause in JSON: "none", "file", "override", "reply" or "hours". */
const char *describe_cause_name(enum slotshare_cause cause);

/** Return the word for a refusal in JSON, such as "full" or "no-session". */
const char *describe_refusal_name(enum slotshare_refusal refusal);

/** Write slotshare_limit.source: that cause, and "FILE:LINE". size: at least DESCRIBE_CAUSE_TEXT */
void describe_limit_source(const struct slotshare_detail *detail, char *out, size_t size);
