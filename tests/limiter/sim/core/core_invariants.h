/* SPDX-License-Identifier: MIT */
/* What must hold of a core's data between two events, whatever its driver and the others do. */
#pragma once

#include "bridge/core/internal.h"

/* What the last check has seen. Begin with zeros for each new core. */
struct core_history {
    uint64_t epoch, digest;
    struct core_term term;
    uint64_t promised_epoch, promised_digest; /* 0: there was no promise */
};

/* Call this when the core has no action left.
 * @return the first invariant that does not hold; NULL: all do */
const char *core_broken_invariant(const struct core *core, struct core_history *history);

/* Rule 15: return true if no share that the member can still apply exceeds its `outstanding`. */
bool core_counts_grants_of_member(const struct core *coordinator, const struct core *member);
