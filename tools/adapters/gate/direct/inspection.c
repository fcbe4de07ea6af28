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
    bool is_in_step;   /* `followed` is known */
    uint32_t followed; /* the program's next sequence number that has not passed */
    uint32_t seen;     /* the program's next sequence number that the gate has not seen */
    /* The receiver's next sequence number that the gate has not seen, if is_hearing. */
    uint32_t heard;
    bool is_hearing;
};

static void begin_inspection(struct flow *flow, bool is_new) {
    struct inspection *inspection = flow->wire->inspection;
    flow->paused_at = 0;
    inspection->is_in_step = is_new;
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

static int count_missed_smtp_commands(struct flow *flow) {
    struct smtp_tracker *smtp = &flow->wire->inspection->smtp;
    for (enum smtp_step step; (step = smtp_tracker_missed_step(smtp)) != STEP_NONE;) {
        const int result = counting_admit_smtp_command(flow, smtp, step);
        if (result != SLOTSHARE_OK) {
            return result;
        }
        smtp_tracker_forget_missed_step(smtp);
    }
    return SLOTSHARE_OK;
}

/* Let as much of the held packet pass as the limits admit. */
static void forward_admitted_smtp_commands(struct flow *flow) {
    struct wire *wire = flow->wire;
    struct inspection *inspection = wire->inspection;
    struct packet *packet = &wire->held.packet;
    const char *data = (const char *)packet->bytes + packet->data_at;
    const size_t size = packet->size - packet->data_at, old = inspection->followed - packet->seq;
    const uint32_t messages = inspection->smtp.messages;
    size_t at = old;
    int result = count_missed_smtp_commands(flow);
    while (at < size && result == SLOTSHARE_OK) {
        result = counting_admit_smtp_command(
            flow, &inspection->smtp,
            smtp_tracker_classify_command(&inspection->smtp, data + at, size - at));
        at += result == SLOTSHARE_OK
                  ? smtp_tracker_on_command(&inspection->smtp, data + at, size - at)
                  : 0;
    }
    /* Commands that have passed before come again if they were lost on their way. */
    if (at > 0 || result == SLOTSHARE_OK) {
        const bool is_shortened = result != SLOTSHARE_OK && packet_is_editable(packet);
        if (is_shortened) {
            packet_truncate_payload(packet, (uint32_t)at);
        }
        inspection->followed = wire->sent = packet->seq + packet->data_size;
        if (at > old) {
            flow->paused_at = 0;
            flow->reports = 0;
            wire_set_smtp_busy_guess(wire, smtp_tracker_is_in_transaction(&inspection->smtp));
            wire->is_answered = false; /* also if a reply has come while this was held */
            flow->active_at = clock_ms();
        }
        if (inspection->smtp.messages != messages) { /* a MAIL that came in pieces was no step */
            counting_count_unseen_message(flow);
        }
        if (flow->payment != PAYMENT_NONE) { /* the next gate needs `sent` */
            flow_store_write(flow);
        }
        if (is_shortened) {
            flow_accept_edited_packet(flow, &wire->held.ticket, packet, false);
        }
        flow_accept_held_packet(flow, false);
        return;
    }
    const char *reason = counting_delay_smtp_command(flow, &inspection->smtp, result);
    if (reason != NULL) {
        flow_reset(flow, reason, true);
    }
}

static void track_reply_packet(struct inspection *inspection, const struct packet *packet) {
    const size_t size = packet->size - packet->data_at;
    if (!inspection->is_hearing || seq_after(packet->seq, inspection->heard)) {
        inspection->is_hearing = true;
        inspection->heard = packet->seq;
    }
    const size_t old = inspection->heard - packet->seq;
    if (old < size) {
        inspection->heard = packet->seq + packet->data_size;
        smtp_tracker_on_reply(&inspection->smtp,
                              (const char *)packet->bytes + packet->data_at + old, size - old, NULL,
                              NULL);
    }
}

static void stop_inspecting_if_encrypted(struct flow *flow) {
    struct wire *wire = flow->wire;
    if ((wire->inspection->smtp.is_lost || wire->talk == SMTP_UNKNOWN) &&
        wire->held.packet.bytes == NULL && flow->stage <= FLOW_OPEN) {
        wire->talk = SMTP_UNKNOWN;
        flow->is_dirty = true;
        start_or_stop_message_counting(flow, false);
        flow_set_conntrack_labels(flow);
        counting_note_stream_is_opaque(flow);
    }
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
    if (!inspection->is_in_step) {
        if (flow->payment == PAYMENT_PAID && packet->seq != inspection->followed) {
            flow->payment = PAYMENT_NONE;
        }
        inspection->is_in_step = true;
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

void inspect_packet_for_messages(struct flow *flow, struct queued *queued, bool is_reply) {
    struct inspection *inspection = flow->wire->inspection;
    const struct packet *packet = &queued->packet;
    if (!is_reply) {
        track_client_tcp_sequence(flow, packet);
    }
    if (is_reply) {
        if (inspection->is_in_step && seq_after(packet->ack, inspection->followed)) {
            skip_unseen_data(flow, packet->ack);
        }
        track_reply_packet(inspection, packet);
        packet_accept(&queued->ticket, NULL);
    } else if (packet->data_size == 0 ||
               !seq_after(packet->seq + packet->data_size, inspection->followed)) {
        packet_accept(&queued->ticket, NULL);
    } else if (seq_after(packet->seq, inspection->followed)) {
        packet_drop(&queued->ticket); /* it is behind a held or lost packet, and TCP repeats it */
    } else {
        flow_hold_packet(flow, queued);
        if (flow->wire->held.packet.bytes != NULL) {
            forward_admitted_smtp_commands(flow);
        }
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
