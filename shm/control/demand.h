/* SPDX-License-Identifier: MIT */
#pragma once
/** Estimate how much of a counter this node wants. Private to shm/control. */
#include "shm/control/private.h"

/** Return what is in use, and the callers that wait or were refused recently. A single caller that
 * tries again and again looks like many. So refusals count for at most what is in use plus two.
 * That lets a host without slots double its share with each round trip.
 * control->name must have the name of the counter. */
int32_t control_estimate_demand(struct control *control, uint32_t index, int32_t in_use);

/** Return the slots for priority callers. Which of the held slots are theirs is not known. So while
 * one of them waits, this is all that is in use, plus what they need. After that, they keep what
 * stays in use for RECENT_MS. */
int32_t control_priority_demand(struct control *control, uint32_t index, int32_t in_use);
