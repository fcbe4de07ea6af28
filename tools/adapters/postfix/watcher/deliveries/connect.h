/* SPDX-License-Identifier: MIT */
#pragma once
/** The request "connect", which a job makes for each address that Postfix tries. */
#include "tools/adapters/postfix/watcher/deliveries/job.h"

/** Answer "connect", unless the job waits. */
void connect_try_to_admit(struct job *job);
