/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * What became of one sender's recipients in the last hour, and whether most of them do not exist.
 * That is the mark of a spammer's list, and raises the alarm "rejected". Thread-safe.
 *
 * The counts are no fair sample, because a failure is known sooner than a success: an unknown
 * domain bounces at once, while the rest of a newsletter waits for its receivers. So recipients
 * that wait count as existing ones, and the share of unknown ones is estimated from two shares:
 *
 *     domains      unknown ones, of all recipients
 *     mailboxes    unknown ones, of those that receivers have answered, and of some that wait
 *
 * A spammer's queue is endless, and must not hide it. So the second share has only as many waiting
 * recipients as the sender's own limits would still let go, and at most WAITING_COUNTED_MAX.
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
    FATE_EXCUSED,        /**< bounced, but is no evidence (sender_tally.h) */
    FATE_DEFERRED,       /**< its receiver has deferred it, or cannot be reached */
    FATE_TRIED,          /**< any end, or none yet; only from servers whose queue is not listed */
    FATE_HELD_NO_DOMAIN, /**< its domain does not exist, and a limit has deferred the bounce */
    FATE_JUDGED,         /**< accepted, but queued before the end of a pause of its sender */
    FATES
};

enum {
    UNKNOWN_RECIPIENTS_MIN = 20, /**< fewer are too small a sample */
    WAITING_COUNTED_MAX = 200,
};

struct sender_figures {
    char name[SLOTSHARE_SENDER_MAX + 1]; /**< as limits count it, such as "uid:web1" */
    int64_t count[FATES];
    int64_t waiting; /**< recipients that are neither accepted nor bounced */
    int64_t room;    /**< what its limits still admit on all hosts, up to WAITING_COUNTED_MAX */
};

/** Add the figures of another host or mail server. */
void sender_figures_add(struct sender_figures *sum, const struct sender_figures *more);

/** Return the bounced recipients that count as evidence. */
int64_t sender_figures_unknown(const struct sender_figures *figures);

int64_t sender_figures_accepted(const struct sender_figures *figures);

/** Return all bounced recipients. */
int64_t sender_figures_bounced(const struct sender_figures *figures);

/** Return all accepted or bounced recipients. */
int64_t sender_figures_settled(const struct sender_figures *figures);

bool sender_figures_mostly_unknown(const struct sender_figures *figures);
