/* SPDX-License-Identifier: MIT */
/*
 * The steps of an SMTP client in an open connection (client.h has its stages):
 *
 *   slotshare_smtp_idle()  may the connection stay open without a message?
 *   slotshare_smtp_mail()  may a message begin? Quotas are checked, and short rate limits count it.
 *   slotshare_smtp_data()  may its content be sent? Quotas count its accepted recipients.
 *
 * A connection must close, with SLOTSHARE_EXCESS, if its slot is needed elsewhere or does not
 * cover the next message. So that it gets some work done first, it has a *turn* of TURN_MS from
 * its first message on, during which it does not give way to waiters on this host. After its turn,
 * the client lets them go first for up to YIELD_MS, because processes get slots in no fixed order.
 */
#include "shm/api/slots/message.h"
#include "shm/api/smtp/reply.h"
#include "shm/api/smtp/step.h"
#include "shm/limits/caps.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/table/slot.h"

enum {
    STEP_WAIT_MS = 5000, /* the longest wait of a step, during which the slot is idle */
    TURN_MS = 10000,     /* how long a busy connection keeps a slot that others wait for */
    YIELD_MS = 5000,
};

static const char slot_is_wanted[] = "others wait for the slot of this connection";

/* The flags with which smtp_count() counts a message under its quotas. */
enum { COUNT_QUOTAS = SLOTSHARE_COUNT_MESSAGE | SLOTSHARE_COUNT_ACCEPTED };

/* ---- whether the connection may stay ---- */

/* To whom a connection gives way. Its turn begins with its first message. */
enum turn {
    TURN_NOT_BEGUN, /* to nobody */
    TURN_RUNNING,   /* to other hosts */
    TURN_OVER,      /* also to the waiters of this host */
};

static enum turn present_turn(const struct smtp_session *session) {
    if (session->turn_ends == 0) {
        return TURN_NOT_BEGUN;
    }
    return clock_coarse() < session->turn_ends ? TURN_RUNNING : TURN_OVER;
}

/* Return whether a thread or a queue waits for any counter of this connection. The connection
 * has one slot record for each counter: its first, and those that are linked to it.
 * relaxed: the answer affects only the order of callers */
static bool others_wait_for_slot(const struct segment *segment, slotshare_slot slot) {
    uint32_t records[SLOTSHARE_COUNTERS_MAX];
    if (slot_find_all_of_connection(segment, slot, records) != SLOTSHARE_OK) {
        return false;
    }

    uint32_t wait_flags = 0;
    for (uint32_t i = 0; i <= slot_linked_count(slot.tag); i++) {
        const uint32_t index =
            atomic_load_explicit(&segment->slots[records[i]].counter, memory_order_relaxed);
        const struct counter *counter = counter_at(segment, index);
        if (counter != NULL) {
            wait_flags |= atomic_load_explicit(&counter->wait, memory_order_relaxed);
        }
    }
    return (wait_flags & (WAIT_SLEEPERS | WAIT_QUEUES)) != 0;
}

/* Return whether this host is drained, or an enforced limit of the message is 0. If that cannot
 * be found out, return true, so that the mail waits. */
static bool is_paused(const slotshare_smtp *smtp) {
    slotshare *handle = smtp->session.handle;
    const struct slotshare_connection names = envelope_names(&smtp->mail);
    struct slotshare_explanation why;
    if (caps_node_is_drained(&handle->segment) ||
        slotshare_explain(handle, &names, &why) != SLOTSHARE_OK) {
        return true;
    }

    for (uint32_t i = 0; i < why.count; i++) {
        if (why.counter[i].limit == 0 && !why.counter[i].would_admit) {
            return true;
        }
    }
    return false;
}

/* Return whether a message may still begin in a connection that must close by `deadline`.
 * `drain` is the time that such a connection gets. Nobody can cut a worker's message, so the
 * last third of that time is left for it to end. */
static bool has_time_for_message(const struct segment *segment, uint64_t deadline) {
    /* relaxed: it never changes in a running cluster */
    const uint64_t drain_ms = atomic_load_explicit(&segment->header->drain, memory_order_relaxed);
    return clock_to_boottime_deadline(clock_boot() + drain_ms / 3) < deadline;
}

/* Return whether the slot is within this host's share, or may carry one message nevertheless. A
 * slot can move to another host sooner than a receiver greets. That host waits for it until the
 * deadline, so the first message still goes. Otherwise the hosts would only trade greetings. */
static bool may_use_slot(const slotshare_smtp *smtp, enum turn turn) {
    const struct smtp_session *session = &smtp->session;
    uint64_t deadline = 0;
    const int result = slotshare_excess(session->handle, session->slot, &deadline);

    if (result == SLOTSHARE_EXCESS && turn == TURN_NOT_BEGUN) {
        return has_time_for_message(&session->handle->segment, deadline) && !is_paused(smtp);
    }
    return result == SLOTSHARE_OK;
}

/* Return why the connection must close, whether or not anybody on this host waits for its slot.
 * NULL: there is no such reason. */
static const char *find_reason_to_close(const slotshare_smtp *smtp, enum turn turn) {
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

    if (!may_use_slot(smtp, turn)) {
        return "this connection is above this host's share";
    }
    if (!envelope_shares_limits(session->handle, LIMITS_OF_CONNECTION, &smtp->first, &smtp->mail)) {
        return "this message has other limits than its connection";
    }
    return NULL;
}

int slotshare_smtp_idle(slotshare_smtp *smtp) {
    if (!smtp_enter(smtp)) {
        return SLOTSHARE_EINVAL;
    }
    struct smtp_session *session = &smtp->session;
    if (session->stage == SMTP_CLOSED) {
        return SLOTSHARE_OK;
    }

    /* A first message that comes only after a pause must count when it leaves. */
    smtp->prepaid = 0;

    /* An idle connection gives way to everybody. */
    const char *reason = find_reason_to_close(smtp, TURN_OVER);
    if (reason == NULL && session->handle != NULL &&
        slotshare_private_idle_slot_is_wanted(session->handle, session->slot, &session->idle)) {
        reason = slot_is_wanted;
    }
    if (reason != NULL) {
        smtp->hold = (struct slotshare_hold){.reason = reason};
        return SLOTSHARE_EXCESS;
    }

    /* It has kept nobody waiting so far, so its next messages get a whole turn. */
    if (present_turn(session) != TURN_NOT_BEGUN) {
        session->turn_ends = clock_coarse() + TURN_MS;
    }
    return SLOTSHARE_OK;
}

/* ---- MAIL FROM ---- */

/* One try of slotshare_smtp_mail(); see smtp_try in step.h. */
static int try_mail(slotshare_smtp *smtp, uint64_t *retry_ms) {
    const struct smtp_session *session = &smtp->session;
    const enum turn turn = present_turn(session);
    smtp->hold.reason = find_reason_to_close(smtp, turn);
    if (smtp->hold.reason != NULL) {
        return SLOTSHARE_EXCESS;
    }

    if (turn == TURN_OVER && session->handle != NULL &&
        others_wait_for_slot(&session->handle->segment, session->slot)) {
        smtp->hold.reason = slot_is_wanted;
        smtp->yields_until = clock_coarse() + YIELD_MS;
        return SLOTSHARE_EXCESS;
    }

    const int result =
        smtp_count(smtp, smtp->mail.recipients, COUNT_QUOTAS | COUNT_ONLY_CHECK, retry_ms);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    return smtp_count_attempt(smtp, retry_ms);
}

/* Return whether the greeting, or the reply to MAIL FROM or to the content, is still missing. */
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
    session->idle = (struct idle_watch){0};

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

    const char *problem = envelope_read(&smtp->mail, mail);
    if (problem != NULL) {
        return smtp_step_misused(smtp, problem);
    }
    if (smtp->mail.recipients == 0) {
        return smtp_step_misused(smtp, "set slotshare_mail.recipients before MAIL FROM");
    }

    const int result = smtp_step_run(smtp, try_mail, STEP_WAIT_MS);
    if (result == SLOTSHARE_OK) {
        begin_envelope(&smtp->session);
    }
    return result;
}

/* ---- the content ---- */

/* One try of slotshare_smtp_data(); see smtp_try in step.h. */
static int try_data(slotshare_smtp *smtp, uint64_t *retry_ms) {
    const unsigned accepted = smtp->session.accepted;

    /* If more recipients were accepted than slotshare_smtp_mail() has counted, short rate limits
     * must count the rest. Check the quotas first, so that nothing is counted if they refuse. */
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

/* Copy the receipts of the count that this thread has just made. With them, the quotas get a
 * refund if the content is deferred (reply.c). */
static void keep_receipts(struct smtp_session *session) {
    struct thread *self;
    session->counted.quotas = 0;
    if (session->handle != NULL && handle_get_cached_thread_state(session->handle, &self)) {
        session->counted = self->counted;
    }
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
    const int result = smtp_step_run(smtp, try_data, STEP_WAIT_MS);

    /* An attempt that a limit has stopped has no outcome. */
    session->owes_outcome = result == SLOTSHARE_OK;
    if (result == SLOTSHARE_OK) {
        session->stage = SMTP_CONTENT;
        session->refusal[0] = '\0'; /* any refusal so far was about other recipients */
        keep_receipts(session);
    }
    return result;
}
