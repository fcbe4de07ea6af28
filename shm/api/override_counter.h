/* SPDX-License-Identifier: MIT */
#pragma once
/** Make and end throttles (throttle.h) for an operator. This needs no agreement, so it works in a
 * cluster, too. */
#include "shm/api/handle.h"

/** Return whether these names are those of one of the counters of a [limit]. */
bool override_names_one_counter(const struct slotshare_section *names);

/** Lower such a counter.
 * @param wanted  its limit, ms and until count
 * @return as slotshare_override_set() */
int override_counter_set(slotshare *handle, const struct slotshare_section *names,
                         const struct conf_override *wanted, const struct error_text *error);

/** End the throttles of the counters with these names. The name of a [limit] alone means all of its
 * counters, and NULL all that there are.
 * @param ended  their number
 * @return as slotshare_override_clear(); SLOTSHARE_ECONFIG only if override_names_one_counter() */
int override_counter_clear(slotshare *handle, const struct slotshare_section *names,
                           uint32_t *ended, const struct error_text *error);
