/* SPDX-License-Identifier: MIT */
#pragma once
/** Keep the throttled counters in the state directory, so that they survive a boot of
 * all nodes. */
#include "bridge/daemon/internal.h"

/** Write the throttles to disk if one has changed, at most once a second. */
void daemon_throttles_store(struct daemon *daemon);

/** Load the throttles that have not ended into a new segment. Call it before the node has a
 * session. */
void daemon_throttles_restore(struct daemon *daemon);
