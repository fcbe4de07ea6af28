/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Count what becomes of each sender's recipients, for the alarm "rejected" (sender_figures.h). This
 * needs no limit for senders, and no mail depends on it. Times are on the holder's own clock.
 * Not thread-safe.
 *
 * An unknown recipient is *excused*, and so no evidence against its sender, if
 *
 * - the sender has not chosen it, as in forwarded mail and automatic replies;
 * - the sender has had the same one within the hour, as with a mistyped address in a web form;
 * - its message was queued before the end of a pause of that sender. The operator has judged that
 *   mail, so it must neither raise the alarm again after `slotshare resume`, nor hide a new hack.
 *
 * A holder tells what waits in one of two ways. If it lists the queue, it sets the number.
 * Otherwise it notes FATE_TRIED, and what is not settled of that waits.
 */
#include "shm/monitor/mail/report.h"
#include "shm/monitor/mail/sender_figures.h"

/** A count lasts at least so long. So FATE_TRIED is noted again for a recipient only after it. */
enum { SENDER_TALLY_LASTS_S = 45 * 60 };

/** One message. */
struct sender_mail {
    const char *sender; /**< as for slotshare_with_sender(); NULL or "": none, so nothing counts */
    int64_t age_s;      /**< the time since it was queued */
    /** It is forwarded, or it has the null sender and no login. */
    bool is_automatic;
};

/** Count the end of an attempt for some recipients. Leave out the way to a content filter, and mail
 * that its sender's pause holds.
 * @param fate  FATE_ACCEPTED, FATE_DEFERRED or FATE_TRIED */
void sender_tally_note(const struct sender_mail *mail, enum fate fate, unsigned recipients,
                       int64_t now_s);

/** Count one recipient that bounces.
 * @param recipient  its address, or any text that is the same only for this address
 * @param fate       FATE_NO_DOMAIN, FATE_REJECTED, or that from sender_tally_fate_of_reply() */
void sender_tally_note_bounce(const struct sender_mail *mail, const char *recipient, enum fate fate,
                              int64_t now_s);

/** Return FATE_NO_MAILBOX or FATE_REJECTED for a receiver's reply, which begins with its code. */
enum fate sender_tally_fate_of_reply(const char *reply);

/** Count recipients in a dead domain whose bounce a limit defers. Further attempts count nothing.
 * @param first  the first of them, as `recipient` above */
void sender_tally_note_held_bounce(const struct sender_mail *mail, const char *first,
                                   unsigned recipients, int64_t now_s);

/** Set how many recipients of a sender are in the queue. */
void sender_tally_set_waiting(const char *sender, int64_t recipients, int64_t now_s);

/** Note that a pause of this very sender holds its mail. The reports then follow that pause to its
 * end. By themselves, they look only at senders with unknown recipients. */
void sender_tally_note_paused(const char *sender, int64_t now_s);

/** Has a recipient bounced since the last report, or is a sender near the alarm? Then report within
 * a few seconds. */
bool sender_tally_needs_report(void);

/** Add the senders with the most unknown recipients and the most mail to the report, and find out
 * which of them are paused. @param handle  NULL: there are no pauses */
void sender_tally_report(slotshare *handle, struct mail_report *report, int64_t now_s);
