/* SPDX-License-Identifier: MIT */
/* The two ends of a connection: slotshare_smtp_connect() acquires its slot, and
 * slotshare_smtp_closed() releases it. */
#include <errno.h>

#include "shm/api/slots/message.h"
#include "shm/api/slots/queue.h"
#include "shm/api/smtp/reply.h"
#include "shm/api/smtp/step.h"

/* If a connection fails at once, its message stays prepaid for the next address or MX host. Not for
 * longer, or messages that were counted at different times would leave together. */
enum { PREPAID_MS = 1000 };

/* Check the limits that the slot will not count. */
static int check_first_message(slotshare_smtp *smtp, uint64_t *retry_ms) {
    const unsigned check = SLOTSHARE_COUNT_MESSAGE | COUNT_ONLY_CHECK;
    if (smtp->mail.recipients == 0) {
        const int result = smtp_count(smtp, 1, check, NULL);
        if (result != SLOTSHARE_FULL) {
            return result;
        }
        smtp->mail.recipients = 1; /* only a message has a place in the line of a rate limit */
    }
    return smtp_count(smtp, smtp->mail.recipients, check | SLOTSHARE_COUNT_ACCEPTED, retry_ms);
}

/* @param recipients  of the message to prepay; 0: none */
static int acquire_slot(slotshare_smtp *smtp, unsigned recipients, int wait_ms) {
    struct smtp_session *session = &smtp->session;
    const struct slotshare_connection names = envelope_names(&smtp->mail);

    if (recipients == 0) {
        return slotshare_acquire_wait(session->handle, &names, &session->slot, wait_ms);
    }
    return slotshare_acquire_for(session->handle, &names, recipients, &session->slot, wait_ms, -1);
}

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

static int take_slot_from_queue(slotshare_smtp *smtp) {
    struct slotshare_ready ready;
    if (!queue_take_result(smtp->session.queue, smtp, &ready)) {
        return SLOTSHARE_AGAIN;
    }

    smtp->session.queue = NULL;
    smtp->session.slot = ready.slot;
    return ready.result;
}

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

static int request_slot(slotshare_smtp *smtp) {
    const bool is_prepaid =
        smtp_prepaid_recipients(smtp) > 0 && clock_coarse() - smtp->prepaid_at < PREPAID_MS;
    if (is_prepaid && acquire_slot(smtp, 0, 0) == SLOTSHARE_OK) {
        return SLOTSHARE_OK;
    }
    smtp->prepaid = 0;

    const int wait_ms = smtp_step_ms_left(smtp);
    if (smtp->timer < 0 || wait_ms == 0) {
        return acquire_slot(smtp, smtp->mail.recipients, wait_ms);
    }

    /* A try may pass the waiters (wait.h), and would take back the slot that was just yielded. */
    if (!has_waiters(smtp)) {
        const int result = acquire_slot(smtp, smtp->mail.recipients, 0);
        if (result != SLOTSHARE_FULL) {
            return result;
        }
    }
    return join_queue(smtp, wait_ms);
}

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
        return SLOTSHARE_OK;
    }

    result = check_first_message(smtp, retry_ms);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    return request_slot(smtp);
}

static void begin_session(slotshare_smtp *smtp) {
    smtp->session.stage = SMTP_DIALING;
    smtp->session.owes_outcome = true;
    smtp->first = smtp->mail;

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

    if (smtp->session.deadline == 0) { /* a step that waits keeps its message */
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
    const int why = errno;

    (void)slotshare_queue_cancel(session->queue, smtp);
    smtp_step_cancel(smtp);

    if (session->stage != SMTP_CLOSED && session->handle != NULL) {
        smtp_record_failure(smtp);
        (void)slotshare_release(session->handle, session->slot);
    }

    smtp_unpin(smtp);
    *session = (struct smtp_session){0};
    errno = why;
}
