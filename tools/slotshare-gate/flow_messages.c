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
#include "tools/slotshare-gate/flow.h"
#include "tools/slotshare-gate/smtp_tracker.h"

struct inspection {
    struct smtp_tracker smtp;
    bool is_in_step;   /* `followed` is known */
    uint32_t followed; /* the program's next sequence number that has not passed */
    uint32_t seen;     /* the same that the gate has not seen */
    uint32_t heard;    /* the same of the receiver, if is_hearing */
    bool is_hearing;
    int64_t paused_at; /* since when a message waits; 0: none does */
};

void flow_note_message_limits(struct flow *flow, const struct slotshare_explanation *limits) {
    flow->has_message_limit = limits != NULL && has_limit_of_kind(limits, conf_counts_messages);
    flow->has_recipient_limit = limits != NULL && has_limit_of_kind(limits, conf_counts_recipients);
    flow->rules = segment_facts.rules;
}

void report_uncountable_messages(const struct flow *flow, bool is_likely_over) {
    if (flow->has_message_limit && flow->state.claim == CLAIM_HELD) {
        const struct slotshare_explanation *limits = flow_look_up_limits(flow);
        if (limits != NULL) {
            status_note_uncounted_messages(limits, is_likely_over);
        }
    }
}

void count_first_message_if_owed(struct flow *flow) {
    if (flow->state.owes_message && flow->state.claim == CLAIM_HELD) {
        (void)slotshare_message(gate_segment.handle, flow->state.slot, NULL);
    }
    mark_first_message_counted(flow);
}

void count_first_message_in_advance(struct flow *flow) {
    if (flow->state.owes_message) {
        flow->state.is_paid =
            slotshare_message(gate_segment.handle, flow->state.slot, NULL) == SLOTSHARE_OK;
    }
    mark_first_message_counted(flow);
}

static void begin_inspection(struct flow *flow, bool is_new) {
    struct inspection *inspection = flow->inspection;
    inspection->is_in_step = is_new;
    inspection->followed = inspection->seen = flow->state.sent;
    if (is_new) {
        smtp_tracker_begin(&inspection->smtp);
        inspection->smtp.only_counts = true;
        flow->state.is_paid = flow->booking.paid_at != 0;
    } else {
        smtp_tracker_join(&inspection->smtp);
    }
}

void start_or_stop_message_counting(struct flow *flow, bool is_new) {
    const bool is_needed =
        flow->has_message_limit && flow->state.claim == CLAIM_HELD && !flow->state.is_opaque;
    if (is_needed && flow->inspection == NULL) {
        flow->inspection = calloc(1, sizeof *flow->inspection);
        if (flow->inspection != NULL) {
            begin_inspection(flow, is_new);
        }
    } else if (!is_needed && flow->inspection != NULL) {
        flow_accept_held_packet(flow, false);
        free(flow->inspection);
        flow->inspection = NULL;
    }
    if (flow->inspection == NULL) { /* nobody will see whether a message begins */
        count_first_message_if_owed(flow);
        flow->state.is_paid = false;
    }
}

/* Count the message that begins with this step, if a limit counts it there. TLS counts as one.
 * @return as slotshare_message_for() */
static int count_message(struct flow *flow, enum smtp_step step) {
    const struct smtp_tracker *smtp = &flow->inspection->smtp;
    const bool begins = step == STEP_MAIL || (step == STEP_TEXT && !smtp->in_mail);
    int result = SLOTSHARE_OK;
    if (flow->has_recipient_limit ? step != STEP_TEXT : !begins) {
        return SLOTSHARE_OK;
    }
    if (flow->has_recipient_limit) {
        result = slotshare_message_for(gate_segment.handle, flow->state.slot,
                                       clamp_recipient_count(smtp->recipients), NULL);
    } else if (!flow->state.is_paid) {
        result = slotshare_message(gate_segment.handle, flow->state.slot, NULL);
    }
    if (result == SLOTSHARE_OK) {
        flow->state.is_paid = !flow->has_recipient_limit && step != STEP_MAIL; /* TLS can fail */
        mark_first_message_counted(flow);
    }
    return result;
}

static int count_missed_steps(struct flow *flow) {
    struct smtp_tracker *smtp = &flow->inspection->smtp;
    for (enum smtp_step step; (step = smtp_tracker_missed_step(smtp)) != STEP_NONE;) {
        const int result = count_message(flow, step);
        if (result != SLOTSHARE_OK) {
            return result;
        }
        smtp_tracker_forget_missed_step(smtp);
    }
    return SLOTSHARE_OK;
}

/* A 421 must not take the place of a reply that the receiver owes, which may accept a message. */
static bool can_inject_421(const struct flow *flow) {
    const struct inspection *inspection = flow->inspection;
    return inspection->smtp.awaited == 0 || inspection->smtp.messages == 0 ||
           clock_ms() - inspection->paused_at >= settings.wait_ms + REPLY_PATIENCE_MS;
}

/* Let as much of the held packet pass as the limits admit. */
static void pass_admitted_commands(struct flow *flow) {
    struct inspection *inspection = flow->inspection;
    struct packet *packet = &flow->held.packet;
    const char *data = (const char *)packet->bytes + packet->data_at;
    const size_t size = packet->size - packet->data_at, old = inspection->followed - packet->seq;
    const uint32_t messages = inspection->smtp.messages;
    size_t at = old;
    int result = count_missed_steps(flow);
    while (at < size && result == SLOTSHARE_OK) {
        result = count_message(
            flow, smtp_tracker_classify_command(&inspection->smtp, data + at, size - at));
        at += result == SLOTSHARE_OK
                  ? smtp_tracker_on_command(&inspection->smtp, data + at, size - at)
                  : 0;
    }
    /* Commands that have passed before come again if they were lost on their way. */
    if (at > 0 || result == SLOTSHARE_OK) {
        const bool is_shortened = result != SLOTSHARE_OK && packet_is_editable(packet);
        if (is_shortened) {
            packet_shorten(packet, (uint32_t)at);
        }
        inspection->followed = flow->state.sent = packet->seq + packet->data_size;
        if (at > old) {
            inspection->paused_at = 0;
            flow->reports = 0;
            flow->state.in_message = smtp_tracker_is_in_seen_message(&inspection->smtp);
            flow->state.is_answered = false; /* also if a reply has come while this was held */
            flow->state.active_at = clock_ms();
        }
        if (inspection->smtp.messages != messages) { /* a MAIL that came in pieces was no step */
            count_first_message_if_owed(flow);
            flow->state.is_paid = false;
        }
        if (flow->state.owes_message || flow->state.is_paid) { /* the next gate needs `sent` */
            flow_store_write(flow);
        }
        if (is_shortened) {
            flow_pass_edited(flow, &flow->held.ticket, packet, false);
        }
        flow_accept_held_packet(flow, false);
        return;
    }
    inspection->paused_at = inspection->paused_at != 0 ? inspection->paused_at : clock_ms();
    if (result == SLOTSHARE_ERECIPIENTS && can_inject_421(flow)) {
        char reason[256];
        explain_too_many_recipients(gate_segment.handle, reason, sizeof reason);
        flow_reset(flow, reason, true);
    } else if (clock_ms() - inspection->paused_at >= settings.wait_ms && can_inject_421(flow)) {
        flow_reset(flow, "a limit for messages or recipients is exhausted, try again later", true);
    }
}

static void ignore_reply(void *arg, const char *line) {
    (void)arg;
    (void)line;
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
                              (const char *)packet->bytes + packet->data_at + old, size - old,
                              ignore_reply, NULL);
    }
}

static void stop_inspecting_if_encrypted(struct flow *flow) {
    if ((flow->inspection->smtp.is_lost || flow->state.is_opaque) &&
        flow->held.packet.bytes == NULL && flow->state.stage <= FLOW_OPEN) {
        flow->state.is_opaque = true;
        flow->is_dirty = true;
        start_or_stop_message_counting(flow, false);
        flow_set_conntrack_labels(flow);
        report_uncountable_messages(flow, false);
    }
}

/* Data passes unseen in a SYN, in a flowtable, or while conntrack has lost the labels. */
static void skip_unseen_data(struct flow *flow, uint32_t next) {
    struct inspection *inspection = flow->inspection;
    if (next - inspection->followed > 1) { /* more than the program's FIN */
        count_first_message_if_owed(flow);
        flow->state.is_paid = false;
        smtp_tracker_join(&inspection->smtp);
    }
    inspection->followed = next;
    flow_drop_held_packet(flow);
}

static void follow_sequence_of_program(struct flow *flow, const struct packet *packet) {
    struct inspection *inspection = flow->inspection;
    const uint32_t next = packet->seq + packet->data_size;
    if (!inspection->is_in_step) {
        flow->state.is_paid = flow->state.is_paid && packet->seq == inspection->followed;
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
    struct inspection *inspection = flow->inspection;
    const struct packet *packet = &queued->packet;
    if (!is_reply) {
        follow_sequence_of_program(flow, packet);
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
        if (flow->held.packet.bytes != NULL) {
            pass_admitted_commands(flow);
        }
    }
    stop_inspecting_if_encrypted(flow);
}

void refresh_flow_message_limits(struct flow *flow) {
    if (flow->rules != segment_facts.rules && flow->state.claim == CLAIM_HELD &&
        gate_segment.result == SLOTSHARE_OK) {
        flow_note_message_limits(flow, flow_look_up_limits(flow));
        start_or_stop_message_counting(flow, false);
        flow_set_conntrack_labels(flow);
    }
    if (flow->inspection != NULL && flow->held.packet.bytes != NULL) {
        pass_admitted_commands(flow);
        stop_inspecting_if_encrypted(flow);
    }
}
