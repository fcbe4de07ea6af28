/* SPDX-License-Identifier: MIT */
#pragma once
/** Let autoscaled hosts join and leave the cluster by themselves. */
#include "bridge/daemon/internal.h"

/** Add this node to the members if it is new, and its file lets it join by itself. */
void daemon_auto_join_start(struct daemon *daemon, const struct conf *file);
/** If this node is the coordinator, add nodes that have connected and may join. */
void daemon_auto_join_tick(struct daemon *daemon);
/** Begin to leave the cluster, because this bridge ends.
 * @return false: this node stays a member */
bool daemon_leave_begin(struct daemon *daemon);
/** Continue to leave the cluster. @return false: done */
bool daemon_leave_continue(struct daemon *daemon);
