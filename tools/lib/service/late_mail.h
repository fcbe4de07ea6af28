/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Keep a quota exact for mail that a receiver accepts long after it was counted (credit.h).
 * The count leaves the window earlier than the mail leaves that of the receiver. For the time
 * between the two, this service keeps that much of the quota unused.
 *
 * Example: 200 an hour. 100 are counted and greylisted at 9:00, and accepted at 9:15. From 10:00 to
 * 10:15, the quota then admits only 100 others. Other processes and hosts do not know this.
 */
#include "shm/monitor/mail/limits.h"

/** A receiver has just accepted mail that this quota has counted at that time. Times are in ms.
 * @return false: the table is full, so the late mail of another quota is forgotten */
bool late_mail_note(const struct bound *quota, int64_t counted_at, unsigned cost, int64_t now);

/** Would a message exceed a quota together with late mail, now or at some time up to `until`? */
bool late_mail_leaves_no_room(const struct limits_view *limits, unsigned recipients, int64_t now,
                              int64_t until);

/** Count late mail as used, in the snapshot for a message with so many recipients. */
void late_mail_add_to_view(struct limits_view *limits, unsigned recipients, int64_t now);
