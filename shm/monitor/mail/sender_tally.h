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
 *   mail, so it must not raise the alarm again after `slotshare resume`.
 */
#include "shm/monitor/mail/report.h"
#include "shm/monitor/mail/sender_figures.h"

/** One message. */
struct sender_mail {
    const char *sender; /**< as for slotshare_with_sender(); NULL or "": none, so nothing counts */
    int64_t age_s;      /**< the time since it was queued */
    /** It is forwarded, or it has the null sender and no login. */
    bool is_automatic;
};

/** Count the end of an attempt for some recipients. Leave out the way to a content filter, and mail
 * that its sender's pause holds.
 * @param fate  FATE_ACCEPTED, FATE_DEFERRED, FATE_HELD or FATE_HELD_NO_DOMAIN */
void sender_tally_note(const struct sender_mail *mail, enum fate fate, unsigned recipients,
                       int64_t now_s);

/** Count one recipient that bounces.
 * @param recipient  its address, or any text that is the same only for this address
 * @param fate       FATE_NO_DOMAIN, FATE_REJECTED, or that from sender_tally_fate_of_reply() */
void sender_tally_note_bounce(const struct sender_mail *mail, const char *recipient, enum fate fate,
                              int64_t now_s);

/** Return FATE_NO_MAILBOX or FATE_REJECTED for a receiver's reply, which begins with its code. */
enum fate sender_tally_fate_of_reply(const char *reply);

/** Note that a delivery of this sender is connected, or waits for a receiver's limit. Call this for
 * each such delivery before each sender_tally_report(), because a receiver can hang. */
void sender_tally_note_sending(const char *sender, unsigned recipients, int64_t now_s);

/** Note that a pause of this very sender holds its mail. The reports then follow that pause to its
 * end. By themselves, they look only at senders with unknown recipients. */
void sender_tally_note_paused(const char *sender, int64_t now_s);

/** Has a recipient bounced since the last report, or is a sender near the alarm? Then report within
 * a few seconds. */
bool sender_tally_needs_report(void);

/** Add the senders with the most unknown recipients and the most mail to the report, and find out
 * which of them are paused. @param handle  NULL: there are no pauses */
void sender_tally_report(slotshare *handle, struct mail_report *report, int64_t now_s);
