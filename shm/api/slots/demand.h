/* SPDX-License-Identifier: MIT */
#pragma once
/** When a caller is refused a slot, let the bridge know which counters it needs, so that the bridge
 * asks the coordinator for larger shares of them. */
#include "shm/api/slots/all_or_nothing.h"

/** Why a counter has no capacity for a caller. */
enum shortage {
    SHORT_OF_SHARE, /* the cluster has capacity, so a larger share would help */
    SHORT_FULL,     /* the whole limit is in use, by the latest sum over all nodes */
    SHORT_CLOSED,   /* the limit must rise first: it is 0, or too low for the message */
};

/** Classify the counter at `position`, which has no capacity.
 * @param recipients  as in struct waiter */
enum shortage demand_classify_shortage(const slotshare *handle, const slotshare_counters *counters,
                                       uint32_t position, uint32_t recipients);

/** Ask the bridge for a larger share of a counter. */
void request_larger_share(const struct segment *segment, uint32_t index);

/** Record that the counter at `position` has refused the caller, and ask the bridge for a larger
 * share. */
void demand_record_refusal(slotshare *handle, struct thread *self,
                           const slotshare_counters *counters, const struct waiter *waiter,
                           uint32_t position);

/** Request from the bridge what a connection needs that the counter at `refused` has refused. When
 * this counter has a free slot, the connection also needs one of each counter before it, so this
 * node must keep or get those. Ignore the counters after it until then, and also those before
 * it if no share would help. Rule 37 of protocol-rules.md. */
void demand_request_needed_shares(const slotshare *handle, const slotshare_counters *counters,
                                  const struct waiter *waiter, uint32_t refused);

/** Let the bridge know how many events a message needs at once, from each rate limit up to the one
 * that has refused it. */
void demand_record_message_size(const slotshare *handle, const slotshare_counters *counters,
                                const struct waiter *waiter);
