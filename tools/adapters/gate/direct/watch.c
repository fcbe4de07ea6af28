/* SPDX-License-Identifier: MIT */
/* Follow an admitted connection, and release its slot when the receiver no longer has it.
 *
 * The flow ends when both FINs have passed. Otherwise, logged packets are only hints. At intervals
 * and after each reset, the flow is checked against its conntrack entry and, if its program is
 * local, against its socket. For each stage, the first row that fits applies:
 *
 *   STAGE       EVIDENCE                                            THE FLOW
 *   CONNECTING  the entry or the socket is established              is OPEN
 *               a reset, or connect() has failed                    ends
 *               no answer for CLOSE_MS, and a limit is full         ends; its next SYN asks again
 *   OPEN        two FINs, and one is known to be the receiver's     ends
 *               two FINs, and no socket can be asked                ends after UNSEEN_END_MS
 *               a reset, and receiver_is_done()                     ends
 *               another reset, or the receiver has closed first     ends after CLOSE_MS
 *               the socket shows that the receiver has closed       ends after CLOSE_MS
 *               only the program has closed                         stays, for a late reply
 *   LEAVING     the entry shows a reset                             as for OPEN
 *               any other entry                                     goes on in ending.c
 *   CUT         none is needed                                      ends after CLOSE_MS
 *
 * If an OPEN or LEAVING flow has no entry, its socket decides. If no socket can be asked, the flow
 * ends after UNSEEN_END_MS, or at once if its last entry showed that either side had closed.
 *
 * By the third row, an address that does not answer yields its slot, so that the program can try
 * its next address even under a limit of 1. */
#include <netinet/tcp.h>

#include "base/macros.h"
#include "shm/system/clock.h"
#include "tools/adapters/gate/direct/wire.h"

/* How long a container's connection keeps its slot if conntrack cannot show its end. */
enum { UNSEEN_END_MS = 60000 };

static bool end_is_scheduled(const struct flow *flow) {
    return flow->ends_at != 0;
}

/* End the flow after CLOSE_MS, unless it is to end sooner. */
static void schedule_flow_end(struct flow *flow, int64_t now) {
    if (!end_is_scheduled(flow) || flow->ends_at >= now + CLOSE_MS) {
        flow->ends_at = now + CLOSE_MS;
    }
}

/* End the flow after UNSEEN_END_MS, unless it has an end already. */
static void schedule_unseen_end(struct flow *flow, int64_t now) {
    if (!end_is_scheduled(flow)) {
        flow->ends_at = now + UNSEEN_END_MS;
    }
}

/* ---- a connecting flow ---- */

/* Is any of the flow's connection limits full? Without a usable segment, the answer is yes. */
static bool has_full_connection_limit(const struct flow *flow) {
    const struct limits_view *limits = &flow_look_up_limits(flow)->view;

    for (unsigned i = 0; i < limits->count; i++) {
        if (connection_limit_is_full(&limits->bound[i])) {
            return true;
        }
    }
    return gate_segment.result != SLOTSHARE_OK;
}

/* End a flow whose SYN has had no answer. Without LABEL_ADMITTED, the firewall drops a late
 * SYN-ACK. If one has come just before the label was removed, the flow is open after all. */
static void revoke_admission(struct flow *flow) {
    struct tracked entry;

    conntrack_set_labels(&flow->path.tuple, flow->path.zone, IS_CHOSEN);
    if (conntrack_find(&flow->path.tuple, flow->path.zone, &entry) &&
        conntrack_entry_is_open(&entry)) {
        flow_set_stage(flow, FLOW_OPEN);
        wire_set_labels(flow);
    } else {
        flow_end(flow);
    }
}

/* `entry` can be NULL. A socket that could not be asked has the state 0, and so shows nothing. */
static bool connect_has_succeeded(const struct tracked *entry, const struct local_socket *socket) {
    if (entry != NULL && conntrack_entry_is_open(entry)) {
        return true;
    }
    return socket->state == TCP_ESTABLISHED;
}

static bool connect_has_failed(const struct tracked *entry, const struct local_socket *socket,
                               bool has_socket, int64_t waited_ms) {
    enum { CONNECT_TIMEOUT_MS = 135000 }; /* by then, Linux has given up */

    if (entry != NULL && entry->state != TCP_CONNTRACK_SYN_SENT) {
        return true;
    }
    if (has_socket) {
        return socket->state != TCP_SYN_SENT;
    }
    return waited_ms >= CONNECT_TIMEOUT_MS;
}

/* Must a flow whose SYN has had no answer give its slot to another attempt? */
static bool unanswered_syn_must_yield(const struct flow *flow, int64_t waited_ms) {
    if (waited_ms < CLOSE_MS || flow->wire->syn == SYN_AWAITED) {
        return false;
    }
    return flow->claim != CLAIM_NEEDLESS && has_full_connection_limit(flow);
}

/* `entry` is NULL if conntrack has none: the SYN was lost, is still to come, or was refused. */
static void check_connecting_flow(struct flow *flow, const struct tracked *entry, int64_t now,
                                  bool receiver_has_reset) {
    struct local_socket socket;
    const bool has_socket = local_socket_query(&flow->path, &socket);
    const int64_t waited_ms = now - flow->since;

    if (connect_has_succeeded(entry, &socket)) {
        flow_set_stage(flow, FLOW_OPEN);
        fallback_note_answered_syn(flow);
        return;
    }

    if (receiver_has_reset || connect_has_failed(entry, &socket, has_socket, waited_ms) ||
        unanswered_syn_must_yield(flow, waited_ms)) {
        if (!receiver_has_reset && entry != NULL && entry->state == TCP_CONNTRACK_SYN_SENT) {
            fallback_note_unanswered_syn(flow);
        }
        revoke_admission(flow);
        return;
    }

    const int64_t interval_ms = waited_ms < CLOSE_MS ? CONNECTING_CHECK_MS : CHECK_MS;
    flow->wire->check_at = now + interval_ms;
}

/* ---- a flow that has connected ---- */

static bool is_closed_by_receiver(const struct local_socket *socket) {
    return socket->state != TCP_ESTABLISHED && socket->state != TCP_FIN_WAIT1 &&
           socket->state != TCP_FIN_WAIT2 && socket->state != TCP_SYN_SENT;
}

/* Take from the socket which side has sent last, and when. It also knows what has passed while no
 * gate ran. */
static void copy_activity_from_socket(struct flow *flow, const struct local_socket *socket,
                                      int64_t now) {
    /* The times count kernel ticks, so a tie does not show who has sent last. */
    if (socket->sent_ms == socket->heard_ms) {
        return;
    }

    flow->wire->is_answered = socket->heard_ms < socket->sent_ms && socket->unacked == 0;
    const uint32_t silent_ms = flow->wire->is_answered ? socket->heard_ms : socket->sent_ms;
    flow->active_at = MAX(now - silent_ms, flow->active_at);
}

/* Learn from a local program's socket what packets have not shown. A socket can end without a
 * packet, after a timeout. */
static void update_from_local_socket(struct flow *flow, int64_t now) {
    struct local_socket socket;

    if (!local_socket_query(&flow->path, &socket)) {
        return;
    }

    if (is_closed_by_receiver(&socket)) {
        schedule_flow_end(flow, now);
    } else {
        copy_activity_from_socket(flow, &socket, now);
    }
}

/* The entry was flushed, or has expired. The connection's next packet creates another. */
static void check_flow_without_conntrack(struct flow *flow, int64_t now) {
    struct wire *wire = flow->wire;
    struct local_socket socket;

    if (wire->untracked_at == 0) {
        wire->untracked_at = now;
    }

    if (local_socket_query(&flow->path, &socket)) {
        update_from_local_socket(flow, now);
    } else if (wire_flow_is_closing(flow) || now - wire->untracked_at >= UNSEEN_END_MS) {
        flow_end(flow);
    }
}

/* Conntrack has seen two FINs. But it also takes a retransmitted FIN of the program for the
 * receiver's, so the flow ends only with further evidence, or after UNSEEN_END_MS. */
static void end_if_receiver_sent_fin(struct flow *flow, const struct tracked *entry, int64_t now) {
    struct local_socket socket;

    if (flow->wire->fin == FIN_OF_RECEIVER || entry->server_closed_first) {
        flow_end(flow);
    } else if (!local_socket_query(&flow->path, &socket)) {
        schedule_unseen_end(flow, now);
    } else if (is_closed_by_receiver(&socket)) {
        schedule_flow_end(flow, now);
    }
}

static void record_conntrack_entry(struct flow *flow, struct wire *wire,
                                   const struct tracked *entry, int64_t now) {
    wire->untracked_at = 0;
    if (entry->is_offloaded) { /* its packets pass unseen, in a flowtable */
        flow->active_at = now;
    }
    wire->tracked = entry->state;
}

/* After a reset by either side: is it certain that the receiver has no connection any more? */
static bool receiver_is_done(const struct wire *wire, const struct tracked *entry,
                             bool receiver_has_reset) {
    /* A guest that has given up while it waited resets before the receiver has accepted it. */
    const bool is_unaccepted = !entry->is_assured && wire->sent == wire->isn + 1;

    return receiver_has_reset || wire->fin == FIN_OF_RECEIVER || is_unaccepted;
}

/* What a conntrack entry says about the end of a connection. */
enum end_evidence {
    END_NOT_SEEN, /* the connection is open, or only the program has closed */
    END_TWO_FINS, /* both sides seem to have closed */
    END_BEGUN,    /* the program has reset, or the receiver has closed first */
    END_CERTAIN   /* the receiver has no connection any more */
};

static enum end_evidence find_end_evidence(const struct flow *flow, const struct wire *wire,
                                           const struct tracked *entry, bool receiver_has_reset) {
    if (entry->state == TCP_CONNTRACK_LAST_ACK || entry->state == TCP_CONNTRACK_TIME_WAIT) {
        return END_TWO_FINS;
    }
    if (entry->state == TCP_CONNTRACK_CLOSE) {
        return receiver_is_done(wire, entry, receiver_has_reset) ? END_CERTAIN : END_BEGUN;
    }

    /* An entry that a reply has created again has the receiver as its client. */
    const bool is_reversed = entry->tuple.to.v4.sin_port != flow->path.tuple.to.v4.sin_port;
    return entry->server_closed_first && !is_reversed ? END_BEGUN : END_NOT_SEEN;
}

/* Ask the socket of a flow that has been silent for a while, but not at each check. */
static void poll_socket_if_due(struct flow *flow, struct wire *wire, int64_t now) {
    enum { SOCKET_CHECK_MS = 5000 };

    if (now >= wire->socket_at && now - flow->active_at >= CHECK_MS) {
        wire->socket_at = now + SOCKET_CHECK_MS;
        update_from_local_socket(flow, now);
    }
}

static void repair_labels(const struct flow *flow, const struct tracked *entry) {
    if (entry->labels != wire_wanted_labels(flow)) {
        wire_set_labels(flow);
    }
}

static void check_open_flow(struct flow *flow, const struct tracked *entry, int64_t now,
                            bool receiver_has_reset) {
    struct wire *wire = flow->wire;

    record_conntrack_entry(flow, wire, entry, now);

    switch (find_end_evidence(flow, wire, entry, receiver_has_reset)) {
    case END_NOT_SEEN:
        poll_socket_if_due(flow, wire, now);
        repair_labels(flow, entry);
        break;
    case END_TWO_FINS:
        end_if_receiver_sent_fin(flow, entry, now);
        break;
    case END_BEGUN:
        schedule_flow_end(flow, now);
        repair_labels(flow, entry);
        break;
    case END_CERTAIN:
        flow_end(flow);
        break;
    }
}

/* Check a flow in FLOW_OPEN or FLOW_LEAVING that has a conntrack entry. */
static void check_connected_flow(struct flow *flow, const struct tracked *entry, int64_t now,
                                 bool receiver_has_reset) {
    if (flow->stage == FLOW_OPEN || entry->state == TCP_CONNTRACK_CLOSE) {
        check_open_flow(flow, entry, now, receiver_has_reset);
    } else {
        ending_continue_half_close(flow, now);
    }
}

/* Compare an admitted flow with its conntrack entry. `receiver_has_reset` says that the receiver
 * has just sent a reset, which conntrack may have found invalid. */
static void check_flow(struct flow *flow, int64_t now, bool receiver_has_reset) {
    struct tracked entry;
    const bool is_tracked = conntrack_find(&flow->path.tuple, flow->path.zone, &entry);

    flow->wire->check_at = now + CHECK_MS;
    switch (flow->stage) {
    case FLOW_CONNECTING:
        check_connecting_flow(flow, is_tracked ? &entry : NULL, now, receiver_has_reset);
        break;
    case FLOW_CUT:
        schedule_flow_end(flow, now);
        break;
    case FLOW_OPEN:
    case FLOW_LEAVING:
    default:
        if (is_tracked) {
            check_connected_flow(flow, &entry, now, receiver_has_reset);
        } else {
            check_flow_without_conntrack(flow, now);
        }
        break;
    }
}

void watch_check_flow_if_due(struct flow *flow, int64_t now) {
    if (end_is_scheduled(flow) && now >= flow->ends_at) {
        flow_end(flow);
    } else if (now >= flow->wire->check_at) {
        check_flow(flow, now, /* receiver_has_reset = */ false);
        if (flow->is_dirty && flow->stage != FLOW_GONE) {
            flow_store_write(flow);
        }
    }
}

/* ---- packets ---- */

/* Note whose FIN has passed, and end the flow at the second one. The gate sees only packets that
 * conntrack has found valid, so it need not ask conntrack then. */
static void note_fin(struct flow *flow, const struct packet *packet, bool is_reply) {
    struct wire *wire = flow->wire;
    const enum fin_seen fin = is_reply ? FIN_OF_RECEIVER : FIN_OF_PROGRAM;

    wire->check_at = 0; /* the other FIN usually comes before the next sweep */

    if (is_reply && (packet->flags & FLAG_ACK) == 0) {
        return;
    }
    if (!is_reply && packet->is_forged) {
        return;
    }

    if (wire->fin == FIN_OF_NOBODY) {
        wire->fin = fin;
    } else if (wire->fin != fin) {
        flow_end(flow);
    }
}

void watch_track_packet(struct flow *flow, const struct packet *packet, bool is_reply) {
    const bool is_reset = (packet->flags & FLAG_RST) != 0;

    if (flow->stage == FLOW_CONNECTING && is_reply && !is_reset) {
        fallback_note_answered_syn(flow);
        flow_set_stage(flow, FLOW_OPEN);
        flow->wire->check_at = flow->since + CHECK_MS;
    }
    if (flow->stage == FLOW_OPEN && !is_reset && (packet->flags & FLAG_ACK) != 0) {
        conversation_track_packet(flow, packet, is_reply);
    }

    if (is_reset) {
        check_flow(flow, clock_ms(), /* receiver_has_reset = */ is_reply);
    } else if ((packet->flags & FLAG_FIN) != 0 && flow->stage == FLOW_OPEN) {
        note_fin(flow, packet, is_reply);
    }
}
