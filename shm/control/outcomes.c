/* SPDX-License-Identifier: MIT */
/* The bridge reads the ring of outcomes with a cursor that it keeps in struct control. */
#include "shm/control/outcomes.h"

#include "shm/control/private.h"

bool control_next_outcome(struct control *control, struct outcome *out) {
    return outcome_ring_next(&control->handle->segment, &control->outcomes, out);
}

uint64_t control_lost_outcomes(const struct control *control) {
    return control->outcomes.lost;
}
