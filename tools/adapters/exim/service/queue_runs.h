/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Warn if nothing retries the mail that we have deferred. Only root can read Exim's queue, so this
 * takes two signs together: deferred mail has had no slot since, and no queue runner has asked,
 * which is also true if the mail was deleted; and no daemon has a -q option, which is also true if
 * cron starts the runners.
 */
#include "shm/monitor/mail/report.h"

/** A message has gone back to the queue without a slot. */
void queue_runs_note_deferral(void);

/** A queue runner has begun with a message. */
void queue_runs_note_runner(void);

/** Add the warning, if it applies. */
void queue_runs_report(struct mail_report *report);
