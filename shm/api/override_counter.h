/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * An operator's override of a single counter, which is stored as a throttle (throttle.h). A
 * throttle only lowers a limit, so it needs no agreement among the members of a cluster.
 */
#include "shm/api/handle.h"

/** Return whether these names select a single counter of a [limit], and not a whole section. */
bool override_names_one_counter(const struct slotshare_section *names);

/** Throttle the counter that these names select.
 * @param wanted only its limit, ms and until are used
 * @return as slotshare_override_set() */
int override_counter_set(slotshare *handle, const struct slotshare_section *names,
                         const struct conf_override *wanted, const struct error_text *error);

/** End the throttles of the counters with these names. The name of a [limit] alone means all of its
 * counters, and NULL all that there are.
 * @param ended  their number
 * @return as slotshare_override_clear(); SLOTSHARE_ECONFIG only if override_names_one_counter() */
int override_counter_clear(slotshare *handle, const struct slotshare_section *names,
                           uint32_t *ended, const struct error_text *error);

/** Just before a commit, end the overrides of the counters that it removes. Otherwise they would
 * apply again if their limit returned. */
void override_counter_end_with_limits(const struct segment *segment);
