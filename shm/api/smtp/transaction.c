/* SPDX-License-Identifier: MIT */
/* The steps in an open connection: whether it may stay, begin a message, and send its content. */
#include "shm/api/slots/message.h"
#include "shm/api/smtp/reply.h"
#include "shm/api/smtp/step.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/table/slot.h"

enum {
    WAIT_MS = 5000,  /* the longest wait of a step, during which the slot is idle */
    TURN_MS = 10000, /* for which a busy connection keeps a slot that others wait for */
    COUNT_QUOTAS = SLOTSHARE_COUNT_MESSAGE | SLOTSHARE_COUNT_ACCEPTED,
};

/* ---- whether the connection may stay ---- */

/* relaxed: affects only the order of callers */
static bool others_wait_for_slot(const struct segment *segment, slotshare_slot slot) {
    uint32_t records[SLOTSHARE_COUNTERS_MAX];
    if (slot_find_all_of_connection(segment, slot, records) != SLOTSHARE_OK) {
        return false;
    }

    uint32_t waiters = 0;
    for (uint32_t i = 0; i <= slot_linked_count(slot.tag); i++) {
        const uint32_t index =
            atomic_load_explicit(&segment->slots[records[i]].counter, memory_order_relaxed);
        const struct counter *counter = counter_at(segment, index);
        if (counter != NULL) {
            waiters |= atomic_load_explicit(&counter->wait, memory_order_relaxed);
        }
    }
    return (waiters & (WAIT_SLEEPERS | WAIT_QUEUES)) != 0;
}

/* @return NULL: there is none */
static const char *find_reason_to_close(const slotshare_smtp *smtp, bool yields_to_waiters) {
    const struct smtp_session *session = &smtp->session;
    if (session->last_code == SMTP_GOING_DOWN) {
        return "the receiver is closing this connection";
    }
    if (!attachment_is_current(smtp->attachment, session->handle)) {
        return "this connection is not counted in this host's new segment";
    }
    if (session->handle == NULL) {
        return NULL;
    }

    if (slotshare_excess(session->handle, session->slot, NULL) != SLOTSHARE_OK) {
        return "this connection is above this host's share";
    }
    if (!envelopes_share_limits(session->handle, LIMITS_OF_CONNECTION, &smtp->first, &smtp->mail)) {
        return "this message has other limits than its connection";
    }
    if (yields_to_waiters && others_wait_for_slot(&session->handle->segment, session->slot)) {
        return "others wait for the slot of this connection";
    }
    return NULL;
}

int slotshare_smtp_idle(slotshare_smtp *smtp) {
    if (!smtp_enter(smtp)) {
        return SLOTSHARE_EINVAL;
    }
    if (smtp->session.stage == SMTP_CLOSED) {
        return SLOTSHARE_OK;
    }

    const char *reason = find_reason_to_close(smtp, true);
    if (reason == NULL) {
        return SLOTSHARE_OK;
    }
    smtp->hold = (struct slotshare_hold){.reason = reason};
    return SLOTSHARE_EXCESS;
}

/* ---- MAIL FROM ---- */

static int try_mail(slotshare_smtp *smtp, uint64_t *retry_ms) {
    const uint64_t turn_ends = smtp->session.turn_ends;
    smtp->hold.reason = find_reason_to_close(smtp, turn_ends != 0 && clock_coarse() >= turn_ends);
    if (smtp->hold.reason != NULL) {
        return SLOTSHARE_EXCESS;
    }

    const int result =
        smtp_count(smtp, smtp->mail.recipients, COUNT_QUOTAS | COUNT_ONLY_CHECK, retry_ms);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    return smtp_count_attempt(smtp, retry_ms);
}

static bool awaits_reply(const struct smtp_session *session) {
    return session->stage == SMTP_DIALING || session->stage == SMTP_CONTENT ||
           (session->stage == SMTP_ENVELOPE && session->replies == 0);
}

/* End what came before this message: a message without content, or the greeting. */
static void end_previous_attempt(slotshare_smtp *smtp) {
    struct smtp_session *session = &smtp->session;
    if (session->stage == SMTP_ENVELOPE || session->last_code == SMTP_GOING_DOWN) {
        smtp_record_failure(smtp);
    }
    session->stage = SMTP_READY;
    session->owes_outcome = false;
}

static void begin_envelope(struct smtp_session *session) {
    session->stage = SMTP_ENVELOPE;
    session->owes_outcome = true;
    session->replies = 0;
    session->refusal[0] = '\0';

    if (session->turn_ends == 0) {
        session->turn_ends = clock_coarse() + TURN_MS;
    }
}

int slotshare_smtp_mail(slotshare_smtp *smtp, const struct slotshare_mail *mail) {
    if (!smtp_enter(smtp)) {
        return SLOTSHARE_EINVAL;
    }
    if (smtp->session.stage == SMTP_CLOSED) {
        return smtp_step_misused(smtp, "call slotshare_smtp_connect() before the first message");
    }
    if (awaits_reply(&smtp->session)) {
        return smtp_step_misused(
            smtp, "pass all replies to slotshare_smtp_reply() before the next message");
    }

    end_previous_attempt(smtp);

    const char *wrong = envelope_read(&smtp->mail, mail);
    if (wrong != NULL) {
        return smtp_step_misused(smtp, wrong);
    }
    if (smtp->mail.recipients == 0) {
        return smtp_step_misused(smtp, "set slotshare_mail.recipients before MAIL FROM");
    }

    const int result = smtp_step_run(smtp, try_mail, WAIT_MS);
    if (result == SLOTSHARE_OK) {
        begin_envelope(&smtp->session);
    }
    return result;
}

/* ---- the content ---- */

static int try_data(slotshare_smtp *smtp, uint64_t *retry_ms) {
    const unsigned accepted = smtp->session.accepted;

    /* Short rate limits have not seen the recipients that were not announced. */
    if (accepted > smtp->mail.recipients) {
        int result = smtp_count(smtp, accepted, COUNT_QUOTAS | COUNT_ONLY_CHECK, retry_ms);
        if (result == SLOTSHARE_OK) {
            result = smtp_count(smtp, accepted - smtp->mail.recipients,
                                SLOTSHARE_COUNT_RECIPIENTS | SLOTSHARE_COUNT_ATTEMPT, retry_ms);
        }
        if (result != SLOTSHARE_OK) {
            return result;
        }
        smtp->mail.recipients = accepted;
    }

    return smtp_count(smtp, accepted, COUNT_QUOTAS, retry_ms);
}

int slotshare_smtp_data(slotshare_smtp *smtp, unsigned accepted) {
    if (!smtp_enter(smtp)) {
        return SLOTSHARE_EINVAL;
    }
    struct smtp_session *session = &smtp->session;
    if (session->stage != SMTP_ENVELOPE) {
        return smtp_step_misused(smtp,
                                 "call slotshare_smtp_mail() before each slotshare_smtp_data()");
    }
    if (!rate_count_is_valid(accepted)) {
        return smtp_step_misused(smtp, "the accepted recipients must be from 1 to 1,000,000");
    }

    session->accepted = accepted;
    const int result = smtp_step_run(smtp, try_data, WAIT_MS);

    session->owes_outcome = result == SLOTSHARE_OK;
    if (result == SLOTSHARE_OK) {
        session->stage = SMTP_CONTENT;
        session->refusal[0] = '\0'; /* of other recipients */
    }
    return result;
}
