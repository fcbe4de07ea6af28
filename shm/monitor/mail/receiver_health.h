/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Distinguish the failures on which an operator must act from the many that ordinary mail has.
 * Times are on the holder's own clock. Not thread-safe.
 *
 * A receiver is *failing* if four different messages in a row have failed there, and it has
 * accepted nothing for two minutes. Replies 4xx count only once they have lasted fifteen minutes.
 * Bounces, our own notices and replies about a mailbox never count, and closing the receiver's
 * limit ends the run.
 *
 * A *receiver* is the relay, a content filter, or a limit that names hosts or domains. All other
 * domains form one more, at which each domain's rejections count once. Such a domain is a receiver
 * of its own only if it has refused a hundred messages.
 */
#include "shm/monitor/mail/delivery_result.h"
#include "shm/monitor/mail/report.h"

/** Record the end of one delivery attempt.
 * Accepted mail also ends the receiver's entry in slotshare_stat_blocked().
 * @param handle  NULL: no limits are known */
void receiver_health_note(slotshare *handle, const struct delivery_result *result, int64_t now_s);

/** End the run of a receiver that the operator has replaced or removed. */
void receiver_health_forget_relay(void);
void receiver_health_forget_filter(void);

/** Set the report's `failing`, `is_judged` and `unreachable_s` (cut_off.h). */
void receiver_health_report(slotshare *handle, struct mail_report *report, int64_t now_s);
