/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * What became of one sender's recipients in the last hour, and whether most of them do not exist.
 * That is the mark of a spammer's list, and raises the alarm "rejected". Thread-safe.
 *
 * The counts are no fair sample, because a failure is known sooner than a success: an unknown
 * domain bounces at once, while the rest of a newsletter waits for its receivers. So the share of
 * unknown recipients is estimated from two shares, each of which compares equally fast results:
 *
 *     domains      unknown ones, of all that were looked up
 *     mailboxes    unknown ones, of all recipients that receivers have answered
 *
 * Mail that the mail server has not tried yet is in neither. While there can be such mail, the
 * first share is too high, and is capped at the second.
 */
#include <stdbool.h>
#include <stdint.h>

#include <slotshare/slotshare.h>

/** The end of one attempt for one recipient. Reports have counts in this order, so only append. */
enum fate {
    FATE_ACCEPTED,
    FATE_NO_MAILBOX,     /**< bounced: a receiver has said that it does not exist */
    FATE_NO_DOMAIN,      /**< bounced: the DNS has no mail server for its domain */
    FATE_REJECTED,       /**< bounced for another reason, such as a full mailbox or a blocklist */
    FATE_EXCUSED,        /**< bounced, and does not exist, but is no evidence (sender_tally.h) */
    FATE_DEFERRED,       /**< its receiver has deferred it, cannot be reached, or is paused */
    FATE_HELD,           /**< its domain exists, and a limit has deferred it */
    FATE_HELD_NO_DOMAIN, /**< its domain does not exist, and a limit has deferred the bounce */
    FATES
};

enum { UNKNOWN_RECIPIENTS_MIN = 20 }; /**< fewer are too small a sample */

struct sender_figures {
    char name[SLOTSHARE_SENDER_MAX + 1]; /**< as limits count it, such as "uid:web1" */
    int64_t count[FATES];
    int64_t under_way; /**< recipients that are connected, or wait for a receiver's limit */
    bool is_sending;   /**< there are such recipients, or were a moment ago */
};

/** Add the figures of another host or mail server. */
void sender_figures_add(struct sender_figures *sum, const struct sender_figures *more);

/** Return the bounced recipients that count as evidence. */
int64_t sender_figures_unknown(const struct sender_figures *figures);

/** Return all bounced recipients. */
int64_t sender_figures_bounced(const struct sender_figures *figures);

bool sender_figures_mostly_unknown(const struct sender_figures *figures);
