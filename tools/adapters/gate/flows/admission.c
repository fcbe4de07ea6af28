/* SPDX-License-Identifier: MIT */
/* Admission: from a flow's request to its slot, or to its refusal. These are tried in order:
 *   1. A slot that the flow's program has acquired itself (borrowing.c).
 *   2. No slot at all, if the receiver is a container of this host that no limit names.
 *   3. A slot of the library. If none is free, the flow waits in the library's queue.
 * Under a limit for messages, the request also reserves or counts the flow's first message. The
 * flow's `payment` says which (flow.h), and first_message.c explains why.
 *
 * Each sweep repeats the request of a flow that has neither a slot nor a place in the queue. A
 * flow is refused when --wait is over, or as soon as it cannot get a slot before then. */
#include "shm/system/clock.h"
#include "tools/adapters/gate/flows/flow.h"

static const char no_slot_reason[] = "no slot is free, try again later";

/* ---- getting a slot ---- */

enum { ONE_RECIPIENT = 1, NO_WAIT = 0, NO_TIMEOUT = -1, NO_FD = -1 };

/* The last program that was found to have no slot to lend in this sweep; 0: none. Its other queued
 * flows need not search again. */
static pid_t owner_without_spare_slot;

/* Give the flow its claim. A waiting flow may then connect. Any other flow is under way already,
 * and has only replaced a slot that it had lost. */
static void admit_flow(struct flow *flow, enum flow_claim claim) {
    const bool is_new = flow->stage == FLOW_WAITING;

    flow_set_claim(flow, claim);
    if (is_new) {
        if (claim != CLAIM_HELD) {
            flow->payment = PAYMENT_NONE;
        }
        flow_set_stage(flow, FLOW_CONNECTING);
        flow->active_at = flow->since;
    }
    settings.mode->admitted(flow, is_new);
}

/* Admit the flow on a slot of its own program. Return false if there is none to borrow. */
static bool try_borrow_slot(struct flow *flow) {
    const enum loan loan = borrowing_find_programs_free_slot(flow, &flow->borrowed_counter);

    if (loan == LOAN_POSSIBLE) {
        flow_release_slot(flow, CLAIM_MISSING);
        admit_flow(flow, CLAIM_BORROWED);
    } else if (loan == LOAN_NO_SLOT) {
        owner_without_spare_slot = flow->slot_owner;
    }
    return loan == LOAN_POSSIBLE;
}

/* Store the library's result of a request, which is no longer queued, and admit the flow if it
 * has got a slot. */
static void admit_if_acquired(struct flow *flow, int result) {
    flow->result = result;
    flow_set_claim(flow, CLAIM_MISSING);
    gate_segment_note_result(result);
    if (result == SLOTSHARE_OK) {
        admit_flow(flow, CLAIM_HELD);
    }
}

/* Mail for a container of this host, as from a proxy for inbound mail, is not outgoing. It counts
 * only if a limit names it. */
static bool flow_is_exempt(const struct flow *flow, const struct slotshare_explanation *limits) {
    for (uint32_t i = 0; i < limits->count; i++) {
        if (limit_is_for_specific_receiver(&limits->counter[i])) {
            return false;
        }
    }
    return host_networks_contain_address(flow->path.route.device, &flow->path.tuple.to);
}

/* If another flow has counted a message and not sent it, try to acquire a slot for that message
 * without waiting. Return whether the flow was admitted. */
static bool acquire_with_prepaid_message(struct flow *flow) {
    const struct slotshare_connection to = flow_connection_names(flow);
    slotshare_slot slot;

    if (!first_message_can_use_prepaid(flow)) {
        return false;
    }
    if (slotshare_acquire(gate_segment.handle, &to, &slot) != SLOTSHARE_OK) {
        return false;
    }

    flow_release_slot(flow, CLAIM_MISSING);
    flow->slot = slot;
    first_message_use_prepaid(flow);
    admit_if_acquired(flow, SLOTSHARE_OK);
    return true;
}

static bool has_connection_rate_limit(const struct limits_view *limits) {
    for (unsigned i = 0; i < limits->count; i++) {
        if (limits->bound[i].window_ms != 0 && !bound_counts_messages(&limits->bound[i])) {
            return true;
        }
    }
    return false;
}

/* Try to get a slot without counting the first message yet: see first_message.c. Return true if the
 * flow was admitted, or must wait for the next sweep. Return false if the caller must go on to
 * ask the library, in the way that `flow->payment` says. */
static bool acquire_and_reserve_message(struct flow *flow, const struct limits_view *limits) {
    const struct slotshare_connection to = flow_connection_names(flow);

    flow->message_key = limits->message_key;
    if (acquire_with_prepaid_message(flow)) {
        return true;
    }

    if (!limits->can_count_later) {
        return false;
    }
    if (booking_find_exhausted_limit(/* own = */ NULL, limits, ONE_RECIPIENT) != NULL) {
        flow->result = SLOTSHARE_FULL; /* the next sweep tries again */
        return true;
    }

    if (slotshare_acquire(gate_segment.handle, &to, &flow->slot) != SLOTSHARE_OK) {
        /* With PAYMENT_AFTER_SLOT, the flow may have to release its slot unused. A limit on the
         * rate of connections would count that slot nevertheless. */
        flow->payment = has_connection_rate_limit(limits) ? PAYMENT_WITH_SLOT : PAYMENT_AFTER_SLOT;
        return false;
    }

    booking_reserve(&flow->booking, limits, ONE_RECIPIENT);
    flow->payment = PAYMENT_OWED;
    admit_if_acquired(flow, SLOTSHARE_OK);
    return true;
}

/* Reserve the first message of a flow that has just got its slot. Return false if its limits
 * have no capacity for a message any more. */
static bool reserve_message_after_wait(struct flow *flow) {
    if (first_message_can_use_prepaid(flow)) {
        first_message_use_prepaid(flow);
        return true;
    }

    const struct limits_view *limits = &flow_look_up_limits(flow)->view;
    if (!limits->can_count_later ||
        booking_find_exhausted_limit(/* own = */ NULL, limits, ONE_RECIPIENT) != NULL) {
        return false;
    }

    booking_reserve(&flow->booking, limits, ONE_RECIPIENT);
    flow->payment = PAYMENT_OWED;
    return true;
}

/* As admit_if_acquired(), but first settle the flow's payment, because that must be known before
 * its SYN passes. */
static void apply_request_result(struct flow *flow, int result) {
    if (result == SLOTSHARE_OK && flow->payment == PAYMENT_WITH_SLOT) {
        flow->payment = PAYMENT_PAID;
        flow->paid_at = clock_ms();
    } else if (result == SLOTSHARE_OK && flow->payment == PAYMENT_AFTER_SLOT) {
        if (!reserve_message_after_wait(flow)) {
            (void)slotshare_release(gate_segment.handle, flow->slot);
            result = SLOTSHARE_FULL;
        }
    }

    admit_if_acquired(flow, result);
}

static bool any_limit_has_waiters(const struct limits_view *limits) {
    for (uint32_t i = 0; i < limits->count; i++) {
        if (limits->bound[i].waiting > 0) {
            return true;
        }
    }
    return false;
}

/* Try to acquire a slot. If none is free and `may_queue` is set, join the library's queue. */
static void ask_library_for_slot(struct flow *flow, bool may_queue) {
    const struct slotshare_connection to = flow_connection_names(flow);
    const bool with_message = flow->payment == PAYMENT_WITH_SLOT;
    int result;

    if (with_message) {
        result = slotshare_acquire_for(gate_segment.handle, &to, ONE_RECIPIENT, &flow->slot,
                                       NO_WAIT, NO_FD);
    } else {
        result = slotshare_acquire(gate_segment.handle, &to, &flow->slot);
    }
    apply_request_result(flow, result);
    if (flow->result != SLOTSHARE_FULL || !may_queue) {
        return;
    }

    if (with_message) {
        result = slotshare_queue_add_for(gate_segment.queue, &to, ONE_RECIPIENT, flow, NO_TIMEOUT);
    } else {
        result = slotshare_queue_add(gate_segment.queue, &to, flow, NO_TIMEOUT);
    }
    if (result == SLOTSHARE_OK) {
        flow_set_claim(flow, CLAIM_QUEUED);
    }
}

/* Get a slot of the gate for the flow. Afterwards the flow is admitted, queued or refused, or it
 * still misses a slot and the next sweep tries again. */
static void acquire_for_flow(struct flow *flow) {
    const struct flow_limits *known = flow_look_up_limits(flow);
    const struct limits_view *limits = &known->view;
    const bool is_new = flow->stage == FLOW_WAITING;

    counting_note_limits(flow, limits);
    if (flow_is_exempt(flow, &known->why)) {
        admit_flow(flow, CLAIM_NEEDLESS);
        return;
    }
    if (is_new && flow->counts == COUNTS_RECIPIENTS &&
        limits_find_exhausted_rate(limits, settings.wait_ms) != NULL) {
        settings.mode->refuse(flow, no_slot_reason);
        return;
    }

    /* An attempt at an address that does not answer takes only a slot that nobody waits for. */
    const bool is_hopeless = admission_standing(flow) == STANDING_HOPELESS;
    if (is_hopeless && any_limit_has_waiters(limits)) {
        return;
    }

    /* A limit for recipients counts a message at DATA, because only then are they known. */
    if (is_new) {
        flow->payment = flow->counts == COUNTS_RECIPIENTS ? PAYMENT_NONE : PAYMENT_WITH_SLOT;
    }

    /* A SYN of TCP Fast Open carries data that cannot be held back, so count its message now. */
    const bool may_reserve_message =
        is_new && flow->counts == COUNTS_MESSAGES && !flow->has_early_data;
    if (may_reserve_message && acquire_and_reserve_message(flow, limits)) {
        return;
    }
    ask_library_for_slot(flow, /* may_queue = */ !is_hopeless);
}

/* Choose the flow's domain and MX host, unless it has them. Return false if they are not known
 * yet. */
static bool try_name_flow(struct flow *flow) {
    if (!flow->is_named && reverse_names_choose(flow)) {
        flow->is_named = true;
        if (flow->stage == FLOW_WAITING && settings.mode->named != NULL) {
            settings.mode->named(flow);
        }
    }
    return flow->is_named;
}

void admission_request_slot(struct flow *flow) {
    flow->result = gate_segment.result;
    if (gate_segment.result == SLOTSHARE_ENOSEGMENT) {
        admit_flow(flow, CLAIM_NEEDLESS); /* there are no limits */
        return;
    }
    if (gate_segment.result != SLOTSHARE_OK) {
        return;
    }

    if (!try_name_flow(flow)) {
        return;
    }
    if (admission_standing(flow) == STANDING_SECOND) {
        return;
    }

    if (!try_borrow_slot(flow)) {
        acquire_for_flow(flow);
    }
}

void admission_handle_granted_slots(struct watcher *self, uint32_t events) {
    struct slotshare_ready ready;
    (void)self;
    (void)events;

    while (slotshare_queue_next(gate_segment.queue, &ready) == SLOTSHARE_OK) {
        struct flow *flow = ready.cookie;
        flow->slot = ready.slot;
        apply_request_result(flow, ready.result);
    }
}

/* ---- waiting for a slot ---- */

/* Return true if a limit of a queued flow cannot admit it within `left_ms`. The limits are
 * looked up only every CHECK_MS, and the answer is false in between. */
static bool check_if_wait_is_futile(struct flow *flow, int64_t now, int64_t left_ms) {
    if (flow->claim != CLAIM_QUEUED || now < flow->look_at) {
        return false;
    }

    flow->look_at = now + CHECK_MS;
    return limits_find_futile(&flow_look_up_limits(flow)->view, left_ms) != NULL;
}

static const char *reason_for_no_slot(const struct flow *flow) {
    if (flow->result >= SLOTSHARE_OK) {
        return no_slot_reason;
    }
    if (flow->result == gate_segment.result) {
        return gate_segment.reason;
    }
    return slotshare_strerror(flow->result);
}

void admission_begin_sweep(void) {
    owner_without_spare_slot = 0;
}

static bool must_leave_queue(const struct flow *flow) {
    return gate_segment.result != SLOTSHARE_OK || admission_standing(flow) == STANDING_HOPELESS;
}

static void refuse_if_wait_is_over(struct flow *flow, int64_t now) {
    if (admission_standing(flow) == STANDING_SECOND) {
        flow->since = now; /* it is not in the queue yet, so its --wait has not begun */
    }

    const int64_t left_ms = flow->since + settings.slot_wait_ms - now;
    if (flow->stage != FLOW_WAITING) {
        return;
    }
    if (left_ms <= 0 || check_if_wait_is_futile(flow, now, left_ms)) {
        settings.mode->refuse(flow, reason_for_no_slot(flow));
    }
}

void admission_check_flow(struct flow *flow, int64_t now) {
    if (flow->claim == CLAIM_QUEUED && must_leave_queue(flow)) {
        flow_release_slot(flow, CLAIM_MISSING);
    }
    if (flow->claim == CLAIM_QUEUED && flow->payment == PAYMENT_WITH_SLOT) {
        (void)acquire_with_prepaid_message(flow);
    }

    if (flow->claim == CLAIM_MISSING) {
        admission_request_slot(flow);
    } else if (flow->claim == CLAIM_HELD) {
        first_message_expire_reservation(flow, now);
    } else if (flow->claim == CLAIM_QUEUED && flow->slot_owner != owner_without_spare_slot) {
        (void)try_borrow_slot(flow);
    } else if (flow->claim == CLAIM_BORROWED) {
        borrowing_recheck_borrowed_slot(flow, now);
    }

    refuse_if_wait_is_over(flow, now);
}
