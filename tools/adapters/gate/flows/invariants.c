/* SPDX-License-Identifier: MIT */
/* Check what must be true of the flows after each event and each sweep, whatever programs and
 * receivers do: each flow holds only what its stage allows (flow.h), and the counts that other
 * files maintain agree with the list. Only test builds make these checks. */
#include "base/invariant.h"
#include "tools/adapters/gate/flows/flow.h"

static void check_flow(const struct flow *flow) {
    if (flow->stage == FLOW_WAITING) {
        INVARIANT(flow->claim == CLAIM_MISSING || flow->claim == CLAIM_QUEUED);
    }
    if (flow->stage >= FLOW_PARKED) { /* PARKED, ENDING or GONE */
        INVARIANT(flow->claim == CLAIM_NEEDLESS);
        INVARIANT(flow->paid_at == 0);
    }
    if (booking_is_reserved(&flow->booking)) {
        INVARIANT(flow->claim == CLAIM_HELD);
        INVARIANT(flow->payment == PAYMENT_OWED);
    }
}

void invariants_check_flows(void) {
    if (!CHECKS_INVARIANTS) {
        return;
    }

    int64_t uses = 0;
    int64_t bookings = 0;
    bool any_waits = false;
    const struct flow *flow;
    cds_list_for_each_entry(flow, &flows, place) {
        check_flow(flow);
        if (flow->claim == CLAIM_QUEUED || flow->claim == CLAIM_HELD) {
            uses++;
        }
        if (booking_is_reserved(&flow->booking)) {
            bookings++;
        }
        if (flow->stage == FLOW_WAITING) {
            any_waits = true;
        }
    }

    INVARIANT(uses == gate_segment.uses);
    INVARIANT(bookings == booking_count());
    INVARIANT(any_waits == flows_are_waiting());
}
