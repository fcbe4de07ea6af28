/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Keep a throttled counter within its throttle while the nodes' shares are reset.
 *
 * The protocol accounts for the limit of the configuration, and the coordinator divides a throttle
 * (shm/table/throttle.h) within that. An admission or a commit returns a node to its base share of
 * the whole limit. With a limit of 100 that is throttled to 4, each of three nodes could then open
 * 4 connections. So before such a step the node sets a *ceiling* at the share that it has. The
 * ceilings add up to no more than the shares did.
 *
 * After the drain time and the window of a rate limit, no node exceeds its share, so a ceiling is
 * needed no longer. But a window may be a month, and each election begins that time again. So a
 * ceiling also rises to whatever the other nodes leave of the throttle.
 *
 * Only limits that several nodes share get ceilings. For the bridge's thread.
 */
#include "shm/control/control.h"

/** Set the ceiling of a throttled counter to what this node can use of it now. */
void control_ceiling_set_to_current_share(struct control *control, uint32_t index);

/** Set the ceiling to this node's reserve of the throttle, because the node is partitioned. */
void control_ceiling_set_to_reserve(struct control *control, uint32_t index);

/** Remove the ceiling. */
void control_ceiling_lift(struct control *control, uint32_t index);

/** Remove the ceiling if a grant raises the share to `share`. Outside an admission, the coordinator
 * only grants slots that are free under the throttle. */
void control_ceiling_lift_on_grant(struct control *control, uint32_t index, int32_t share);

/** Return how long the events of a rate limit count. 0: it has no ceiling, or is no rate limit. */
uint64_t control_ceiling_window_ms(const struct control *control, uint32_t index);

/** Raise the ceiling to what is left of the throttle, and remove it if that covers the share.
 * @param of_others  what the other nodes have used, or may use */
void control_ceiling_raise(struct control *control, uint32_t index, int64_t of_others);

/** Return whether the commit of the pending limits resets the share. */
bool control_commit_would_reset_share(const struct control *control, uint32_t index);

/** Return whether this node's share is at most the throttle, and no node has a connection open. */
bool control_throttled_counter_is_idle(const struct control *control, uint32_t index);
