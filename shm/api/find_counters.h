/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Look up the counters that limit a connection or a message, by its binding, domain and MX host,
 * and create those that do not exist yet.
 */
#include <stdbool.h>

#include "conf/ruleset/ruleset.h"
#include "shm/api/handle.h"

/** Find or create the counter of a limit, and revalidate its cap.
 * @return SLOTSHARE_OK, SLOTSHARE_ECOUNTERS, SLOTSHARE_EDAMAGED */
int find_or_create_counter(slotshare *handle, struct thread *self,
                           const struct ruleset_match *match, uint32_t *index,
                           uint32_t *generation);

/** Find the counters that apply to a message in this connection. All of them are rate limits.
 * @return as slotshare_counters_find(); SLOTSHARE_ERECIPIENTS, which slotshare_refused()
 * explains */
int find_message_counters(slotshare *handle, const struct slotshare_connection *connection,
                          uint32_t recipients, slotshare_counters *counters);

/** Leave out the counters of a message that count at its other stage.
 * @param stages  SLOTSHARE_COUNT_ATTEMPT, SLOTSHARE_COUNT_ACCEPTED, or both */
void keep_only_limits_of_stages(const slotshare *handle, unsigned stages,
                                slotshare_counters *counters);

/** Find the counters of a connection, and those of its first message.
 * @param recipients  of that; 0: do as slotshare_counters_find()
 * @return as find_message_counters() */
int find_counters_of_connection(slotshare *handle, const struct slotshare_connection *connection,
                                uint32_t recipients, slotshare_counters *counters);

/** Return whether a limit can never admit so many recipients, even if a higher one applies before
 * its commit. */
bool recipients_can_never_fit_limit(const struct segment *segment,
                                    const struct ruleset_match *match, uint32_t recipients);
