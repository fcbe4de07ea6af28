/* SPDX-License-Identifier: MIT */
/*
 * The bridge's side of the ring in which SMTP clients record how their deliveries have ended
 * (shm/table/outcome_ring.h). The ring itself keeps no place for its reader, so the bridge keeps
 * a cursor in struct control. Outcomes that are overwritten before it reads them count as lost.
 */
#include "shm/control/outcomes.h"

#include "shm/control/private.h"

bool control_next_outcome(struct control *control, struct outcome *out) {
    return outcome_ring_next(&control->handle->segment, &control->outcomes, out);
}

uint64_t control_lost_outcomes(const struct control *control) {
    return control->outcomes.lost;
}
