/* SPDX-License-Identifier: MIT */
/* Enforce the limits for messages and recipients in the direct mode. Under such a limit, a
 * connection is "inspected": each of its packets waits in the queue for the gate's verdict,
 * until TLS begins. The gate follows the commands (smtp_tracker.h), and holds the packet with
 * MAIL or DATA while the limit is exhausted. If a packet has other commands before that one,
 * they pass in a shortened packet, and TCP retransmits the rest.
 *
 * After a restart, a reload or data that has passed unseen, a line can be a command or part of a
 * message's text. The gate lets it pass. If a reply then shows that a message has begun, the
 * program's next packet waits until that message is counted. */
#include <stdlib.h>

#include "shm/system/clock.h"
#include "tools/adapters/gate/direct/wire.h"

/* The program's data before `passed_seq` has gone to the receiver, and to the tracker. Its data
 * from there up to `seen_seq` was held or dropped by the gate, so TCP will send it again. */
struct inspection {
    struct smtp_tracker smtp;
    bool is_synchronized; /* `passed_seq` is known */
    uint32_t passed_seq;  /* the program's next sequence number that has not passed */
    uint32_t seen_seq;    /* the program's next sequence number that the gate has not seen */
    /* The receiver's next sequence number that the gate has not seen, if `has_seen_reply`. */
    uint32_t reply_seq;
    bool has_seen_reply;
};

static void begin_inspection(struct flow *flow, bool is_new) {
    struct inspection *inspection = flow->wire->inspection;

    flow->paused_at = 0;
    inspection->is_synchronized = is_new;
    inspection->passed_seq = inspection->seen_seq = flow->wire->sent;

    if (is_new) {
        smtp_tracker_begin(&inspection->smtp);
        inspection->smtp.only_counts = true;
    } else {
        smtp_tracker_begin_mid_session(&inspection->smtp);
    }
}

static void end_inspection(struct flow *flow, struct wire *wire) {
    wire_accept_held_packet(flow, /* is_edited = */ false);
    free(wire->inspection);
    wire->inspection = NULL;
}

void inspection_start_or_stop(struct flow *flow, bool is_new) {
    struct wire *wire = flow->wire;
    const bool is_needed = flow->counts != COUNTS_CONNECTIONS && flow->claim == CLAIM_HELD &&
                           wire->talk != SMTP_UNKNOWN;

    if (is_needed && wire->inspection == NULL) {
        wire->inspection = calloc(1, sizeof *wire->inspection);
        if (wire->inspection != NULL) {
            begin_inspection(flow, is_new);
        }
    } else if (!is_needed && wire->inspection != NULL) {
        end_inspection(flow, wire);
    }

    if (wire->inspection == NULL) { /* nobody will see whether a message begins */
        counting_count_unseen_message(flow);
    }
}

/* Count the messages that turn out to have begun before the gate could follow the session.
 * Return SLOTSHARE_OK, or the result of the limit that has not admitted one. */
static int count_missed_smtp_commands(struct flow *flow) {
    struct smtp_tracker *smtp = &flow->wire->inspection->smtp;

    for (;;) {
        const enum smtp_step step = smtp_tracker_missed_step(smtp);
        if (step == STEP_NONE) {
            return SLOTSHARE_OK;
        }

        const int result = counting_admit_smtp_command(flow, smtp, step);
        if (result != SLOTSHARE_OK) {
            return result;
        }
        smtp_tracker_forget_missed_step(smtp);
    }
}

static void note_new_commands(struct flow *flow, struct wire *wire,
                              const struct smtp_tracker *smtp) {
    flow->paused_at = 0;
    flow->reports = 0;
    wire_guess_in_message(wire, smtp_tracker_is_in_transaction(smtp));
    wire->is_answered = false; /* also if a reply has come while the packet was held */
    flow->active_at = clock_ms();
}

/* Count the steps in `data` from the offset `*admitted` on, and give them to the tracker. Advance
 * that offset to the first step that a limit refuses, and return that result, or SLOTSHARE_OK. */
static int admit_smtp_commands(struct flow *flow, struct smtp_tracker *smtp, const char *data,
                               size_t size, size_t *admitted) {
    int result = count_missed_smtp_commands(flow);

    while (*admitted < size && result == SLOTSHARE_OK) {
        const char *rest = data + *admitted;
        const enum smtp_step step = smtp_tracker_classify_command(smtp, rest, size - *admitted);

        result = counting_admit_smtp_command(flow, smtp, step);
        if (result == SLOTSHARE_OK) {
            *admitted += smtp_tracker_on_command(smtp, rest, size - *admitted);
        }
    }
    return result;
}

/* Leave the packet held, unless the flow must be refused. */
static void delay_or_refuse(struct flow *flow, const struct smtp_tracker *smtp, int result) {
    const char *reason = counting_delay_smtp_command(flow, smtp, result);
    if (reason != NULL) {
        ending_cut(flow, reason, /* with_reply = */ true);
    }
}

/* A verdict clears the ticket. So after one for a shortened packet, the second call only frees the
 * held copy. */
static void pass_held_packet(struct flow *flow, struct held_packet *held, bool is_shortened) {
    if (is_shortened) {
        ending_accept_edited_packet(flow, &held->ticket, &held->packet, /* is_reply = */ false);
    }
    wire_accept_held_packet(flow, /* is_edited = */ false);
}

/* Let as much of the held packet pass as the limits admit. */
static void forward_admitted_smtp_commands(struct flow *flow) {
    struct wire *wire = flow->wire;
    struct inspection *inspection = wire->inspection;
    struct smtp_tracker *smtp = &inspection->smtp;
    struct packet *packet = &wire->held.packet;
    const char *data = (const char *)packet->bytes + packet->data_at;
    const size_t size = packet->size - packet->data_at;
    const uint32_t messages_before = smtp->messages;

    /* Commands that have passed before come again if they were lost on their way. */
    const size_t repeated = inspection->passed_seq - packet->seq;
    size_t admitted = repeated;
    const int result = admit_smtp_commands(flow, smtp, data, size, &admitted);
    if (admitted == 0 && result != SLOTSHARE_OK) {
        delay_or_refuse(flow, smtp, result);
        return;
    }

    /* If a limit has stopped a later command, cut the packet before it. A packet that cannot be
     * edited passes whole, and the tracker does not see its rest. */
    const bool is_shortened = result != SLOTSHARE_OK && packet_is_editable(packet);
    if (is_shortened) {
        packet_truncate_payload(packet, (uint32_t)admitted);
    }

    inspection->passed_seq = wire->sent = packet->seq + packet->data_size;
    if (admitted > repeated) {
        note_new_commands(flow, wire, smtp);
    }
    if (smtp->messages != messages_before) { /* a MAIL that came in pieces was no step */
        counting_count_unseen_message(flow);
    }
    if (flow->payment != PAYMENT_NONE) { /* the next gate needs `sent` */
        flow_store_write(flow);
    }

    pass_held_packet(flow, &wire->held, is_shortened);
}

static void track_reply_packet(struct inspection *inspection, const struct packet *packet) {
    const size_t size = packet->size - packet->data_at;

    if (!inspection->has_seen_reply || seq_after(packet->seq, inspection->reply_seq)) {
        inspection->has_seen_reply = true;
        inspection->reply_seq = packet->seq;
    }

    /* The tracker must not get retransmitted data a second time. */
    const size_t repeated = inspection->reply_seq - packet->seq;
    if (repeated >= size) {
        return;
    }

    inspection->reply_seq = packet->seq + packet->data_size;
    const char *data = (const char *)packet->bytes + packet->data_at;
    smtp_tracker_on_reply(&inspection->smtp, data + repeated, size - repeated, /* report = */ NULL,
                          NULL);
}

/* End the inspection if the commands cannot be followed any more, as after TLS or BDAT. */
static void stop_inspecting_if_opaque(struct flow *flow) {
    struct wire *wire = flow->wire;
    const bool is_opaque = wire->inspection->smtp.is_lost || wire->talk == SMTP_UNKNOWN;

    if (!is_opaque || wire->held.packet.bytes != NULL || flow->stage > FLOW_OPEN) {
        return;
    }

    wire->talk = SMTP_UNKNOWN;
    flow->is_dirty = true;
    inspection_start_or_stop(flow, /* is_new = */ false); /* with SMTP_UNKNOWN, it stops */
    wire_set_labels(flow);
    counting_note_stream_is_opaque(flow);
}

/* Continue at the sequence number `next`, after data of the program that the gate has not seen.
 * Data passes unseen in a SYN, in a flowtable, or while conntrack has lost the labels. */
static void skip_unseen_data(struct flow *flow, uint32_t next) {
    struct inspection *inspection = flow->wire->inspection;

    if (next - inspection->passed_seq > 1) { /* more than the program's FIN */
        counting_count_unseen_message(flow);
        smtp_tracker_begin_mid_session(&inspection->smtp);
    }
    inspection->passed_seq = next;
    wire_drop_held_packet(flow);
}

/* Begin to follow the program at this packet. If data has passed unseen before it, that may have
 * been the message that was paid for. */
static void synchronize(struct flow *flow, struct inspection *inspection,
                        const struct packet *packet) {
    if (flow->payment == PAYMENT_PAID && packet->seq != inspection->passed_seq) {
        flow->payment = PAYMENT_NONE;
    }
    inspection->is_synchronized = true;
    inspection->passed_seq = inspection->seen_seq = packet->seq;
}

static void track_program_sequence(struct flow *flow, const struct packet *packet) {
    struct inspection *inspection = flow->wire->inspection;
    const uint32_t next = packet->seq + packet->data_size;

    if (!inspection->is_synchronized) {
        synchronize(flow, inspection, packet);
    }

    /* There is a gap before this packet. Unless the gate itself has kept that data back, it may
     * have passed unseen, and TCP would never repeat it. */
    if (packet->data_size > 0 && seq_after(packet->seq, inspection->passed_seq) &&
        !seq_after(inspection->seen_seq, inspection->passed_seq)) {
        skip_unseen_data(flow, packet->seq);
    }
    if (packet->data_size > 0 && seq_after(next, inspection->seen_seq)) {
        inspection->seen_seq = next;
    }
}

static void inspect_reply_packet(struct flow *flow, struct queued *queued) {
    struct inspection *inspection = flow->wire->inspection;
    const struct packet *packet = &queued->packet;

    if (inspection->is_synchronized && seq_after(packet->ack, inspection->passed_seq)) {
        skip_unseen_data(flow, packet->ack);
    }
    track_reply_packet(inspection, packet);
    packet_queue_accept(&queued->ticket, NULL);
}

static void inspect_program_packet(struct flow *flow, struct queued *queued) {
    const struct inspection *inspection = flow->wire->inspection;
    const struct packet *packet = &queued->packet;

    track_program_sequence(flow, packet);

    const bool has_new_data = packet->data_size != 0 &&
                              seq_after(packet->seq + packet->data_size, inspection->passed_seq);
    if (!has_new_data) {
        packet_queue_accept(&queued->ticket, NULL);
        return;
    }
    if (seq_after(packet->seq, inspection->passed_seq)) {
        /* It is behind a held or lost packet, and TCP repeats it. */
        packet_queue_drop(&queued->ticket);
        return;
    }

    wire_hold_packet(flow, queued);
    if (flow->wire->held.packet.bytes != NULL) {
        forward_admitted_smtp_commands(flow);
    }
}

void inspection_handle_packet(struct flow *flow, struct queued *queued, bool is_reply) {
    if (is_reply) {
        inspect_reply_packet(flow, queued);
    } else {
        inspect_program_packet(flow, queued);
    }
    stop_inspecting_if_opaque(flow);
}

void inspection_continue(struct flow *flow) {
    if (counting_refresh_limits(flow)) {
        inspection_start_or_stop(flow, /* is_new = */ false);
        wire_set_labels(flow);
    }

    if (flow->wire->inspection != NULL && flow->wire->held.packet.bytes != NULL) {
        forward_admitted_smtp_commands(flow);
        stop_inspecting_if_opaque(flow);
    }
}
