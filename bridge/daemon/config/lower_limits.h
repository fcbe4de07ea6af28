/* SPDX-License-Identifier: MIT */
#pragma once
/** Apply the lower limits of a waiting configuration, and closed hours, on this host alone. */
#include "bridge/daemon/internal.h"

/** If the ceiling is due (due.ceiling), make it again: enforce on this host the lower limits of the
 * queued configuration, and the opening hours as of the present minute. */
void daemon_enforce_queued_lower_limits(struct daemon *daemon);
/** Close all limits that have opening hours in a segment that was just created, until the members
 * agree on the time. Call it only before the main loop has begun to serve a segment. */
void daemon_close_scheduled_limits(struct daemon *daemon);
