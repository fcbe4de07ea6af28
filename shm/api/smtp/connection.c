/* SPDX-License-Identifier: MIT */
/*
 * The two ends of a connection: slotshare_smtp_connect() acquires its slot, and
 * slotshare_smtp_closed() releases it. client.h has the stages of a client.
 *
 * To connect, a client pins the process's handle, checks the quotas of its first message, and
 * requests a slot. The slot comes with a *prepayment*: short rate limits count the first message
 * at once, and not at MAIL FROM. A message that the client has not announced counts at MAIL FROM,
 * unless it must wait. Even then it does, if the wait is probably short and the client reconnects.
 *
 * A blocking client waits for the slot in the acquire. A non-blocking one joins the queue of the
 * handle and returns SLOTSHARE_AGAIN. The queue makes its descriptor readable when there is a
 * result, which the next call of slotshare_smtp_connect() takes.
 */
#include <errno.h>

#include "shm/api/slots/message.h"
#include "shm/api/slots/queue.h"
#include "shm/api/smtp/reply.h"
#include "shm/api/smtp/step.h"

/* If a connection fails at once, its message stays prepaid for the next address or MX host. Not for
 * longer, or messages that were counted at different times would leave together. */
enum { PREPAID_MS = 1000 };

enum { YIELD_CHECK_MS = 20 }; /* how often a client that has had its turn looks for waiters */

/* Arguments of acquire_slot(). */
enum { NO_MESSAGE_TO_PREPAY = 0, NO_WAIT = 0 };

/* Check, without counting, the limits of the first message that the acquire will not look at.
 * These are its quotas, or all of its rate limits if the number of its recipients is unknown. If
 * one of these stays full, set the recipients to 1, so that the acquire counts the message. */
static int check_first_message(slotshare_smtp *smtp, uint64_t *retry_ms) {
    const unsigned check = SLOTSHARE_COUNT_MESSAGE | COUNT_ONLY_CHECK;
    if (smtp->mail.recipients == 0) {
        uint64_t room_in_ms = UINT64_MAX;
        const int result = smtp_count(smtp, /* recipients = */ 1, check, &room_in_ms);
        if (result != SLOTSHARE_FULL) {
            return result;
        }

        /* A prepaid message arrives a greeting and a login later. Their times vary, so a relay
         * would see such messages above a rate per second. Let this one wait at MAIL FROM. That
         * wait is short, and others can get the room first, so the client must be able to come
         * back. */
        const bool has_room_soon = room_in_ms <= ROOM_SOON_MS && smtp->hold.paused_ms == 0;
        const bool can_come_back =
            (smtp->mail.flags & SLOTSHARE_MAIL_RECONNECTS) != 0 && smtp_step_ms_left(smtp) > 0;
        if (has_room_soon && can_come_back) {
            return SLOTSHARE_OK;
        }

        /* The client must wait, and only an acquire with a message can wait for a rate limit. */
        smtp->mail.recipients = 1;
    }
    return smtp_count(smtp, smtp->mail.recipients, check | SLOTSHARE_COUNT_ACCEPTED, retry_ms);
}

/* Acquire the slot of the session.
 * @param recipients  of the message to prepay, or NO_MESSAGE_TO_PREPAY */
static int acquire_slot(slotshare_smtp *smtp, unsigned recipients, int wait_ms) {
    struct smtp_session *session = &smtp->session;
    const struct slotshare_connection names = envelope_names(&smtp->mail);

    if (recipients == NO_MESSAGE_TO_PREPAY) {
        return slotshare_acquire_wait(session->handle, &names, &session->slot, wait_ms);
    }
    return slotshare_acquire_for(session->handle, &names, recipients, &session->slot, wait_ms,
                                 /* fd = */ -1);
}

/* Put a request for a slot into the handle's queue. @return SLOTSHARE_AGAIN, or an error */
static int join_queue(slotshare_smtp *smtp, int wait_ms) {
    slotshare_queue *queue = attachment_queue(smtp->attachment);
    if (queue == NULL) {
        return SLOTSHARE_ESYSTEM;
    }

    const struct slotshare_connection names = envelope_names(&smtp->mail);
    const int result =
        queue_add_request(queue, &names, smtp->mail.recipients, smtp, wait_ms, smtp_step_wake);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    smtp->session.queue = queue;
    return SLOTSHARE_AGAIN;
}

/* Take the result of the queued request. @return SLOTSHARE_AGAIN: it is still waiting */
static int take_slot_from_queue(slotshare_smtp *smtp) {
    struct slotshare_ready ready;
    if (!queue_take_result(smtp->session.queue, smtp, &ready)) {
        return SLOTSHARE_AGAIN;
    }

    smtp->session.queue = NULL;
    smtp->session.slot = ready.slot;
    return ready.result;
}

/* Return whether anybody on this host waits for one of the limits of this connection. */
static bool has_waiters(const slotshare_smtp *smtp) {
    const struct slotshare_connection names = envelope_names(&smtp->mail);
    struct slotshare_explanation why;
    if (slotshare_explain(smtp->session.handle, &names, &why) != SLOTSHARE_OK) {
        return false;
    }

    for (uint32_t i = 0; i < why.count; i++) {
        if (why.counter[i].waiting > 0) {
            return true;
        }
    }
    return false;
}

/* Return whether the client has just had its turn, and others have yet to get theirs. If it joined
 * them now, it could win the slot back, and a password reset would wait for turn after turn. A
 * client whose wait would end meanwhile keeps its chance. */
static bool lets_waiters_go_first(const slotshare_smtp *smtp) {
    return clock_coarse() < smtp->yields_until &&
           smtp->yields_until + YIELD_CHECK_MS < smtp->session.deadline && has_waiters(smtp);
}

static int request_slot(slotshare_smtp *smtp) {
    /* Reuse the prepayment of a connection that has just failed, but only if a slot is free now. */
    const bool is_prepaid =
        smtp_prepaid_recipients(smtp) > 0 && clock_coarse() - smtp->prepaid_at < PREPAID_MS;
    if (is_prepaid && acquire_slot(smtp, NO_MESSAGE_TO_PREPAY, NO_WAIT) == SLOTSHARE_OK) {
        return SLOTSHARE_OK;
    }
    smtp->prepaid = 0;

    const int wait_ms = smtp_step_ms_left(smtp);
    const bool is_blocking = smtp->timer < 0;
    if (is_blocking || wait_ms == 0) {
        return acquire_slot(smtp, smtp->mail.recipients, wait_ms);
    }

    /* An acquire without waiting can overtake the waiters (wait.h), and would take back a slot that
     * this client has just given up for them. So try one only if nobody waits. */
    if (!has_waiters(smtp)) {
        const int result = acquire_slot(smtp, smtp->mail.recipients, NO_WAIT);
        if (result != SLOTSHARE_FULL) {
            return result;
        }
    }
    return join_queue(smtp, wait_ms);
}

/* One try of slotshare_smtp_connect(); see smtp_try in step.h. */
static int try_connect(slotshare_smtp *smtp, uint64_t *retry_ms) {
    if (smtp->session.queue != NULL) {
        return take_slot_from_queue(smtp);
    }

    smtp_unpin(smtp); /* the handle of the last try may be retired */
    int result = attachment_pin(smtp->attachment, &smtp->session.handle, smtp->reason);
    if (result != SLOTSHARE_OK) {
        smtp->hold.reason = smtp->reason;
        *retry_ms = ATTACHMENT_REOPEN_MS;
        return result;
    }
    if (smtp->session.handle == NULL) {
        return SLOTSHARE_OK; /* this host has no limits */
    }

    smtp_step_look_for_pause(smtp);
    result = check_first_message(smtp, retry_ms);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    if (lets_waiters_go_first(smtp)) {
        *retry_ms = YIELD_CHECK_MS;
        return SLOTSHARE_FULL;
    }
    return request_slot(smtp);
}

static void begin_session(slotshare_smtp *smtp) {
    smtp->session.stage = SMTP_DIALING;
    smtp->session.owes_outcome = true;
    smtp->first = smtp->mail;

    /* The acquire has counted the message, unless an earlier prepayment was reused. */
    if (smtp->prepaid == 0 && smtp->session.handle != NULL) {
        smtp->prepaid = smtp->mail.recipients;
        smtp->prepaid_at = clock_coarse();
    }
}

int slotshare_smtp_connect(slotshare_smtp *smtp, const struct slotshare_mail *first,
                           unsigned wait_ms) {
    if (!smtp_enter(smtp)) {
        return SLOTSHARE_EINVAL;
    }
    if (smtp->session.stage != SMTP_CLOSED) {
        return smtp_step_misused(smtp, "call slotshare_smtp_closed() before the next connection");
    }

    /* A call that continues after SLOTSHARE_AGAIN keeps the message of the first call. */
    if (smtp->session.deadline == 0) {
        const char *problem = envelope_read(&smtp->mail, first);
        if (problem != NULL) {
            return smtp_step_misused(smtp, problem);
        }
    }

    const int result = smtp_step_run(smtp, try_connect, wait_ms);
    if (result == SLOTSHARE_OK) {
        begin_session(smtp);
    } else if (result != SLOTSHARE_AGAIN) {
        smtp_unpin(smtp);
    }
    return result;
}

void slotshare_smtp_closed(slotshare_smtp *smtp) {
    if (!smtp_enter(smtp)) {
        return;
    }
    struct smtp_session *session = &smtp->session;
    const int saved_errno = errno;

    (void)slotshare_queue_cancel(session->queue, smtp);
    smtp_step_cancel(smtp);

    if (session->stage != SMTP_CLOSED && session->handle != NULL) {
        smtp_record_failure(smtp); /* if an attempt is still under way */
        (void)slotshare_release(session->handle, session->slot);
    }

    smtp_unpin(smtp);
    *session = (struct smtp_session){0};
    errno = saved_errno;
}
