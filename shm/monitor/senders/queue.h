/* SPDX-License-Identifier: MIT */
#pragma once
/** The queued mail of a sender, as "queue" in the JSON of sender_view.h. */
#include "shm/monitor/snapshot.h"

/** @param sender  as it counts, or a pattern
 * @param envelope  its own address, as from address_name(); "": none
 * @param limits  its elements of "limits"
 * @return a new object; NULL: no memory */
json_t *sender_queue_json(const struct snapshot *snapshot, const char *sender, const char *envelope,
                          const json_t *limits);
