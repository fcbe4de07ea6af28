/* SPDX-License-Identifier: MIT */
#pragma once
/** What `slotshare status` shows: is anything wrong, what waits, and until when? */
#include "shm/monitor/health/list.h"

/** @param status  the answer of the bridge, or what stands for it on a single host
 * @param may_be_ok  false: mail is stopped or unlimited, or nothing could be found out
 * @param lists_all  leave out no override and no quota */
void status_print_brief(const json_t *status, const struct snapshot *snapshot,
                        const struct problem_list *problems, bool may_be_ok, bool lists_all);
