/* SPDX-License-Identifier: MIT */
#pragma once
/** Apply the lower limits of a waiting configuration, and closed hours, on this host alone. */
#include "bridge/daemon/internal.h"

/** Enforce the lower limits of the queued configuration on this host, if it has changed
 * (due.ceiling). */
void daemon_enforce_queued_lower_limits(struct daemon *daemon);
/** Close all hours in a segment that was just created, until the members agree on the time. */
void daemon_close_scheduled_limits(struct daemon *daemon);
