/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Report the mail of the workers that use <slotshare/smtp.h>. They have no service of their own, so
 * the bridge reads their outcomes from the segment, feeds the meters that the services use, and
 * publishes a report as they do (shm/monitor/mail/report.h). It knows no queue.
 *
 * A host without such workers has no such report.
 */
#include "bridge/daemon/internal.h"

/** Call this ten times a second. */
void worker_mail_tick(struct daemon *daemon);

/** Remove the report, if this process has published one. */
void worker_mail_withdraw_report(void);
