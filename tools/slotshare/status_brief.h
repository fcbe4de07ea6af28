/* SPDX-License-Identifier: MIT */
#pragma once
/** What `slotshare status` shows on a terminal: is anything wrong, what waits, and until when? */
#include "shm/monitor/health/list.h"
#include "tools/slotshare/bridge_client.h"

/** @param status  the answer of the bridge, or what stands for it on a single host */
void status_print_brief(const struct bridge_client *client, const json_t *status,
                        const struct snapshot *snapshot, const struct problem_list *problems);
