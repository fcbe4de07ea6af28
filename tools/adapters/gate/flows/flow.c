/* SPDX-License-Identifier: MIT */
/* The life of a flow (flow.h): its creation, the changes of its stage and claim, and the sweep
 * that checks all flows and frees the ended ones. The helpers that both modes need for replies
 * and limits are here, too.
 *
 * A flow that ends is only marked FLOW_GONE, so pointers to it stay valid until a sweep frees it,
 * as its last step. `flow_count` and `waiting_count` follow the changes of stage, and
 * `gate_segment.uses` follows those of the claim. */
#include "tools/adapters/gate/flows/flow.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/invariant.h"
#include "conf/base/sender.h"
#include "shm/system/clock.h"

CDS_LIST_HEAD(flows);
size_t flows_max = FLOWS_MAX;
static size_t flow_count;    /* the flows that are not FLOW_GONE */
static size_t waiting_count; /* the flows in FLOW_WAITING */

/* ---- the list ---- */

struct flow flow_init_for_network_path(const struct path *path) {
    const union address *to = &path->tuple.to;
    struct flow flow = {.path = *path, .active_at = clock_ms()};

    gate_binding_of_address(&path->outer, flow.binding);

    /* Until the flow has names, the receiver's address stands for both its host and its domain. */
    ip_format_address(to->any.sa_family, ip_bytes(&to->any), flow.names.host);
    memcpy(flow.names.domain, flow.names.host, NAME_BYTES);
    return flow;
}

struct flow *flow_add(const struct flow *initial) {
    if (flow_count >= flows_max) {
        return NULL;
    }

    /* The mode's part follows the flow in the same allocation. */
    struct flow *flow = calloc(1, sizeof *flow + settings.mode->part_size);
    if (flow == NULL) {
        return NULL;
    }
    *flow = *initial;
    flow->wire = (void *)(flow + 1); /* this also sets `relayed`, which is in the same union */
    flow->since = clock_ms();

    cds_list_add_tail(&flow->place, &flows);
    flow_count++;
    if (flow->stage == FLOW_WAITING) {
        waiting_count++;
    }
    return flow;
}

bool flows_are_waiting(void) {
    return waiting_count > 0;
}

static bool claim_uses_segment(enum flow_claim claim) {
    return claim == CLAIM_QUEUED || claim == CLAIM_HELD;
}

void flow_set_claim(struct flow *flow, enum flow_claim claim) {
    if (claim_uses_segment(flow->claim)) {
        gate_segment.uses -= 1;
    }
    if (claim_uses_segment(claim)) {
        gate_segment.uses += 1;
    }

    flow->claim = claim;
    flow->is_dirty = true;
}

void flow_release_slot(struct flow *flow, enum flow_claim claim) {
    if (flow->claim == CLAIM_QUEUED) {
        (void)slotshare_queue_cancel(gate_segment.queue, flow);
    } else if (flow->claim == CLAIM_HELD) {
        (void)slotshare_release(gate_segment.handle, flow->slot);
    }

    booking_cancel(&flow->booking);
    flow_set_claim(flow, claim);
}

void flow_set_stage(struct flow *flow, enum flow_stage stage) {
    INVARIANT(flow->stage != FLOW_GONE);
    INVARIANT(stage != FLOW_WAITING || flow->stage == FLOW_PARKED);
    /* To connect, a flow needs a claim of HELD, BORROWED or NEEDLESS. */
    INVARIANT(stage != FLOW_CONNECTING ||
              (flow->stage == FLOW_WAITING && flow->claim > CLAIM_QUEUED));

    if (stage == FLOW_GONE) {
        settings.mode->ended(flow);
        flow_count--;
    }

    /* A flow has no slot in these stages: WAITING, PARKED, ENDING and GONE. */
    if (stage == FLOW_WAITING || stage >= FLOW_PARKED) {
        first_message_cancel_reservation(flow);
        flow_release_slot(flow, stage == FLOW_WAITING ? CLAIM_MISSING : CLAIM_NEEDLESS);
    }

    if (flow->stage == FLOW_WAITING) {
        waiting_count -= 1;
    }
    if (stage == FLOW_WAITING) {
        waiting_count += 1;
    }

    flow->stage = stage;
    flow->since = clock_ms();
    flow->is_dirty = true;
}

void flow_end(struct flow *flow) {
    if (flow->stage != FLOW_GONE) {
        flow_set_stage(flow, FLOW_GONE);
    }
}

void flows_sweep(void) {
    const int64_t now = clock_ms();
    struct flow *flow, *next;

    admission_begin_sweep();

    /* Open connections without a slot come first in the list, so they are the first to get one. */
    cds_list_for_each_entry(flow, &flows, place) {
        if (flow->stage != FLOW_GONE) {
            settings.mode->check(flow, now);
        }
        if (flow->stage != FLOW_GONE) {
            admission_check_flow(flow, now);
        }
    }

    eviction_sweep(now);

    cds_list_for_each_entry_safe(flow, next, &flows, place) {
        if (flow->stage == FLOW_GONE) {
            cds_list_del(&flow->place);
            free(flow);
        }
    }
}

/* ---- replies ---- */

void flow_log_end(const struct flow *flow, const char *reason) {
    static int64_t quiet_until;

    if (clock_ms() >= quiet_until) {
        quiet_until = clock_ms() + CHECK_MS;
        service_log("%s to %s: %s", identity_split(flow->binding).binding, flow->names.host,
                    reason);
    }
}

void flow_format_421(char out[PACKET_TEXT_MAX], const struct flow *flow, const char *code,
                     const char *reason) {
    (void)snprintf(out, PACKET_TEXT_MAX, "421 %s slotshare: %.150s: %.300s\r\n", code,
                   flow->names.host, reason);
}

void flow_report_reply(struct flow *flow, const char *line) {
    enum { REPORTS_MAX = 200 }; /* each report costs time */

    if (flow->claim == CLAIM_HELD && flow->reports < REPORTS_MAX) {
        flow->reports++;
        (void)slotshare_report(gate_segment.handle, flow->slot, line);
    }
}

/* ---- limits ---- */

struct slotshare_connection flow_connection_names(const struct flow *flow) {
    return (struct slotshare_connection){
        .binding = flow->binding, .domain = flow->names.domain, .host = flow->names.host};
}

const struct flow_limits *flow_look_up_limits(const struct flow *flow) {
    static struct flow_limits limits;
    const struct slotshare_connection to = flow_connection_names(flow);

    if (gate_segment.result != SLOTSHARE_OK ||
        slotshare_explain(gate_segment.handle, &to, &limits.why) != SLOTSHARE_OK) {
        limits.why.count = 0;
    }
    limits_from_explanation(gate_segment.handle, &to, &limits.why, &limits.view);
    return &limits;
}
