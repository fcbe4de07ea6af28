/* SPDX-License-Identifier: MIT */
/* Admission: from a flow's request to its slot, or to its refusal. These are tried in order:
 *   1. A slot that the flow's program has acquired itself (borrowing.c).
 *   2. No slot at all, if the receiver is a container of this host that no limit names.
 *   3. A slot of the library. If none is free, the flow waits in the library's queue.
 * Each sweep repeats the request of a flow that has neither a slot nor a place in the queue. A
 * flow is refused when --wait is over, or as soon as it cannot get a slot before then.
 *
 * The request of a waiting flow also deals with its first message; first_message.c explains why.
 * Each request begins with a new plan for that, and admission turns the plan into a payment. Both
 * are values of `flow->payment`, which only the functions in the next section write here:
 *
 *   THE LIMITS                                     PLAN         PAYMENT WITH THE SLOT
 *   count recipients                               none         NONE: it is counted at DATA
 *   count messages, and allow a reservation        AFTER_SLOT   OWED: it is reserved
 *   count messages, and one was left prepaid       either       see first_message_use_prepaid()
 *   any other case                                 WITH_SLOT    PAID: the library has counted it
 *
 * The second row is for a flow that must wait for its slot; plan_wait_for_slot() has an exception.
 * If a slot is free at once, the message is reserved whatever the plan says.
 *
 * A waiting flow that is admitted without a slot of the gate drops its plan. One that has lost its
 * slot while under way makes no plan: it asks for a slot alone, and keeps its payment.
 *
 *   CLAIM BEFORE      EVENT                            CLAIM AFTER    A WAITING FLOW IS THEN
 *   MISSING           no limit applies                 NEEDLESS       CONNECTING
 *   MISSING, QUEUED   its program has a spare slot     BORROWED       CONNECTING
 *   MISSING, QUEUED   the library grants a slot        HELD           CONNECTING
 *   MISSING           no slot is free                  QUEUED         WAITING
 *   QUEUED            its request fails or must end    MISSING        WAITING */
#include "shm/system/clock.h"
#include "tools/adapters/gate/flows/flow.h"

static const char no_slot_reason[] = "no slot is free, try again later";

enum { ONE_RECIPIENT = 1, NO_WAIT = 0, NO_TIMEOUT = -1, NO_FD = -1 };

/* ---- the plan and the payment for the first message ---- */

static bool plans_to_count_with_slot(const struct flow *flow) {
    return flow->payment == PAYMENT_WITH_SLOT;
}

static bool plans_to_reserve_after_slot(const struct flow *flow) {
    return flow->payment == PAYMENT_AFTER_SLOT;
}

/* A limit for recipients counts a message at DATA, because only then are they known. */
static void make_initial_plan(struct flow *flow) {
    flow->payment = flow->counts == COUNTS_RECIPIENTS ? PAYMENT_NONE : PAYMENT_WITH_SLOT;
}

static bool has_connection_rate_limit(const struct limits_view *limits) {
    for (unsigned i = 0; i < limits->count; i++) {
        if (limits->bound[i].window_ms != 0 && !bound_counts_messages(&limits->bound[i])) {
            return true;
        }
    }
    return false;
}

/* Plan for a flow that could reserve its message, but must wait for a slot. If the reservation
 * fails after that wait, the slot is released unused. A limit on the rate of connections would
 * count it nevertheless, so under such a limit the message is counted with the slot. */
static void plan_wait_for_slot(struct flow *flow, const struct limits_view *limits) {
    flow->payment = has_connection_rate_limit(limits) ? PAYMENT_WITH_SLOT : PAYMENT_AFTER_SLOT;
}

static void drop_plan(struct flow *flow) {
    flow->payment = PAYMENT_NONE;
}

static void note_message_counted_with_slot(struct flow *flow) {
    flow->payment = PAYMENT_PAID;
    flow->paid_at = clock_ms();
}

static bool has_capacity_for_message(const struct limits_view *limits) {
    return booking_find_exhausted_limit(/* own = */ NULL, limits, ONE_RECIPIENT) == NULL;
}

static void reserve_message(struct flow *flow, const struct limits_view *limits) {
    booking_reserve(&flow->booking, limits, ONE_RECIPIENT);
    flow->payment = PAYMENT_OWED;
}

/* Return false if the flow's limits have no capacity for a message any more. */
static bool reserve_message_after_wait(struct flow *flow) {
    if (first_message_can_use_prepaid(flow)) {
        first_message_use_prepaid(flow);
        return true;
    }

    const struct limits_view *limits = &flow_look_up_limits(flow)->view;
    if (!limits->can_count_later || !has_capacity_for_message(limits)) {
        return false;
    }

    reserve_message(flow, limits);
    return true;
}

/* Carry out the plan of a flow that has just got its slot. Return false if that is impossible. */
static bool turn_plan_into_payment(struct flow *flow) {
    if (plans_to_count_with_slot(flow)) {
        note_message_counted_with_slot(flow);
        return true;
    }
    if (plans_to_reserve_after_slot(flow)) {
        return reserve_message_after_wait(flow);
    }
    return true;
}

/* ---- getting a slot ---- */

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
            drop_plan(flow);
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
 * has got a slot. Its payment must be final by then. */
static void finish_request(struct flow *flow, int result) {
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
    finish_request(flow, SLOTSHARE_OK);
    return true;
}

enum reservation_outcome {
    RESERVATION_ADMITTED,    /* the flow has its slot, and a reserved or prepaid message */
    RESERVATION_NO_CAPACITY, /* the limits have no room for a message now */
    RESERVATION_NO_SLOT,     /* they have room, but the flow has got no slot */
    RESERVATION_NOT_POSSIBLE /* they do not allow counting a message later */
};

/* Try to admit a waiting flow at once, without counting its first message yet. */
static enum reservation_outcome try_admit_with_reservation(struct flow *flow,
                                                           const struct slotshare_connection *to,
                                                           const struct limits_view *limits) {
    flow->message_key = limits->message_key;
    if (acquire_with_prepaid_message(flow)) {
        return RESERVATION_ADMITTED;
    }

    if (!limits->can_count_later) {
        return RESERVATION_NOT_POSSIBLE;
    }
    if (!has_capacity_for_message(limits)) {
        return RESERVATION_NO_CAPACITY;
    }
    if (slotshare_acquire(gate_segment.handle, to, &flow->slot) != SLOTSHARE_OK) {
        return RESERVATION_NO_SLOT;
    }

    reserve_message(flow, limits);
    finish_request(flow, SLOTSHARE_OK);
    return RESERVATION_ADMITTED;
}

/* Finish a request that was made by the flow's plan. The payment comes first, because it must be
 * known before the SYN passes. */
static void finish_planned_request(struct flow *flow, int result) {
    if (result == SLOTSHARE_OK && !turn_plan_into_payment(flow)) {
        (void)slotshare_release(gate_segment.handle, flow->slot);
        finish_request(flow, SLOTSHARE_FULL);
        return;
    }
    finish_request(flow, result);
}

static bool any_limit_has_waiters(const struct limits_view *limits) {
    for (uint32_t i = 0; i < limits->count; i++) {
        if (limits->bound[i].waiting > 0) {
            return true;
        }
    }
    return false;
}

static bool last_request_found_limit_full(const struct flow *flow) {
    return flow->result == SLOTSHARE_FULL;
}

/* Try to acquire a slot. If none is free and `may_queue` is set, join the library's queue. */
static void ask_library_for_slot(struct flow *flow, bool may_queue) {
    const struct slotshare_connection to = flow_connection_names(flow);
    const bool with_message = plans_to_count_with_slot(flow);
    int result;

    if (with_message) {
        result = slotshare_acquire_for(gate_segment.handle, &to, ONE_RECIPIENT, &flow->slot,
                                       NO_WAIT, NO_FD);
    } else {
        result = slotshare_acquire(gate_segment.handle, &to, &flow->slot);
    }
    finish_planned_request(flow, result);
    if (!last_request_found_limit_full(flow) || !may_queue) {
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

/* A SYN of TCP Fast Open carries data that cannot be held back, so its message must be counted with
 * the slot. */
static bool may_reserve_message(const struct flow *flow) {
    return flow->counts == COUNTS_MESSAGES && !flow->has_early_data;
}

/* What remains to be done for a request in this sweep. */
enum next_step { NEXT_NOTHING, NEXT_ASK_LIBRARY };

/* Admit a waiting flow at once if a reservation allows that, or else adjust its plan. */
static enum next_step admit_or_adjust_plan(struct flow *flow, const struct limits_view *limits) {
    const struct slotshare_connection to = flow_connection_names(flow);

    switch (try_admit_with_reservation(flow, &to, limits)) {
    case RESERVATION_ADMITTED:
        return NEXT_NOTHING;
    case RESERVATION_NO_CAPACITY:
        flow->result = SLOTSHARE_FULL; /* the next sweep tries again */
        return NEXT_NOTHING;
    case RESERVATION_NO_SLOT:
        plan_wait_for_slot(flow, limits);
        return NEXT_ASK_LIBRARY;
    case RESERVATION_NOT_POSSIBLE:
        break; /* the initial plan stands */
    }
    return NEXT_ASK_LIBRARY;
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

    if (is_new) {
        make_initial_plan(flow);
    }
    if (is_new && may_reserve_message(flow)) {
        const enum next_step next = admit_or_adjust_plan(flow, limits);
        if (next == NEXT_NOTHING) {
            return;
        }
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
        finish_planned_request(flow, ready.result);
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

/* A flow that must let another attempt go first is not in the queue yet, so its --wait has not
 * begun. Only a waiting flow can have that standing. */
static void postpone_wait_of_second_attempt(struct flow *flow, int64_t now) {
    if (admission_standing(flow) == STANDING_SECOND) {
        flow->since = now;
    }
}

static void refuse_if_wait_is_over(struct flow *flow, int64_t now, int64_t left_ms) {
    if (left_ms <= 0 || check_if_wait_is_futile(flow, now, left_ms)) {
        settings.mode->refuse(flow, reason_for_no_slot(flow));
    }
}

void admission_check_flow(struct flow *flow, int64_t now) {
    if (flow->claim == CLAIM_QUEUED && must_leave_queue(flow)) {
        flow_release_slot(flow, CLAIM_MISSING);
    }
    if (flow->claim == CLAIM_QUEUED && plans_to_count_with_slot(flow)) {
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

    postpone_wait_of_second_attempt(flow, now);
    if (flow->stage == FLOW_WAITING) {
        refuse_if_wait_is_over(flow, now, flow->since + settings.slot_wait_ms - now);
    }
}
