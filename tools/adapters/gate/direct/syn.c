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
 * because a SYN that is dropped too late comes again only after the next, doubled timeout.
 *
 * The socket of a guest (a container or a virtual machine) cannot be asked, so only its repeated
 * SYNs show that it still waits.
 *
 * `wire->syn` says which SYN the gate deals with. A new flow is zeroed, and so has SYN_FIRST.
 *   FROM         EVENT                                                       TO
 *   SYN_FIRST    the gate drops it, or the program has repeated it           SYN_LATER
 *   any          the flow is admitted while no SYN is held                   SYN_AWAITED
 *   SYN_AWAITED  the next SYN passes                                         SYN_LATER */
#include <netinet/tcp.h>
#include <string.h>

#include "base/macros.h"
#include "shm/system/clock.h"
#include "tools/adapters/gate/direct/wire.h"

/* ---- letting the SYN pass ---- */

enum { TIMESTAMP_MARGIN_MS = 20 }; /* a timestamp from the future would make the program reset */

/* Advance the SYN's timestamp by slightly less than the time of holding. */
static void advance_timestamp(struct packet *syn, uint32_t timestamp, int64_t held_ms) {
    const int64_t advance_ms = held_ms - held_ms / 256 - TIMESTAMP_MARGIN_MS;
    packet_set_timestamp(syn, timestamp + (uint32_t)advance_ms);
}

/* The time for which a connecting flow has waited for an answer (watch.c) counts from `since`, so
 * that begins again when its SYN can finally leave. */
static void note_awaited_syn(struct flow *flow, struct wire *wire) {
    wire->syn = SYN_LATER;
    flow->since = clock_ms();
}

/* Accept the held SYN. If none is held, the next one will pass. */
static void let_held_syn_pass(struct flow *flow) {
    enum { NOTE_INSPECTED = 1 };
    struct wire *wire = flow->wire;
    struct packet *syn = &wire->held.packet;
    const int64_t held_ms = clock_ms() - wire->held.since;
    uint32_t timestamp;

    if (syn->bytes == NULL) {
        wire->syn = SYN_AWAITED;
        return;
    }
    if (wire->syn == SYN_AWAITED) {
        note_awaited_syn(flow, wire);
    }

    const bool is_editable = packet_queue_can_edit() && packet_is_editable(syn);
    const bool may_adjust = held_ms > TIMESTAMP_MARGIN_MS && wire->has_fast_clock && is_editable;
    const bool adjusts_timestamp = may_adjust && packet_timestamp(syn, &timestamp);
    if (adjusts_timestamp) {
        advance_timestamp(syn, timestamp, held_ms);
    }

    /* A note in the SYN makes the firewall label the connection as inspected (packet_queue.c). */
    const bool needs_inspection = wire->inspection != NULL;
    const bool has_note = needs_inspection && is_editable;
    if (has_note) {
        packet_set_note_in_urgent_pointer(syn, NOTE_INSPECTED);
    }

    wire_accept_held_packet(flow, /* is_edited = */ adjusts_timestamp || has_note);
    if (flow->passed_at == 0) {
        flow->passed_at = clock_ms();
    }

    /* If packets cannot be edited, each connection begins as inspected. */
    const bool is_inspected = has_note || !packet_queue_can_edit();
    if (is_inspected != needs_inspection) {
        wire_set_labels(flow);
    }
}

void syn_pass_admitted_flow(struct flow *flow, bool is_new) {
    if (is_new && wire_flow_is_abandoned(flow)) {
        flow_end(flow);
        return;
    }

    inspection_start_or_stop(flow, is_new);
    flow_store_write(flow);

    if (is_new) {
        flow->wire->check_at = flow->since + CONNECTING_CHECK_MS;
        let_held_syn_pass(flow);
    } else {
        wire_set_labels(flow);
    }
}

/* ---- SYNs ---- */

enum { LOGGED_SYNS = 8192 };

/* The latest SYNs from the log, which have their source before NAT. */
static struct logged_syn {
    uint32_t seq;
    uint16_t zone;
    struct tuple tuple;
} logged_syns[LOGGED_SYNS]; /* a ring */
static size_t logged_count; /* of all SYNs so far, also the overwritten ones */

void syn_record_source_before_nat(const struct packet *packet) {
    struct logged_syn *entry = &logged_syns[logged_count % LOGGED_SYNS];

    logged_count++;
    *entry = (struct logged_syn){.seq = packet->seq, .tuple = packet->tuple};
}

/* Search the ring from its newest entry backwards. */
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
    wire_hold_packet(flow, queued);
    flow->has_early_data = queued->packet.data_size > 0;
}

static void begin_flow(const struct logged_syn *logged, struct queued *queued) {
    enum { BEFORE_FIRST_TIMEOUT_MS = 700 };
    const struct path path = {.tuple = logged->tuple,
                              .outer = queued->packet.tuple.from,
                              .route = queued->route,
                              .zone = logged->zone,
                              .is_local = queued->is_local};
    const struct flow initial = flow_init_for_network_path(&path);

    struct flow *flow = wire_add_flow(&initial);
    if (flow == NULL) {
        packet_queue_drop(&queued->ticket);
        ending_refuse_syn_and_log(&initial, queued->packet.seq, TOO_MANY_FLOWS);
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

/* A guest can have another TCP, whose timestamps tick more slowly than once per ms. Compare the
 * held SYN with a repeated one, and set `has_fast_clock` if they show at least 3/4 of that rate. */
static void measure_tcp_timestamp_rate(struct flow *flow, const struct packet *syn) {
    enum { MIN_GAP_MS = 500 };
    struct wire *wire = flow->wire;
    const int64_t between_ms = clock_ms() - wire->held.since;
    uint32_t first, second;

    if (wire->held.packet.bytes == NULL || between_ms < MIN_GAP_MS) {
        return;
    }
    if (!packet_timestamp(&wire->held.packet, &first) || !packet_timestamp(syn, &second)) {
        return;
    }

    if (seq_after(second, first + (uint32_t)(between_ms * 3 / 4))) {
        wire->has_fast_clock = true;
    }
}

/* SNAT picks an address for each repeated SYN until one passes, and some hosts rotate them. */
static bool syn_has_different_nat_source(const struct flow *flow, const struct packet *syn) {
    return memcmp(ip_bytes(&flow->path.outer.any), ip_bytes(&syn->tuple.from.any),
                  ip_size(syn->tuple.from.any.sa_family)) != 0;
}

/* A guest can repeat its SYN just before the held one passes. SNAT has then given it an address and
 * a port of its own, but the connection has those of the SYN that conntrack has recorded. */
static bool is_duplicate_of_accepted_syn(const struct flow *flow, const struct packet *syn) {
    const union address *outer = &flow->path.outer;
    struct tracked entry;

    if (flow->stage != FLOW_CONNECTING || flow->wire->isn != syn->seq) {
        return false;
    }
    if (memcmp(&outer->any, &syn->tuple.from.any, address_size(outer)) == 0) {
        return false;
    }
    return conntrack_find(&flow->path.tuple, flow->path.zone, &entry);
}

/* Does this SYN need a new flow? It does if it begins another connection from the same port, or
 * if the flow's slot is for another source address. */
static bool syn_replaces_flow(const struct flow *flow, const struct packet *syn) {
    if (flow->wire->isn != syn->seq) {
        return true;
    }
    return flow->stage == FLOW_CONNECTING && syn_has_different_nat_source(flow, syn);
}

/* Handle a retransmitted SYN of a waiting or connecting flow. If NAT has given it another source
 * address, the flow asks again, because its slot must be for the address from which the SYN
 * leaves. */
static void handle_repeated_syn(struct flow *flow, struct queued *queued) {
    struct wire *wire = flow->wire;
    const bool has_moved = syn_has_different_nat_source(flow, &queued->packet);
    const int64_t now = clock_ms();
    const int64_t gap_ms = now - wire->syn_at;

    measure_tcp_timestamp_rate(flow, &queued->packet);
    wire->syn_gap_ms = MAX(gap_ms, wire->syn_gap_ms);
    wire->syn_at = now;
    if (wire->syn == SYN_FIRST) {
        wire->syn = SYN_LATER;
    }

    if (has_moved && wire->held.packet.bytes != NULL) {
        packet_queue_drop(&queued->ticket); /* the earlier one keeps its place in the queue */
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
    if (logged == NULL) { /* the log has overflowed; TCP repeats the SYN */
        packet_queue_drop(&queued->ticket);
        return;
    }

    struct flow *flow = wire_find_flow(&logged->tuple);
    if (flow == NULL) {
        begin_flow(logged, queued);
        return;
    }

    /* If another zone has the same addresses and ports, other logged packets could not tell the two
     * connections apart. TCP repeats the SYN. */
    if (flow->path.zone != logged->zone) {
        packet_queue_drop(&queued->ticket);
        return;
    }
    if (is_duplicate_of_accepted_syn(flow, &queued->packet)) {
        packet_queue_drop(&queued->ticket);
        return;
    }

    if (syn_replaces_flow(flow, &queued->packet)) {
        flow_end(flow);
        begin_flow(logged, queued);
    } else if (flow->stage > FLOW_CONNECTING) { /* the answer was lost */
        packet_queue_accept(&queued->ticket, NULL);
        wire_set_labels(flow);
    } else {
        handle_repeated_syn(flow, queued);
    }
}

/* ---- waiting ---- */

/* A guest sends nothing when it gives up. But until then, TCP at most doubles the time between
 * its SYNs. This matters because another program must not lose its idle connection to a waiter
 * that has gone. */
static bool syn_retries_have_stopped(const struct flow *flow, int64_t now) {
    enum { MIN_GAP_MS = 500, MARGIN_MS = 2000 };

    if (flow->path.is_local || flow->wire->syn_gap_ms < MIN_GAP_MS) {
        return false;
    }
    return now - flow->wire->syn_at > 2 * flow->wire->syn_gap_ms + MARGIN_MS;
}

/* Forget a program that has given up, and drop a local one's first SYN at the right moment. */
void syn_check_waiting_flow_if_due(struct flow *flow, int64_t now) {
    enum { DROP_AHEAD_MS = 200 };
    struct wire *wire = flow->wire;
    struct local_socket socket;

    if (now < wire->check_at) {
        return;
    }
    wire->check_at = now + CHECK_MS;

    if (!local_socket_query(&flow->path, &socket)) {
        if (syn_retries_have_stopped(flow, now)) {
            flow_end(flow);
        }
        return;
    }
    if (socket.state != TCP_SYN_SENT) {
        flow_end(flow);
        return;
    }

    /* Drop a first SYN just before the socket's timer expires: see the head comment. */
    if (wire->syn != SYN_FIRST || socket.retransmissions > 1) {
        wire->syn = SYN_LATER;
    } else if (socket.timer_ms > DROP_AHEAD_MS) {
        wire->check_at = now + socket.timer_ms - DROP_AHEAD_MS;
    } else if (socket.timer_ms > 0) {
        wire->syn = SYN_LATER;
        wire_drop_held_packet(flow);
    }
}

/* A guest that still waits repeats its SYN within 3 s (RFC 6298). */
bool syn_sender_still_waits(const struct flow *flow, int64_t now) {
    enum { REPEAT_MS = 3500 };
    const bool guest_sent_one_syn = !flow->path.is_local && flow->wire->syn_gap_ms == 0;

    if (guest_sent_one_syn && now - flow->wire->held.since >= REPEAT_MS) {
        return false;
    }
    return !wire_flow_is_abandoned(flow);
}
