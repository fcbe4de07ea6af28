/* SPDX-License-Identifier: MIT */
/* The three ways in which the gate ends a connection, all with forged packets: those that it
 * sends in the name of the program or the receiver.
 *
 * Refusing: it answers a held SYN with a SYN-ACK, and then with a 421 and a FIN.
 *
 * Leaving: it sends the receiver a FIN in the program's name, which is a half close. A connection
 * can look idle while the receiver still checks a pipelined message, so replies must go on reaching
 * the program. The FIN takes one sequence number that the program has not used. If the program is
 * at 1000, the receiver acknowledges 1001 from then on, and the gate changes that back to 1000. It
 * drops new data of the program, which would make the receiver reset the connection. An
 * acknowledgement above 1001 shows that the program was faster, and that the receiver has ignored
 * the FIN: then the connection goes on.
 *
 *   STATE        `forged`           EVENT                                   NEXT STATE
 *   open         not valid          ending_half_close()                     FIN sent
 *   FIN sent     FORGED_FIN         the receiver acknowledges the FIN       FIN acked
 *                                   no acknowledgement within FIN_MS        open
 *   FIN acked    FORGED_FIN_ACKED   the receiver sends its FIN              both closed
 *   both closed  the same           the program acks it, or LAST_ACK_MS     gone
 *   these three                     the program was faster                  open
 *                                   the receiver has closed by itself       open
 *                                   the program's own FIN takes its place   open
 *
 * These three are FLOW_LEAVING. "Both closed" has FIN_OF_RECEIVER, and no slot any more.
 *
 * Cutting: it resets both ends. Only this can hide the reply to a message from the program. */
#include <errno.h>
#include <string.h>

#include "base/macros.h"
#include "shm/system/clock.h"
#include "tools/adapters/gate/direct/wire.h"

static void forge_packet_to_receiver(const struct flow *flow, struct tcp_fields fields) {
    if (!packet_queue_send_forged(&flow->path.tuple, flow->path.zone, flow->path.route, &fields)) {
        service_warn("cannot end a connection to %s: %s; the firewall must accept the output of "
                     "established connections",
                     flow->names.host, strerror(errno));
    }
}

/* The packet has the addresses that the receiver sees, so that conntrack recognises it and undoes
 * NAT. */
static void forge_packet_to_program(const struct flow *flow, struct tcp_fields fields) {
    const struct tuple reply = {.from = flow->path.tuple.to, .to = flow->path.outer};
    struct tracked entry;
    const bool is_tracked = conntrack_find(&flow->path.tuple, flow->path.zone, &entry);

    (void)packet_queue_send_forged(&reply, is_tracked ? entry.reply_zone : 0, (struct route){0},
                                   &fields);
}

/* If the kernel does not take an edited packet, forge others that carry the same. */
void ending_accept_edited_packet(const struct flow *flow, struct ticket *ticket,
                                 const struct packet *edited, bool is_reply) {
    if (packet_queue_can_edit()) {
        packet_queue_accept(ticket, edited);
        return;
    }

    packet_queue_drop(ticket);
    uint32_t offset = 0;
    do {
        const uint32_t left = edited->data_size - offset;
        const uint32_t size = MIN(left, PACKET_TEXT_MAX);
        const bool is_last = size == left;
        const struct tcp_fields part = {.flags = is_last ? edited->flags : (uint8_t)FLAG_ACK,
                                        .seq = edited->seq + offset,
                                        .ack = edited->ack,
                                        .data = edited->bytes + edited->data_at + offset,
                                        .size = size};

        if (is_reply) {
            forge_packet_to_program(flow, part);
        } else {
            forge_packet_to_receiver(flow, part);
        }
        offset += size;
    } while (offset < edited->data_size);
}

/* ---- refusing ---- */

bool ending_refuse_syn(const struct flow *flow, uint32_t isn, const char *reason) {
    const struct tuple reply = tuple_reverse(&flow->path.tuple);
    char text[PACKET_TEXT_MAX];

    flow_format_421(text, flow, "4.3.2", reason);
    const struct tcp_fields answer = {.flags = FLAG_SYN | FLAG_ACK, .seq = 0, .ack = isn + 1};
    const struct tcp_fields refusal = {.flags = FLAG_FIN | FLAG_PSH | FLAG_ACK,
                                       .seq = 1,
                                       .ack = isn + 1,
                                       .data = text,
                                       .size = strlen(text)};

    if (!conntrack_add_entry_for_refusal(&flow->path.tuple, flow->path.zone)) {
        return false;
    }
    return packet_queue_send_forged(&reply, flow->path.zone, (struct route){0}, &answer) &&
           packet_queue_send_forged(&reply, flow->path.zone, (struct route){0}, &refusal);
}

void ending_refuse_syn_and_log(const struct flow *flow, uint32_t isn, const char *reason) {
    flow_log_end(flow, reason);
    if (!ending_refuse_syn(flow, isn, reason)) {
        service_log("cannot send a 421 for %s, so the program waits in connect(): %s",
                    flow->names.host, strerror(errno));
    }
}

/* ---- leaving ---- */

/* The gate's FIN has the first sequence number that the receiver had not acknowledged. `acked`
 * does not advance while the flow is leaving. */
static uint32_t fin_seq(const struct wire *wire) {
    return wire->acked;
}

static uint32_t seq_behind_fin(const struct wire *wire) {
    return fin_seq(wire) + 1;
}

static bool fin_is_acked(const struct wire *wire) {
    return wire->forged == FORGED_FIN_ACKED;
}

static void send_fin(const struct flow *flow) {
    forge_packet_to_receiver(flow, (struct tcp_fields){.flags = FLAG_FIN | FLAG_ACK,
                                                       .seq = fin_seq(flow->wire),
                                                       .ack = flow->wire->received});
}

/* Of the data, the packet log (packet_log.h) shows only packets with PSH, so ask a local socket
 * whether it has more to send. */
bool ending_half_close(struct flow *flow, const char *reason) {
    struct local_socket socket;
    if (local_socket_query(&flow->path, &socket) && socket.unacked > 0) {
        return false;
    }

    flow_log_end(flow, reason);
    flow_set_stage(flow, FLOW_LEAVING);
    flow->wire->forged = FORGED_FIN;
    flow->wire->check_at = flow->since + CHECK_MS;

    flow_store_write(flow);
    wire_set_labels(flow);
    send_fin(flow);
    return true;
}

static void cancel_half_close(struct flow *flow) {
    flow_set_stage(flow, FLOW_OPEN);
    conntrack_set_established(&flow->path.tuple, flow->path.zone);
    wire_set_labels(flow);
}

/* The program has closed with the sequence number of the gate's FIN, so both FINs are the same.
 * Unlike after cancel_half_close(), the connection stays half closed, and watch.c sees to its end.
 */
static void adopt_fin_of_program(struct flow *flow, const struct wire *wire) {
    flow_set_stage(flow, FLOW_OPEN);
    flow->ends_at = wire->fin == FIN_OF_RECEIVER ? clock_ms() : 0;
    wire_set_labels(flow);
}

void ending_continue_half_close(struct flow *flow, int64_t now) {
    enum {
        FIN_MS = 3000,    /* for so long, a FIN without an acknowledgement is repeated */
        SPARED_MS = 30000 /* then the flow is open again, and is not evicted for so long */
    };

    if (fin_is_acked(flow->wire)) {
        if (flow->wire->fin != FIN_OF_RECEIVER) {
            /* Conntrack forgets a half-closed connection after a minute, but a reply can take ten
             * minutes. */
            conntrack_set_established(&flow->path.tuple, flow->path.zone);
        }
        return;
    }

    if (now - flow->since < FIN_MS) {
        send_fin(flow);
    } else {
        flow->spared_until = now + SPARED_MS;
        cancel_half_close(flow);
    }
}

static void accept_with_new_seq_ack(const struct flow *flow, struct queued *queued, bool is_reply,
                                    uint32_t seq, uint32_t ack) {
    if (packet_is_editable(&queued->packet)) {
        packet_set_seq_and_ack(&queued->packet, seq, ack);
        ending_accept_edited_packet(flow, &queued->ticket, &queued->packet, is_reply);
    } else {
        packet_queue_accept(&queued->ticket, NULL);
    }
}

/* Handle a packet of the receiver of a leaving flow. Return false if the flow is open
 * again, and the packet has no verdict yet. */
static bool handle_reply_after_fin(struct flow *flow, struct queued *queued) {
    enum { LAST_ACK_MS = 60000 };
    struct wire *wire = flow->wire;
    const struct packet packet = queued->packet;
    const bool has_fin = (packet.flags & FLAG_FIN) != 0;
    const uint32_t fin_length = has_fin ? 1 : 0;
    const uint32_t next = packet.seq + packet.data_size + fin_length;

    if (packet.ack != seq_behind_fin(wire)) {
        const bool program_was_faster = seq_after(packet.ack, fin_seq(wire));
        const bool receiver_has_closed = has_fin && !packet.is_forged;
        if (!program_was_faster && !receiver_has_closed) {
            /* It was sent before the FIN arrived, or is from ending_accept_edited_packet(). */
            packet_queue_accept(&queued->ticket, NULL);
            return true;
        }

        wire->is_answered = false;
        cancel_half_close(flow);
        return false;
    }

    /* The receiver has acknowledged the gate's FIN. Hide that from the program. */
    if (seq_after(next, wire->received)) {
        wire->received = next;
    }
    flow->is_dirty = true;
    wire->forged = FORGED_FIN_ACKED;
    accept_with_new_seq_ack(flow, queued, /* is_reply = */ true, packet.seq, fin_seq(wire));

    if (has_fin) { /* data before it may still be retransmitted, so the flow stays */
        wire->fin = FIN_OF_RECEIVER;
        flow->ends_at = clock_ms() + LAST_ACK_MS;
        flow_release_slot(flow, CLAIM_NEEDLESS);
    }
    return true;
}

/* Handle a packet of the program of a leaving flow. Its data and a later FIN are dropped. Its
 * acknowledgements pass, with the sequence number that the receiver expects. Return false if the
 * flow is open again, and the packet has no verdict yet. */
static bool handle_program_packet_after_fin(struct flow *flow, struct queued *queued) {
    struct wire *wire = flow->wire;
    const struct packet packet = queued->packet;

    if (packet.is_forged) {
        packet_queue_accept(&queued->ticket, NULL);
        return true;
    }
    if ((packet.flags & FLAG_FIN) != 0 && packet.seq + packet.data_size == fin_seq(wire)) {
        adopt_fin_of_program(flow, wire);
        return false;
    }

    const bool acknowledges_receivers_fin =
        wire->fin == FIN_OF_RECEIVER && packet.ack == wire->received;
    if (packet.data_size > 0 || (packet.flags & FLAG_FIN) != 0) {
        packet_queue_drop(&queued->ticket);
        if (fin_is_acked(wire)) { /* it may also acknowledge a reply */
            forge_packet_to_receiver(flow, (struct tcp_fields){.flags = FLAG_ACK,
                                                               .seq = seq_behind_fin(wire),
                                                               .ack = packet.ack});
        }
    } else {
        const uint32_t seq = fin_is_acked(wire) ? seq_behind_fin(wire) : packet.seq;
        accept_with_new_seq_ack(flow, queued, /* is_reply = */ false, seq, packet.ack);
    }

    if (acknowledges_receivers_fin) {
        conntrack_set_labels(&flow->path.tuple, flow->path.zone, IS_CHOSEN | IS_ADMITTED);
        flow_end(flow);
    }
    return true;
}

/* ---- cutting ---- */

/* Return the sequence number that the receiver expects next. */
static uint32_t seq_expected_by_receiver(const struct flow *flow) {
    const struct wire *wire = flow->wire;

    if (flow->stage != FLOW_LEAVING) {
        return wire->sent;
    }
    return fin_is_acked(wire) ? seq_behind_fin(wire) : fin_seq(wire);
}

void ending_cut(struct flow *flow, const char *reason, bool with_reply) {
    struct wire *wire = flow->wire;
    const struct packet *held = &wire->held.packet;
    const uint32_t written = held->bytes != NULL ? held->seq + held->data_size : wire->sent;
    const uint32_t expected = seq_expected_by_receiver(flow);
    char text[PACKET_TEXT_MAX];

    flow_log_end(flow, reason);
    flow_format_421(text, flow, "4.4.2", reason);

    wire_drop_held_packet(flow);
    flow_set_stage(flow, FLOW_CUT);
    flow->ends_at = flow->since + CLOSE_MS;
    wire->forged = with_reply ? FORGED_421 : FORGED_RESET;
    wire_set_labels(flow);

    /* The reset must come first. The 421 acknowledges the held command, and after that, conntrack
     * of Linux 5.10 would take the reset for too old, and not apply NAT to it. */
    forge_packet_to_receiver(flow, (struct tcp_fields){.flags = FLAG_RST, .seq = expected});
    forge_packet_to_program(
        flow, with_reply ? (struct tcp_fields){.flags = FLAG_FIN | FLAG_PSH | FLAG_ACK,
                                               .seq = wire->received,
                                               .ack = written,
                                               .data = text,
                                               .size = strlen(text)}
                         : (struct tcp_fields){.flags = FLAG_RST, .seq = wire->received});
}

/* A reset needs the exact sequence number, which the gate may not know during a transfer. But
 * each packet acknowledges the number that its sender expects next, so answer it with another
 * reset. */
static void handle_packet_of_cut_flow(const struct flow *flow, struct queued *queued,
                                      bool is_reply) {
    const struct tcp_fields reset = {.flags = FLAG_RST, .seq = queued->packet.ack};
    if (is_reply) {
        const bool is_forged = queued->packet.is_forged;
        packet_queue_accept(&queued->ticket, NULL); /* it may be the reply to a message */
        if (!is_forged) {
            forge_packet_to_receiver(flow, reset);
        }
    } else {
        packet_queue_drop(&queued->ticket);
        /* A reset would overtake the 421. */
        if (queued->packet.data_size > 0 && flow->wire->forged != FORGED_421) {
            forge_packet_to_program(flow, reset);
        }
    }
}

bool ending_handle_packet(struct flow *flow, struct queued *queued, bool is_reply) {
    if (flow->stage == FLOW_CUT) {
        handle_packet_of_cut_flow(flow, queued, is_reply);
        return true;
    }
    return is_reply ? handle_reply_after_fin(flow, queued)
                    : handle_program_packet_after_fin(flow, queued);
}
