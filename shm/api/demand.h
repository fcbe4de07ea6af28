/* SPDX-License-Identifier: MIT */
#pragma once
/** Tell the bridge what refused callers need, so that it requests shares from the cluster. */
#include "shm/api/take.h"

/** Request slots of a counter from the bridge. */
void take_request_slots(const struct segment *segment, uint32_t index);

/** After a refusal by counter number `at`: count it, and request slots from the bridge.
 * @param recipients  as in struct waiter */
void take_refused(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                  uint32_t at, uint32_t recipients);

/** Request from the bridge what a connection needs that counter number `refused` has refused. When
 * this counter has a free slot, the connection also needs one of each counter before it, so this
 * node must keep or get those. Ignore the counters after it until then, and also those before
 * it if no share would help. Rule 37 of protocol.md. */
void take_request_needed(const slotshare *handle, const slotshare_counters *counters,
                         uint32_t refused, uint32_t recipients);

/** Let the bridge know how many starts a message needs at once, from each rate up to the one that
 * has refused it. */
void take_note_demand(const slotshare *handle, const slotshare_counters *counters,
                      const struct waiter *waiter);
