/* SPDX-License-Identifier: MIT */
/* Limits for messages and recipients. Under such a limit, each packet of a connection waits for the
 * gate until TLS begins. The gate follows the commands, and holds the packet with MAIL or DATA
 * while the limit is exhausted. If a packet has other commands before that one, they pass in a
 * shortened packet, and TCP retransmits the rest.
 *
 * After a restart, a reload or data that has passed unseen, a line can be a command or part of a
 * text. The gate lets it pass. If a reply then shows that a message has begun, the program's next
 * packet waits until that message is counted. */
#include <stdlib.h>

#include "shm/system/clock.h"
#include "tools/adapters/gate/direct/wire.h"

struct inspection {
    struct smtp_tracker smtp;
    bool is_synchronized; /* `followed` is known */
    uint32_t followed;    /* the program's next sequence number that has not passed */
    uint32_t seen;        /* the program's next sequence number that the gate has not seen */
    /* The receiver's next sequence number that the gate has not seen, if `has_seen_reply`. */
    uint32_t reply_seen;
    bool has_seen_reply;
};

static void begin_inspection(struct flow *flow, bool is_new) {
    struct inspection *inspection = flow->wire->inspection;

    flow->paused_at = 0;
    inspection->is_synchronized = is_new;
    inspection->followed = inspection->seen = flow->wire->sent;

    if (is_new) {
        smtp_tracker_begin(&inspection->smtp);
        inspection->smtp.only_counts = true;
    } else {
        smtp_tracker_begin_mid_session(&inspection->smtp);
    }
}

void start_or_stop_message_counting(struct flow *flow, bool is_new) {
    struct wire *wire = flow->wire;
    const bool is_needed = flow->counts != COUNTS_CONNECTIONS && flow->claim == CLAIM_HELD &&
                           wire->talk != SMTP_UNKNOWN;

    if (is_needed && wire->inspection == NULL) {
        wire->inspection = calloc(1, sizeof *wire->inspection);
        if (wire->inspection != NULL) {
            begin_inspection(flow, is_new);
        }
    } else if (!is_needed && wire->inspection != NULL) {
        flow_accept_held_packet(flow, false);
        free(wire->inspection);
        wire->inspection = NULL;
    }

    if (wire->inspection == NULL) { /* nobody will see whether a message begins */
        counting_count_unseen_message(flow);
    }
}

/* Count the messages that turn out to have begun before the gate could follow the session. */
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
    wire_set_smtp_busy_guess(wire, smtp_tracker_is_in_transaction(smtp));
    wire->is_answered = false; /* also if a reply has come while the packet was held */
    flow->active_at = clock_ms();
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
    const size_t repeated = inspection->followed - packet->seq;
    size_t admitted = repeated;
    int result = count_missed_smtp_commands(flow);
    while (admitted < size && result == SLOTSHARE_OK) {
        const enum smtp_step step =
            smtp_tracker_classify_command(smtp, data + admitted, size - admitted);
        result = counting_admit_smtp_command(flow, smtp, step);
        if (result == SLOTSHARE_OK) {
            admitted += smtp_tracker_on_command(smtp, data + admitted, size - admitted);
        }
    }

    if (admitted == 0 && result != SLOTSHARE_OK) {
        const char *reason = counting_delay_smtp_command(flow, smtp, result);
        if (reason != NULL) {
            flow_reset(flow, reason, true);
        }
        return;
    }

    const bool is_shortened = result != SLOTSHARE_OK && packet_is_editable(packet);
    if (is_shortened) {
        packet_truncate_payload(packet, (uint32_t)admitted);
    }

    inspection->followed = wire->sent = packet->seq + packet->data_size;
    if (admitted > repeated) {
        note_new_commands(flow, wire, smtp);
    }
    if (smtp->messages != messages_before) { /* a MAIL that came in pieces was no step */
        counting_count_unseen_message(flow);
    }
    if (flow->payment != PAYMENT_NONE) { /* the next gate needs `sent` */
        flow_store_write(flow);
    }

    if (is_shortened) {
        flow_accept_edited_packet(flow, &wire->held.ticket, packet, false);
    }
    flow_accept_held_packet(flow, false);
}

static void track_reply_packet(struct inspection *inspection, const struct packet *packet) {
    const size_t size = packet->size - packet->data_at;

    if (!inspection->has_seen_reply || seq_after(packet->seq, inspection->reply_seen)) {
        inspection->has_seen_reply = true;
        inspection->reply_seen = packet->seq;
    }

    /* The tracker must not get retransmitted data a second time. */
    const size_t repeated = inspection->reply_seen - packet->seq;
    if (repeated >= size) {
        return;
    }

    inspection->reply_seen = packet->seq + packet->data_size;
    const char *data = (const char *)packet->bytes + packet->data_at;
    smtp_tracker_on_reply(&inspection->smtp, data + repeated, size - repeated, NULL, NULL);
}

static void stop_inspecting_if_encrypted(struct flow *flow) {
    struct wire *wire = flow->wire;
    const bool is_opaque = wire->inspection->smtp.is_lost || wire->talk == SMTP_UNKNOWN;

    if (!is_opaque || wire->held.packet.bytes != NULL || flow->stage > FLOW_OPEN) {
        return;
    }

    wire->talk = SMTP_UNKNOWN;
    flow->is_dirty = true;
    start_or_stop_message_counting(flow, false);
    flow_set_conntrack_labels(flow);
    counting_note_stream_is_opaque(flow);
}

/* Data passes unseen in a SYN, in a flowtable, or while conntrack has lost the labels. */
static void skip_unseen_data(struct flow *flow, uint32_t next) {
    struct inspection *inspection = flow->wire->inspection;

    if (next - inspection->followed > 1) { /* more than the program's FIN */
        counting_count_unseen_message(flow);
        smtp_tracker_begin_mid_session(&inspection->smtp);
    }
    inspection->followed = next;
    flow_drop_held_packet(flow);
}

static void track_client_tcp_sequence(struct flow *flow, const struct packet *packet) {
    struct inspection *inspection = flow->wire->inspection;
    const uint32_t next = packet->seq + packet->data_size;

    if (!inspection->is_synchronized) {
        if (flow->payment == PAYMENT_PAID && packet->seq != inspection->followed) {
            flow->payment = PAYMENT_NONE;
        }
        inspection->is_synchronized = true;
        inspection->followed = inspection->seen = packet->seq;
    }

    /* Unless the gate has kept data back, TCP may never repeat what is missing. */
    if (packet->data_size > 0 && seq_after(packet->seq, inspection->followed) &&
        !seq_after(inspection->seen, inspection->followed)) {
        skip_unseen_data(flow, packet->seq);
    }
    if (packet->data_size > 0 && seq_after(next, inspection->seen)) {
        inspection->seen = next;
    }
}

static void inspect_reply_packet(struct flow *flow, struct queued *queued) {
    struct inspection *inspection = flow->wire->inspection;
    const struct packet *packet = &queued->packet;

    if (inspection->is_synchronized && seq_after(packet->ack, inspection->followed)) {
        skip_unseen_data(flow, packet->ack);
    }
    track_reply_packet(inspection, packet);
    packet_accept(&queued->ticket, NULL);
}

static void inspect_program_packet(struct flow *flow, struct queued *queued) {
    const struct inspection *inspection = flow->wire->inspection;
    const struct packet *packet = &queued->packet;

    track_client_tcp_sequence(flow, packet);

    const bool has_new_data =
        packet->data_size != 0 && seq_after(packet->seq + packet->data_size, inspection->followed);
    if (!has_new_data) {
        packet_accept(&queued->ticket, NULL);
        return;
    }
    if (seq_after(packet->seq, inspection->followed)) {
        packet_drop(&queued->ticket); /* it is behind a held or lost packet, and TCP repeats it */
        return;
    }

    flow_hold_packet(flow, queued);
    if (flow->wire->held.packet.bytes != NULL) {
        forward_admitted_smtp_commands(flow);
    }
}

void inspect_packet_for_messages(struct flow *flow, struct queued *queued, bool is_reply) {
    if (is_reply) {
        inspect_reply_packet(flow, queued);
    } else {
        inspect_program_packet(flow, queued);
    }
    stop_inspecting_if_encrypted(flow);
}

void continue_inspection(struct flow *flow) {
    if (counting_refresh_limits(flow)) {
        start_or_stop_message_counting(flow, false);
        flow_set_conntrack_labels(flow);
    }

    if (flow->wire->inspection != NULL && flow->wire->held.packet.bytes != NULL) {
        forward_admitted_smtp_commands(flow);
        stop_inspecting_if_encrypted(flow);
    }
}
