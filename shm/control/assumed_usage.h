/* SPDX-License-Identifier: MIT */
#pragma once
/** Count usage that a host may have had, but has no record of. Private to shm/control. */
#include "shm/control/private.h"

/** Raise a quota to what control_set_assumed_usage() says. */
void assumed_usage_apply(struct control *control, uint32_t index,
                         const struct counter_setup *setup);

/** Note for monitoring that a part of what a quota counts is only assumed. */
void assumed_usage_note(struct control *control, uint32_t index,
                        const struct control_assumption *part);

/** Return whether assumed_usage_note() has noted anything about this generation of a counter. */
static inline bool assumed_usage_has_notes(const struct sample *sample, uint32_t generation) {
    return sample->assumed_in == generation;
}

/** Read the parts that still count. @return their number */
uint32_t assumed_usage_read(const struct control *control, uint32_t index, uint32_t in_use,
                            struct control_assumption out[CONTROL_ASSUMPTIONS]);

#define ALL_CAUSES UINT32_MAX

/** Add them up. causes: a bit for each enum control_cause to include */
struct control_assumed_sum assumed_usage_sum(const struct control *control, uint32_t index,
                                             uint32_t in_use, uint32_t causes);
