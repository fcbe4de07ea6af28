/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Tell the failures on which an operator must act from the many that ordinary mail has. Times are
 * on the holder's own clock. Not thread-safe.
 *
 * A receiver is *failing* if five different messages in a row have failed there, and it has
 * accepted nothing for two minutes. Replies 4xx count only once they have lasted fifteen minutes.
 * Bounces and replies about a mailbox never count, and closing the receiver's limit ends the run.
 * Fewer messages suffice if their failures keep the next ones from being tried.
 *
 * A *receiver* is the relay, a content filter, or a limit that names hosts or domains. All other
 * domains form one more, at which each domain's rejections count once. Such a domain is a receiver
 * of its own only if it has refused a hundred messages.
 *
 * This host is *cut off* if no receiver has replied for a while, and several have newly failed
 * since. Dead domains are retried all night, and time out last in each campaign. So a failure is
 * news only if its domain worked before, or if its message came after the last reply.
 */
#include "shm/monitor/mail/report.h"

/** The end of one attempt. A text that is not known is NULL or "". */
struct delivery_result {
    enum mail_outcome outcome;
    const char *reply;
    struct slotshare_connection to;
    const char *message; /**< its name in the queue */
    int64_t age_s;       /**< the time since the message was queued */
    bool is_relay;       /**< the next hop is the one for all mail */
    bool is_filter;      /**< the next hop is a content filter */
    bool is_of_worker;   /**< mail for this host does not come back for a second delivery */
    bool is_bounce;
    /** The session has failed. After four such, Postfix defers the fifth message untried. */
    bool suspends;
};

/** @param handle  NULL: no limits are known */
void receiver_health_note(slotshare *handle, const struct delivery_result *result, int64_t now_s);

/** End the run of a receiver that the operator has replaced or removed. */
void receiver_health_forget_relay(void);
void receiver_health_forget_filter(void);

/** Set `failing` and `unreachable_s`. */
void receiver_health_report(slotshare *handle, struct mail_report *report, int64_t now_s);
