/* SPDX-License-Identifier: MIT */
#pragma once
#include <stdlib.h>

#include "bridge/daemon/base/usage_table.h"

/** Free a table with all its names, which no member uses any more. NULL is ignored. */
static inline void usage_destroy(struct usage_table *totals) {
    const struct usage_table_range all = {0, USAGE_COUNTERS_MAX};
    for (uint32_t i = 0; totals != NULL && i < CORE_MEMBERS_MAX; i++) {
        usage_forget_member(totals, i);
    }
    for (int i = 0; totals != NULL && i < 2; i++) {
        usage_expire(totals, all, 0);
    }
    free(totals);
}
