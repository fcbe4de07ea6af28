/* SPDX-License-Identifier: MIT */
#pragma once
/** Let the running members use all of a lowered limit while another member is down. */
#include "bridge/daemon/internal.h"

/** If this node is the coordinator, set which members are absent in the proposal. Any other
 * member empties a list that the coordinator has not signed for some time. */
void daemon_update_absent_members(struct daemon *daemon);
