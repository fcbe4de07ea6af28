/* SPDX-License-Identifier: MIT */
#pragma once
/** The steps that the walks over the counters share (visit.c). Private to shm/control. */
#include "shm/control/private.h"

/** Add a counter to control->used, unless this walk has found it before. */
void control_record_counter_in_use(struct control *control, uint32_t index, uint64_t held_ms);

/** List the counters with slots in use. This reads slots, not counters, because there can be many
 * more counters. Rate limits have no slots, and are read in slices. */
void control_list_counters_in_use(struct control *control);

/** Runs before a counter is read, and may update it. @return whether to visit it */
typedef bool (*counter_filter)(const struct segment *segment, uint32_t index);

/** Visit the counters of a list, until the visitor wants to stop. @param filter  NULL: all */
void control_visit_counter_list(struct control *control, const uint32_t *list, uint32_t count,
                                counter_filter filter, control_visitor visit, void *arg);

/** Return whether more of a counter is in use than its base share under the pending limits. */
bool control_exceeds_pending_share(const struct segment *segment, uint32_t index);
