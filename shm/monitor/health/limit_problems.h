/* SPDX-License-Identifier: MIT */
#pragma once
/** The entry of one limit in the list of problems. list.h declares the parts of its wording. */
#include "shm/monitor/health/list.h"

/** Add the entry of a counter that delays mail, or else the note that it is overridden. */
void problem_add_for_limit(const struct snapshot *snapshot, const struct counter_row *row,
                           int64_t warn_after_ms, struct problem_list *out);

/** Add the note for a counter for which snapshot_quota_is_low(). */
void problem_add_low_quota_note(const struct slotshare_counter_stat *stat,
                                struct problem_list *out);
