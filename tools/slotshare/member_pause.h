/* SPDX-License-Identifier: MIT */
#pragma once
/** Begin or end a pause on a member whose bridge is down (shm/api/local_pause.h). Both functions
 * return an exit status; -1: nothing has changed, so ask the bridge. */
#include "tools/slotshare/bridge_client.h"
#include "tools/slotshare/commands.h"

/** @param section  NULL: clear all */
int member_pause_override(const struct bridge_client *client,
                          const struct slotshare_section *section,
                          const struct conf_override *override);

int member_pause_drain(const struct bridge_client *client, bool drain);
