/* SPDX-License-Identifier: MIT */
#pragma once
/** The health checks that judge by the outcome: mail that does not leave although no limit holds it
 * back, whatever the cause is. They also pass on the warnings of the holders of slots. */
#include "shm/monitor/health/list.h"

/** Add the problems in the reports of this host (shm/monitor/mail/reports.h). */
void problems_detect_in_mail_reports(const json_t *reports, struct problem_list *out);
