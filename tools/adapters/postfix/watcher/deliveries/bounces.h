/* SPDX-License-Identifier: MIT */
#pragma once
/** Count the recipients that bounce in their sender's limits. */
#include "tools/adapters/postfix/watcher/deliveries/job.h"

/** Answer "bounce", if that is possible by now. */
void bounces_try_to_admit(struct job *job);
