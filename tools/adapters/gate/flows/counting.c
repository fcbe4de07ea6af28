/* SPDX-License-Identifier: MIT */
/* Count the messages of a flow against the rate limits, if the gate holds its slot. A message is
 * counted at MAIL, or at DATA if a limit counts recipients, because only then are they known.
 * The mode (direct or relay) finds these commands, which smtp_tracker.h calls steps, and holds
 * them back while a limit is exhausted.
 *
 * A flow's first message may have been counted or reserved with its slot: see `payment` in
 * flow.h. After TLS or BDAT, the stream is "opaque": the gate sees no commands, counts the rest
 * of the connection as one message, and reports the limits that it cannot enforce exactly. */
#include "shm/system/clock.h"
#include "tools/adapters/gate/flows/flow.h"

static bool has_limit_with_unit(const struct limits_view *limits, enum slotshare_unit unit) {
    return (limits->units & (1U << unit)) != 0;
}

void counting_note_limits(struct flow *flow, const struct limits_view *limits) {
    flow->counts =
        has_limit_with_unit(limits, SLOTSHARE_UNIT_MESSAGES) ? COUNTS_MESSAGES : COUNTS_CONNECTIONS;
    if (has_limit_with_unit(limits, SLOTSHARE_UNIT_RECIPIENTS)) {
        flow->counts = COUNTS_RECIPIENTS;
    }
    flow->rules = segment_facts.rules;
}

bool counting_refresh_limits(struct flow *flow) {
    if (flow->rules == segment_facts.rules || flow->claim != CLAIM_HELD ||
        gate_segment.result != SLOTSHARE_OK) {
        return false;
    }
    counting_note_limits(flow, &flow_look_up_limits(flow)->view);
    return true;
}

int counting_admit_smtp_command(struct flow *flow, const struct smtp_tracker *smtp,
                                enum smtp_step step) {
    const bool by_recipients = flow->counts == COUNTS_RECIPIENTS;
    const bool begins_message = step == STEP_MAIL || (step == STEP_TEXT && !smtp->in_mail);
    const bool is_counted_here = by_recipients ? step == STEP_TEXT : begins_message;

    if (flow->claim != CLAIM_HELD || !is_counted_here) {
        return SLOTSHARE_OK;
    }

    int result = SLOTSHARE_OK;
    if (by_recipients) {
        result = slotshare_message_for(gate_segment.handle, flow->slot,
                                       clamp_recipient_count(smtp->recipients), NULL);
    } else if (flow->payment != PAYMENT_PAID) {
        result = slotshare_message(gate_segment.handle, flow->slot, NULL);
    }
    if (result != SLOTSHARE_OK) {
        return result;
    }

    /* TLS can fail. Then a MAIL follows, which must not be counted a second time. */
    const bool mail_may_follow = !by_recipients && step != STEP_MAIL;
    first_message_mark_counted(flow, mail_may_follow ? PAYMENT_PAID : PAYMENT_NONE);
    return SLOTSHARE_OK;
}

/* The reason that is returned can be in a static buffer, which the next call overwrites. */
const char *counting_delay_smtp_command(struct flow *flow, const struct smtp_tracker *smtp,
                                        int result) {
    static char reason[256];
    const int64_t now = clock_ms();

    if (flow->paused_at == 0) {
        flow->paused_at = now;
    }
    const int64_t overdue_ms = now - flow->paused_at - settings.wait_ms;

    /* A 421 must not take the place of a reply that the receiver still owes, because that reply may
     * accept a message. */
    if (smtp->awaited > 0 && smtp->messages > 0 && overdue_ms < REPLY_PATIENCE_MS) {
        return NULL;
    }

    if (result == SLOTSHARE_ERECIPIENTS) {
        explain_too_many_recipients(gate_segment.handle, reason, sizeof reason);
        return reason;
    }
    if (overdue_ms >= 0) {
        return "a limit for messages or recipients is exhausted, try again later";
    }
    return NULL;
}

void counting_count_unseen_message(struct flow *flow) {
    if (flow->payment == PAYMENT_OWED && flow->claim == CLAIM_HELD) {
        (void)slotshare_message(gate_segment.handle, flow->slot, NULL);
    }
    first_message_mark_counted(flow, PAYMENT_NONE);
}

void counting_precount_after_restart(struct flow *flow) {
    if (flow->payment == PAYMENT_OWED) {
        const int result = slotshare_message(gate_segment.handle, flow->slot, NULL);
        first_message_mark_counted(flow, result == SLOTSHARE_OK ? PAYMENT_PAID : PAYMENT_NONE);
    }
}

/* Note each of the flow's limits for messages or recipients in the status file. */
static void report_uncountable_messages(const struct flow *flow, bool is_likely_over) {
    if (flow->counts == COUNTS_CONNECTIONS || flow->claim != CLAIM_HELD) {
        return;
    }

    const struct slotshare_explanation *why = &flow_look_up_limits(flow)->why;
    for (const struct slotshare_limit *limit = why->counter; limit < why->counter + why->count;
         limit++) {
        const struct bound kind = {.unit =
                                       limits_read_details(gate_segment.handle, limit, NULL).unit};
        if (limit->limit != SLOTSHARE_UNLIMITED && bound_counts_messages(&kind)) {
            status_note_uncounted_messages(limit, is_likely_over);
        }
    }
}

void counting_note_stream_is_opaque(struct flow *flow) {
    counting_count_unseen_message(flow);
    report_uncountable_messages(flow, /* is_likely_over = */ false);
}

void counting_note_opaque_reply(struct flow *flow) {
    /* One message takes fewer replies than this, even with the handshake, AUTH and a few
     * recipients. */
    enum { TURNS_OF_ONE_MESSAGE = 20 };

    flow->turns++;
    if (flow->turns == TURNS_OF_ONE_MESSAGE) {
        report_uncountable_messages(flow, /* is_likely_over = */ true);
    }
}
