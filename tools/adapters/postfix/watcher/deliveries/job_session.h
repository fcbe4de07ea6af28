/* SPDX-License-Identifier: MIT */
#pragma once
/** What the shim reports about the SMTP session of a job. */
#include "tools/adapters/postfix/watcher/deliveries/job.h"

/** Handle a request that needs no answer. @return true: the connection has taken `copy` */
bool job_handle_notification(struct job *job, struct connection *connection,
                             const struct request *request, int copy);
