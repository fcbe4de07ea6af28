/* SPDX-License-Identifier: MIT */
#pragma once
/** The bridge's side of the ring of outcomes. It begins to read with its first call. */
#include "shm/control/control.h"
#include "shm/table/outcome_ring.h"

/** As outcome_ring_next(). The texts are valid until the next call. */
bool control_next_outcome(struct control *control, struct outcome *out);

/** Return how many outcomes this bridge has missed. */
uint64_t control_lost_outcomes(const struct control *control);
