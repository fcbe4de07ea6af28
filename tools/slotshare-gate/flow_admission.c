/* SPDX-License-Identifier: MIT */
/* Hold the SYN of each new connection until a slot has been acquired for it.
 *
 * The SYN is queued as the last step of postrouting, so it has the address that the receiver sees.
 * Conntrack and the program know the connection by its source before NAT. A rule logs the SYN at
 * that point, and the gate matches both copies by sequence number and destination.
 *
 * A held SYN would spoil the program's estimate of the round trip: after 10 s of waiting, its
 * retransmission timeout would be 30 s. TCP measures a retransmitted SYN by its timestamp, so the
 * gate adds the time of holding to that. But Linux does not retransmit a SYN that is still in a
 * queue of its own host. So the gate drops a local program's first SYN just before that timer
 * expires, and holds the second one. It asks the socket for the timer instead of guessing it,
 * because a SYN that is dropped too late comes again only after the next, doubled timeout. */
#include <netinet/tcp.h>
#include <slotshare/stat.h>
#include <string.h>

#include "shm/system/clock.h"
#include "tools/slotshare-gate/flow.h"

static const char no_slot[] = "no slot is free, try again later";

/* ---- letting the SYN pass ---- */

static void let_held_syn_pass(struct flow *flow) {
    enum { MARGIN_MS = 20 }; /* a timestamp from the future would make the program reset */
    struct wire *wire = flow->wire;
    struct packet *syn = &wire->held.packet;
    const int64_t held_ms = clock_ms() - wire->held.since;
    uint32_t timestamp;
    if (syn->bytes == NULL) {
        wire->syn = SYN_AWAITED;
        return;
    }
    if (wire->syn == SYN_AWAITED) {
        wire->syn = SYN_LATER;
        flow->since = clock_ms();
    }
    const bool is_editable = packet_queue_can_edit() && packet_is_editable(syn);
    const bool is_renewed = held_ms > MARGIN_MS && wire->has_fast_clock && is_editable &&
                            packet_timestamp(syn, &timestamp);
    if (is_renewed) {
        packet_set_timestamp(syn, timestamp + (uint32_t)(held_ms - held_ms / 256 - MARGIN_MS));
    }
    const bool needs_inspection = wire->inspection != NULL;
    const bool has_note = needs_inspection && is_editable;
    if (has_note) {
        packet_set_note_in_urgent_pointer(syn, 1);
    }
    flow_accept_held_packet(flow, is_renewed || has_note);
    flow->passed_at = flow->passed_at != 0 ? flow->passed_at : clock_ms();
    const bool is_inspected = has_note || !packet_queue_can_edit();
    if (is_inspected != needs_inspection) {
        flow_set_conntrack_labels(flow);
    }
}

void syn_pass_admitted_flow(struct flow *flow, bool is_new) {
    if (is_new && flow_is_abandoned(flow)) {
        flow_end(flow);
        return;
    }
    start_or_stop_message_counting(flow, is_new);
    flow_store_write(flow);
    if (is_new) {
        flow->wire->check_at = flow->since + CHECK_MS / 4;
        let_held_syn_pass(flow);
    } else {
        flow_set_conntrack_labels(flow);
    }
}

/* ---- slots that the program has acquired itself ---- */

/* A search for a process's slots of the counters that belong to one destination. */
struct lender {
    pid_t pid;
    const struct slotshare_explanation *limits;
    uint32_t counter; /* index */
    int64_t slots;
    uint64_t found; /* hash of a counter with a slot to spare */
};

static int64_t count_flows_using_programs_own_slots(pid_t slot_owner, uint64_t counter) {
    const struct flow *flow;
    int64_t count = 0;
    cds_list_for_each_entry(flow, &flows, place) {
        count += flow->claim == CLAIM_BORROWED && flow->slot_owner == slot_owner &&
                 (counter == 0 || flow->borrowed_counter == counter);
    }
    return count;
}

static int count_slot_of_owning_program(const struct slotshare_slot_stat *slot, void *arg) {
    struct lender *lender = arg;
    lender->slots += slot->pid == lender->pid && slot->counter == lender->counter;
    return 0;
}

static bool is_same_name(const char *one, const char *other) {
    return one == NULL || other == NULL ? one == other : strcmp(one, other) == 0;
}

/* The program may know its binding by another name than the gate, so compare only the rest. */
static bool is_same_destination(const char *counter, const char *other) {
    struct name_parts a, b;
    return name_split_counter(counter, &a) && name_split_counter(other, &b) &&
           is_same_name(a.limit, b.limit) &&
           is_same_name(a.connection.domain, b.connection.domain) &&
           is_same_name(a.connection.host, b.connection.host);
}

static bool is_destination_connection_limit(const struct slotshare_limit *limit) {
    return limit->seconds == 0 && limit_is_for_specific_receiver(limit);
}

static int find_programs_own_slot_in_counter(const struct slotshare_counter_stat *counter,
                                             void *arg) {
    struct lender *lender = arg;
    for (uint32_t i = 0; counter->in_use > 0 && counter->seconds == 0 && i < lender->limits->count;
         i++) {
        const struct slotshare_limit *limit = &lender->limits->counter[i];
        if (is_destination_connection_limit(limit) &&
            is_same_destination(limit->counter, counter->name)) {
            const uint64_t hash = limits_hash_name(counter->name) | UINT64_C(1) << 63; /* never 0 */
            lender->counter = counter->index;
            lender->slots = 0;
            (void)slotshare_stat_slots(gate_segment.handle, count_slot_of_owning_program, lender);
            lender->found =
                lender->slots > count_flows_using_programs_own_slots(lender->pid, hash) ? hash : 0;
            return lender->found != 0;
        }
    }
    return 0;
}

static int64_t count_unused_slots(pid_t slot_owner) {
    return slot_owner_count_slots(slot_owner) - count_flows_using_programs_own_slots(slot_owner, 0);
}

/* A slot for one destination does not cover a connection to another one that has its own limit. */
enum loan borrowing_find_slot(const struct flow *flow, uint64_t *counter) {
    struct lender lender = {.pid = flow->slot_owner};
    bool has_own_limit = false;
    if (lender.pid == 0 || count_unused_slots(lender.pid) <= 0) {
        return LOAN_NO_SLOT;
    }
    lender.limits = &flow_look_up_limits(flow)->why;
    for (uint32_t i = 0; i < lender.limits->count; i++) {
        has_own_limit =
            has_own_limit || is_destination_connection_limit(&lender.limits->counter[i]);
    }
    if (has_own_limit) {
        (void)slotshare_stat_counters(gate_segment.handle, find_programs_own_slot_in_counter,
                                      &lender);
    }
    *counter = lender.found;
    return has_own_limit && lender.found == 0 ? LOAN_OTHER_RECEIVER : LOAN_POSSIBLE;
}

/* If the program has released the slot or has ended, its connection needs one of the gate. Look
 * twice, because the gate may not know yet that another connection has ended. */
void borrowing_check_loan(struct flow *flow, int64_t now) {
    if (now >= flow->look_at && gate_segment.result == SLOTSHARE_OK && flow->ends_at == 0) {
        flow->look_at = now + CHECK_MS;
        flow->doubts = count_unused_slots(flow->slot_owner) < 0 ? flow->doubts + 1 : 0;
        if (flow->doubts > 1) {
            flow->doubts = 0;
            flow_release_slot(flow, CLAIM_MISSING);
        }
    }
}

/* ---- getting a slot ---- */

static pid_t exhausted_asker; /* it had no slot to spare in this sweep */

static void admit_flow(struct flow *flow, enum flow_claim claim) {
    const bool is_new = flow->stage == FLOW_WAITING;
    flow->claim = claim;
    if (is_new) {
        flow->payment = claim == CLAIM_HELD ? flow->payment : PAYMENT_NONE;
        flow_set_stage(flow, FLOW_CONNECTING);
        flow->active_at = flow->since;
    }
    settings.mode->admitted(flow, is_new);
}

static bool use_slot_held_by_program(struct flow *flow) {
    const enum loan loan = borrowing_find_slot(flow, &flow->borrowed_counter);
    if (loan == LOAN_POSSIBLE) {
        flow_release_slot(flow, CLAIM_MISSING);
        admit_flow(flow, CLAIM_BORROWED);
    } else if (loan == LOAN_NO_SLOT) {
        exhausted_asker = flow->slot_owner;
    }
    return loan == LOAN_POSSIBLE;
}

static void apply_acquire_result(struct flow *flow, int result) {
    flow->result = result;
    flow->claim = CLAIM_MISSING;
    gate_segment_note_result(result);
    if (result == SLOTSHARE_OK) {
        gate_segment.uses++;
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
    return host_network_has(flow->path.route.device, &flow->path.tuple.to);
}

/* Acquire a slot for a message that another flow has counted and not sent. */
static bool acquire_with_prepaid_message(struct flow *flow) {
    const struct slotshare_connection to = flow_connection_names(flow);
    slotshare_slot slot;
    if (!prepaid_message_is_available(flow) ||
        slotshare_acquire(gate_segment.handle, &to, &slot) != SLOTSHARE_OK) {
        return false;
    }
    flow_release_slot(flow, CLAIM_MISSING);
    flow->slot = slot;
    use_prepaid_message(flow);
    apply_acquire_result(flow, SLOTSHARE_OK);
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

/* Try for a slot without counting the first message yet: see flow_booking.c.
 * @return false: the flow must ask for its slot, as its payment says */
static bool acquire_and_reserve_message(struct flow *flow, const struct limits_view *limits) {
    const struct slotshare_connection to = flow_connection_names(flow);
    flow->message_key = limits->message_key;
    if (acquire_with_prepaid_message(flow)) {
        return true;
    }
    if (!limits->can_count_later) {
        return false;
    }
    if (booking_find_shortage(NULL, limits, 1) != NULL) {
        flow->result = SLOTSHARE_FULL; /* the next sweep tries again */
        return true;
    }
    if (slotshare_acquire(gate_segment.handle, &to, &flow->slot) != SLOTSHARE_OK) {
        /* It may have to release its slot unused, and a connection rate would count that. */
        flow->payment = has_connection_rate_limit(limits) ? PAYMENT_WITH_SLOT : PAYMENT_AFTER_SLOT;
        return false;
    }
    booking_reserve(&flow->booking, limits, 1);
    flow->payment = PAYMENT_OWED;
    apply_acquire_result(flow, SLOTSHARE_OK);
    return true;
}

/* @return false: its limits have no capacity for a message any more */
static bool reserve_message_after_wait(struct flow *flow) {
    if (prepaid_message_is_available(flow)) {
        use_prepaid_message(flow);
        return true;
    }
    const struct limits_view *limits = &flow_look_up_limits(flow)->view;
    if (!limits->can_count_later || booking_find_shortage(NULL, limits, 1) != NULL) {
        return false;
    }
    booking_reserve(&flow->booking, limits, 1);
    flow->payment = PAYMENT_OWED;
    return true;
}

/* If the request has counted a message, note that before the SYN passes. */
static void apply_acquire_of_slot_and_message(struct flow *flow, int result) {
    if (result == SLOTSHARE_OK && flow->payment == PAYMENT_WITH_SLOT) {
        flow->payment = PAYMENT_PAID;
        flow->paid_at = clock_ms();
    } else if (result == SLOTSHARE_OK && flow->payment == PAYMENT_AFTER_SLOT &&
               !reserve_message_after_wait(flow)) {
        (void)slotshare_release(gate_segment.handle, flow->slot);
        result = SLOTSHARE_FULL;
    }
    apply_acquire_result(flow, result);
}

static bool any_limit_has_waiters(const struct limits_view *limits) {
    for (uint32_t i = 0; i < limits->count; i++) {
        if (limits->bound[i].waiting > 0) {
            return true;
        }
    }
    return false;
}

/* may_queue: if no slot is free */
static void ask_library_for_slot(struct flow *flow, bool may_queue) {
    const struct slotshare_connection to = flow_connection_names(flow);
    const bool with_message = flow->payment == PAYMENT_WITH_SLOT;
    apply_acquire_of_slot_and_message(
        flow, with_message ? slotshare_acquire_for(gate_segment.handle, &to, 1, &flow->slot, 0, -1)
                           : slotshare_acquire(gate_segment.handle, &to, &flow->slot));
    if (flow->result != SLOTSHARE_FULL || !may_queue) {
        return;
    }
    const int result = with_message ? slotshare_queue_add_for(gate_segment.queue, &to, 1, flow, -1)
                                    : slotshare_queue_add(gate_segment.queue, &to, flow, -1);
    if (result == SLOTSHARE_OK) {
        gate_segment.uses++;
        flow->claim = CLAIM_QUEUED;
    }
}

/* A limit for recipients counts a message at DATA, because only then are they known. */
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
        settings.mode->refuse(flow, no_slot);
        return;
    }
    const bool stands_back = flow_standing(flow) == STANDING_HOPELESS;
    if (stands_back && any_limit_has_waiters(limits)) {
        return;
    }
    if (is_new) {
        flow->payment = flow->counts == COUNTS_RECIPIENTS ? PAYMENT_NONE : PAYMENT_WITH_SLOT;
    }
    /* A SYN of TCP Fast Open carries data that cannot be held back, so count its message now. */
    const bool can_count_later = is_new && flow->counts == COUNTS_MESSAGES && !flow->has_early_data;
    if (!can_count_later || !acquire_and_reserve_message(flow, limits)) {
        ask_library_for_slot(flow, !stands_back);
    }
}

static bool choose_domain_and_host(struct flow *flow) {
    struct names names;
    if (!flow->is_named &&
        reverse_names_choose(gate_segment.handle, flow->binding, &flow->path.tuple.to, &names)) {
        flow->names = names;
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
    } else if (gate_segment.result == SLOTSHARE_OK && choose_domain_and_host(flow) &&
               flow_standing(flow) != STANDING_SECOND && !use_slot_held_by_program(flow)) {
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
        gate_segment.uses--;
        apply_acquire_of_slot_and_message(flow, ready.result);
    }
}

/* ---- SYNs ---- */

enum { LOGGED_SYNS = 8192 };
static struct logged_syn {
    uint32_t seq;
    uint16_t zone;
    struct tuple tuple;
} logged_syns[LOGGED_SYNS]; /* a ring */
static size_t logged_count;

void syn_note_before_nat(const struct packet *packet) {
    logged_syns[logged_count++ % LOGGED_SYNS] =
        (struct logged_syn){.seq = packet->seq, .tuple = packet->tuple};
}

static struct logged_syn *find_logged_syn(const struct packet *syn) {
    for (size_t age = 1; age <= LOGGED_SYNS && age <= logged_count; age++) {
        struct logged_syn *logged = &logged_syns[(logged_count - age) % LOGGED_SYNS];
        if (logged->seq == syn->seq &&
            memcmp(&logged->tuple.to.any, &syn->tuple.to.any, address_size(&syn->tuple.to)) == 0) {
            return logged;
        }
    }
    return NULL;
}

void syn_note_conntrack_zone(const struct packet *packet, uint16_t bits) {
    struct logged_syn *logged = find_logged_syn(packet);
    if (logged != NULL) {
        logged->zone |= bits;
    }
}

static void hold_syn(struct flow *flow, const struct queued *queued) {
    flow_hold_packet(flow, queued);
    flow->has_early_data = queued->packet.data_size > 0;
}

static void begin_flow(const struct logged_syn *logged, struct queued *queued) {
    enum { BEFORE_FIRST_TIMEOUT_MS = 700 };
    const struct path path = {logged->tuple, queued->packet.tuple.from, queued->route, logged->zone,
                              queued->is_local};
    const struct flow initial = flow_on_path(&path);
    struct flow *flow = wire_add(&initial);
    if (flow == NULL) {
        packet_drop(&queued->ticket);
        refuse_syn_aloud(&initial, queued->packet.seq, TOO_MANY_FLOWS);
        return;
    }
    flow->wire->isn = queued->packet.seq;
    flow->wire->sent = flow->wire->isn + 1;
    flow->wire->attempt = (struct attempt){.began_at = flow->since, .guest = queued->guest};
    flow->wire->syn_at = flow->since;
    flow->wire->has_fast_clock = path.is_local;
    flow->wire->check_at = flow->since + BEFORE_FIRST_TIMEOUT_MS;
    hold_syn(flow, queued);
    flow->slot_owner = slot_owner_find(&path);
    admission_request_slot(flow);
}

/* A guest can have another TCP, whose timestamps tick more slowly. Two SYNs show the rate limit. */
static void measure_tcp_timestamp_rate(struct flow *flow, const struct packet *syn) {
    enum { ENOUGH_MS = 500 };
    struct wire *wire = flow->wire;
    const int64_t between_ms = clock_ms() - wire->held.since;
    uint32_t first, second;
    if (wire->held.packet.bytes != NULL && between_ms >= ENOUGH_MS &&
        packet_timestamp(&wire->held.packet, &first) && packet_timestamp(syn, &second) &&
        seq_after(second, first + (uint32_t)(between_ms * 3 / 4))) {
        wire->has_fast_clock = true;
    }
}

/* SNAT picks an address for each repeated SYN until one passes, and some hosts rotate them. */
static bool has_other_source(const struct flow *flow, const struct packet *syn) {
    return memcmp(ip_bytes(&flow->path.outer.any), ip_bytes(&syn->tuple.from.any),
                  ip_size(syn->tuple.from.any.sa_family)) != 0;
}

/* A guest can repeat its SYN just before the held one passes. SNAT has then given it an address and
 * a port of its own, but the connection has those of the SYN that conntrack has recorded. */
static bool is_overtaken_by_passed_syn(const struct flow *flow, const struct packet *syn) {
    struct tracked entry;
    return flow->stage == FLOW_CONNECTING && flow->wire->isn == syn->seq &&
           memcmp(&flow->path.outer.any, &syn->tuple.from.any, address_size(&flow->path.outer)) !=
               0 &&
           conntrack_find(&flow->path.tuple, flow->path.zone, &entry);
}

/* The slot must be for the address from which the SYN leaves. */
static void handle_repeated_syn(struct flow *flow, struct queued *queued) {
    struct wire *wire = flow->wire;
    const bool has_moved = has_other_source(flow, &queued->packet);
    const int64_t now = clock_ms(), gap_ms = now - wire->syn_at;
    measure_tcp_timestamp_rate(flow, &queued->packet);
    wire->syn_gap_ms = gap_ms > wire->syn_gap_ms ? gap_ms : wire->syn_gap_ms;
    wire->syn_at = now;
    if (wire->syn == SYN_FIRST) {
        wire->syn = SYN_LATER;
    }
    if (has_moved && wire->held.packet.bytes != NULL) {
        packet_drop(&queued->ticket); /* the earlier one keeps its place in the queue */
        return;
    }
    flow->path.outer = queued->packet.tuple.from;
    flow->path.route = queued->route;
    hold_syn(flow, queued);
    if (has_moved) {
        flow_release_slot(flow, CLAIM_MISSING);
        gate_binding_of_address(&flow->path.outer, flow->binding);
        admission_request_slot(flow);
    } else if (flow->stage == FLOW_CONNECTING) {
        let_held_syn_pass(flow);
    }
}

void syn_handle(struct queued *queued) {
    const struct logged_syn *logged = find_logged_syn(&queued->packet);
    struct flow *flow = logged != NULL ? flow_find(&logged->tuple) : NULL;
    /* The log has overflowed, or another zone has the same addresses and ports, which other logged
     * packets could not tell apart. TCP repeats the SYN. */
    if (logged == NULL || (flow != NULL && flow->path.zone != logged->zone)) {
        packet_drop(&queued->ticket);
        return;
    }
    if (flow != NULL && is_overtaken_by_passed_syn(flow, &queued->packet)) {
        packet_drop(&queued->ticket);
        return;
    }
    if (flow != NULL &&
        (flow->wire->isn != queued->packet.seq ||
         (flow->stage == FLOW_CONNECTING && has_other_source(flow, &queued->packet)))) {
        flow_end(flow); /* its port is in use again, or its slot is for another address */
        flow = NULL;
    }
    if (flow == NULL) {
        begin_flow(logged, queued);
    } else if (flow->stage > FLOW_CONNECTING) { /* the answer was lost */
        packet_accept(&queued->ticket, NULL);
        flow_set_conntrack_labels(flow);
    } else {
        handle_repeated_syn(flow, queued);
    }
}

/* ---- waiting ---- */

/* A guest says nothing when it gives up. But until then, TCP at most doubles the time between SYNs.
 * A waiter that has gone must not cost another program its idle connection. */
static bool syn_retries_have_stopped(const struct flow *flow, int64_t now) {
    enum { ENOUGH_MS = 500, MARGIN_MS = 2000 };
    return !flow->path.is_local && flow->wire->syn_gap_ms >= ENOUGH_MS &&
           now - flow->wire->syn_at > 2 * flow->wire->syn_gap_ms + MARGIN_MS;
}

/* Forget a program that has given up, and drop a local one's first SYN at the right moment. */
void syn_check_if_due(struct flow *flow, int64_t now) {
    enum { DROP_AHEAD_MS = 200 };
    struct wire *wire = flow->wire;
    struct local_socket socket;
    if (now < wire->check_at) {
        return;
    }
    wire->check_at = now + CHECK_MS;
    if (!flow_query_local_socket(&flow->path, &socket)) {
        if (syn_retries_have_stopped(flow, now)) {
            flow_end(flow);
        }
    } else if (socket.state != TCP_SYN_SENT) {
        flow_end(flow);
    } else if (wire->syn != SYN_FIRST || socket.retransmissions > 1) {
        wire->syn = SYN_LATER;
    } else if (socket.timer_ms > DROP_AHEAD_MS) {
        wire->check_at = now + socket.timer_ms - DROP_AHEAD_MS;
    } else if (socket.timer_ms > 0) {
        wire->syn = SYN_LATER;
        flow_drop_held_packet(flow);
    }
}

/* A guest that still waits repeats its SYN within 3 s (RFC 6298). */
bool syn_sender_still_waits(const struct flow *flow, int64_t now) {
    enum { REPEAT_MS = 3500 };
    return (flow->path.is_local || flow->wire->syn_gap_ms != 0 ||
            now - flow->wire->held.since < REPEAT_MS) &&
           !flow_is_abandoned(flow);
}

/* ---- waiting for a slot ---- */

static bool cannot_succeed_in_time(struct flow *flow, int64_t now, int64_t left_ms) {
    if (flow->claim != CLAIM_QUEUED || now < flow->look_at) {
        return false;
    }
    flow->look_at = now + CHECK_MS;
    return limits_find_futile(&flow_look_up_limits(flow)->view, left_ms) != NULL;
}

void admission_begin_sweep(void) {
    exhausted_asker = 0;
}

void admission_check_flow(struct flow *flow, int64_t now) {

    if (flow->claim == CLAIM_QUEUED &&
        (gate_segment.result != SLOTSHARE_OK || flow_standing(flow) == STANDING_HOPELESS)) {
        flow_release_slot(flow, CLAIM_MISSING);
    }
    if (flow->claim == CLAIM_QUEUED && flow->payment == PAYMENT_WITH_SLOT) {
        (void)acquire_with_prepaid_message(flow);
    }
    if (flow->claim == CLAIM_MISSING) {
        admission_request_slot(flow);
    } else if (flow->claim == CLAIM_HELD) {
        expire_first_message_reservation(flow, now);
    } else if (flow->claim == CLAIM_QUEUED && flow->slot_owner != exhausted_asker) {
        (void)use_slot_held_by_program(flow);
    } else if (flow->claim == CLAIM_BORROWED) {
        borrowing_check_loan(flow, now);
    }
    if (flow_standing(flow) == STANDING_SECOND) {
        flow->since = now; /* it is not in the queue yet, so its --wait has not begun */
    }
    const int64_t left_ms = flow->since + settings.slot_wait_ms - now;
    if (flow->stage == FLOW_WAITING &&
        (left_ms <= 0 || cannot_succeed_in_time(flow, now, left_ms))) {
        settings.mode->refuse(flow, flow->result >= SLOTSHARE_OK ? no_slot
                                    : flow->result == gate_segment.result
                                        ? gate_segment.reason
                                        : slotshare_strerror(flow->result));
    }
}
