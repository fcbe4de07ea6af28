/* SPDX-License-Identifier: MIT */
#pragma once
/** The health checks that judge by the outcome: mail that does not leave although no limit holds it
 * back, whatever the cause is. They also pass on the warnings of the holders of slots. */
#include "shm/monitor/health/list.h"

/** Add the problems in the reports of this host (shm/monitor/mail/reports.h). */
void problems_detect_in_mail_reports(const struct mail_reports *reports, struct problem_list *out);

/** Add the problems that only the sums of all hosts show (shm/monitor/mail/table.h). */
void problems_detect_in_mail_table(const json_t *table, struct problem_list *out);

/** Add that the sender of this counter floods this host. */
void problem_add_flood(struct problem_list *out, const char *counter, const char *cost);

/** Add that mail waits for a limit of 0 that applies to all receivers. */
void problem_add_if_all_mail_is_held(const struct snapshot *snapshot, struct problem_list *out);
