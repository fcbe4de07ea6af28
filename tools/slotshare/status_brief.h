/* SPDX-License-Identifier: MIT */
#pragma once
/** What `slotshare status` shows on a terminal: is anything wrong, what waits, and until when? */
#include "shm/monitor/health/list.h"

/** @param status  the answer of the bridge, or what stands for it on a single host
 * @param has_headline  a line about stopped mail has taken the place of "OK" */
void status_print_brief(const json_t *status, const struct snapshot *snapshot,
                        const struct problem_list *problems, bool has_headline);
