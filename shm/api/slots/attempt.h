/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * One attempt to acquire the slots of a connection, with fairness among callers. all_or_nothing.h
 * only checks the limits. This layer first lets those callers go ahead that have priority, whose
 * turn it is, or that have claimed capacity of a rate limit. If the attempt is refused, it finds
 * the counter that is to blame, and registers the caller's own priority or claim there.
 */
#include "shm/api/slots/all_or_nothing.h"

/** Return whether `first` lists the binding of the waiter for the counter at `position`. */
bool waiter_has_priority(const slotshare *handle, const slotshare_counters *counters,
                         struct waiter *waiter, uint32_t position);

/** Try to acquire, and try again if something has changed that can admit the caller.
 * @return as slotshare_counters_acquire(); on SLOTSHARE_FULL, waiter->refused is the counter that
 *         refused. */
int try_acquire_all(slotshare *handle, struct thread *self, const slotshare_counters *counters,
                    struct waiter *waiter, slotshare_slot *out);

/** Return the set of counters at which the binding of a connection has priority, as in
 * waiter.priority. */
uint32_t find_priority_counters(const slotshare *handle, const slotshare_counters *counters);

/** Announce that a caller wants the next slot of the counter at `position` (priority.h). */
void waiter_register_priority(const slotshare *handle, const struct thread *self,
                              const slotshare_counters *counters, uint32_t position,
                              uint32_t recipients, bool listed);

/** As pacing_find(), and remember for may_be_paced() if no pace knows the stream.
 * @param key  of the connection's counters */
struct pace_hold find_pace_of_names(const slotshare *handle, struct thread *self,
                                    const struct slotshare_connection *connection, uint64_t key,
                                    struct ruleset_match *match);
