/* SPDX-License-Identifier: MIT */
#pragma once
/** Propose an earlier configuration again, because other members have promised it. */
#include "bridge/daemon/internal.h"

/** Note whether a heartbeat may make this node propose an earlier configuration again. */
void daemon_check_heartbeat_for_promise(struct daemon *daemon,
                                        const struct core_heartbeat *heartbeat);

/** Propose an earlier configuration again if another member has promised it. If no member has, or
 * can have, load the waiting file. */
void daemon_proposals_tick(struct daemon *daemon);
