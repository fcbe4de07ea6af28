/* SPDX-License-Identifier: MIT */
#pragma once
/** The ring of the receivers' recent complaints. Private to the files behind report_reply.h. */
#include "shm/api/report_reply.h"

enum {
    REFUSAL_LIFETIME_MS = 300000, /* how long a refusal counts towards a throttle */
};

/** The values of report.node. */
enum { FROM_WORKER = 0, FROM_BRIDGE = 1 };

/** report.record and report.accepted are stored plus 1, so that 0 can mean none. */
static inline uint32_t report_encode_optional(uint32_t value) {
    return value + 1;
}

/** Go through the reports about a counter from the time `since` on.
 * @param counter_id  its counter_unique_id()
 * @param open        its open connections; raised to the highest number that a report has seen
 * @return whether enough different connections were refused for a throttle */
bool reply_ring_weigh_refusals(const struct segment *segment, uint64_t counter_id, uint64_t since,
                               uint32_t *open);

/** Return how many of this node's open connections under a counter the receiver has not refused.
 * @param latest  the report that is being made, which is not in the ring yet
 * @param limit   the counter's limit in force, which may be SLOTSHARE_UNLIMITED */
uint32_t reply_ring_count_accepted(const struct segment *segment, uint32_t index,
                                   const struct report *latest, int32_t limit);

/** Return the time from which replies count again after this throttle, on clock_boot().
 * @param observed  the counter's limit is not enforced */
uint64_t reply_hold_down_end(const struct conf_override *throttle, bool observed);

/** Store a complete report, and wake the bridge, which forwards it. */
void reply_ring_store(const struct segment *segment, const struct report *report, uint64_t now);
