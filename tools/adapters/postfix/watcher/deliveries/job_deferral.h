/* SPDX-License-Identifier: MIT */
#pragma once
/** The early retry of a job's message. job.h declares job_defer() and job_refuse(). */
#include "tools/adapters/postfix/watcher/deliveries/job.h"

/** Have Postfix defer the recipient that it would bounce, and all further ones of the job. */
void job_refuse_bounce(struct job *job, const struct route *route);

/** The job has ended on its detour. Postfix does not come back to the host that the job was turned
 * away from, so the watcher retries the message. */
void job_retry_after_detour(const struct job *job);
