/* SPDX-License-Identifier: MIT */
#pragma once
/** The overrides and drains in the answer of `slotshare status`. */
#include "shm/monitor/health/list.h"

/** Print each override under which mail waits, a few others, and the number of the rest.
 * @param status  the answer of the bridge, or what stands for it on a single host */
void status_print_overrides(const json_t *status, const struct snapshot *snapshot,
                            const struct problem_list *problems, bool lists_all);
