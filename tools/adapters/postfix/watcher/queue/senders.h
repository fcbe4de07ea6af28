/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Count the queued recipients of each sender that has unknown ones, for its tally
 * (shm/monitor/mail/sender_tally.h). Only a listing shows mail that Postfix has not tried.
 *
 * A listing names the sender of mail that a limit has deferred. Of other mail it has only the
 * envelope. That is taken for a sender's if it has the address that its unknown recipients had
 * there, or their usual domain if the address varies. A wrong guess can delay or hasten an alarm.
 */
#include "tools/adapters/postfix/watcher/queue/queue.h"

/** @param envelope  as in struct job; "": the same as `sender` */
void senders_note_unknown(const char *sender, const char *envelope, unsigned recipients);

/** Has a sender had so many unknown recipients since the last listing that its alarm awaits one? */
bool senders_need_listing(void);

/** Note each message of a listing, after it each of its deferrals by the watcher, and the end. */
void senders_note_message(const struct listed_message *message);
void senders_note_deferral(const struct deferral *deferral);
void senders_end_listing(bool succeeded, int64_t began_at);
