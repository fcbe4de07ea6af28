/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Tell, from the outcomes of a holder's deliveries, the two failures on which an operator must act
 * from the many that ordinary mail has. This covers mail without a limit, too. Not thread-safe.
 *
 * *No receiver is reachable* if none has replied for a while, and several have newly failed since
 * the last reply. Dead domains are retried all night, and time out last in each campaign. So a
 * failure is news only if its receiver worked before, or if its message came after that reply.
 *
 * *A large receiver refuses* if it has refused nine in ten attempts, for many different messages
 * that are a noticeable part of all mail. Deferrals must outlast greylisting, and replies about a
 * single mailbox do not count.
 *
 * *All receivers refuse* if nine in ten of all attempts, or of the last domains, were rejected.
 */
#include <jansson.h>

#include "shm/monitor/mail/outcomes.h"

/** The end of one attempt. A text that is not known is NULL or "". */
struct delivery_result {
    enum mail_outcome outcome;
    const char *reply;
    const char *domain;  /**< the next hop */
    const char *host;    /**< its MX host */
    const char *message; /**< its name in the queue */
    int64_t age_s;       /**< the time since the message was queued */
    bool is_relay;       /**< the next hop is the one for all mail */
};

/** Note an attempt. now_s is on the holder's own clock. */
void receiver_health_note(const struct delivery_result *result, int64_t now_s);

/** Add "unreachable_s" and "refusing" to a report (shm/monitor/mail/reports.h), if they apply. */
void receiver_health_report(json_t *report, int64_t now_s);
