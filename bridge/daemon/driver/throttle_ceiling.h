/* SPDX-License-Identifier: MIT */
#pragma once
/** Decide when throttled counters get a ceiling on this node, and when it ends. The reason is in
 * shm/control/ceiling.h. */
#include "bridge/daemon/internal.h"

enum { BASE_SHARE_AGAIN = -1 };

/** Set or lift the ceiling of a throttled counter before its share is set.
 * @param share  the new one, or BASE_SHARE_AGAIN if the counter returns to its base share */
void daemon_update_ceiling_for_new_share(struct daemon *daemon, uint32_t index, int32_t share);

/** Set ceilings on the throttled counters before the pending limits are committed in the
 * segment. */
void daemon_set_ceilings_before_commit(struct daemon *daemon);

/** Adjust or lift the ceiling. Call this regularly for each throttled counter that the nodes
 * share. */
void daemon_review_throttle_ceiling(struct daemon *daemon, const struct throttle_entry *throttle);
