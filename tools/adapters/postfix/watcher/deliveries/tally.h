/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Tell the tally of senders (shm/monitor/mail/sender_tally.h) what becomes of the recipients of
 * each job (one delivery, job.h). The shim reports those that are accepted or bounce. The others
 * stay *unsettled*, until a limit holds them or the delivery ends.
 */
#include "tools/adapters/postfix/watcher/deliveries/job.h"

void tally_note_accepted(struct job *job, unsigned recipients);

/** Handle the request "bounced". */
void tally_note_bounce(struct job *job, const struct request *bounced);

/** A limit defers the job's unsettled recipients. */
void tally_note_held(struct job *job);

/** The delivery has ended. done: the shim's last request */
void tally_note_end(struct job *job, const struct request *done);
