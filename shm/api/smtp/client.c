/* SPDX-License-Identifier: MIT */
/*
 * Create and free an SMTP client, and count its messages under the rate limits. The steps in
 * connection.c and transaction.c are built on these functions.
 *
 * A client has a handle only while it has, or asks for, a connection on a host with limits.
 * Without one, every count succeeds.
 *
 * The first message of a connection is *prepaid*: short rate limits count it when the slot is
 * acquired. smtp_count_attempt() therefore counts only the recipients that the prepayment does
 * not cover.
 */
#include "shm/api/smtp/client.h"

#include <stdlib.h>

#include "shm/api/slots/message.h"

slotshare_smtp *slotshare_smtp_new(const char *config) {
    struct attachment *attachment = attachment_get(config != NULL ? config : "");
    if (attachment == NULL) {
        return NULL;
    }

    slotshare_smtp *smtp = malloc(sizeof *smtp);
    if (smtp != NULL) {
        *smtp = (slotshare_smtp){.attachment = attachment,
                                 .fork_count = attachment_fork_count(),
                                 .timer = -1,
                                 .hold.reason = ""};
    }
    return smtp;
}

void slotshare_smtp_free(slotshare_smtp *smtp) {
    if (smtp_enter(smtp)) {
        slotshare_smtp_closed(smtp);
        close_keeping_errno(smtp->timer);
        free(smtp);
    }
}

bool smtp_enter(slotshare_smtp *smtp) {
    if (smtp == NULL) {
        return false;
    }

    /* After a fork(), the slot and the pin belong to the parent, so just forget them. */
    if (smtp->fork_count != attachment_fork_count()) {
        smtp->fork_count = attachment_fork_count();
        smtp->session = (struct smtp_session){0};
        smtp->prepaid = 0;
        smtp->timer = -1; /* not closed, because the child may have reused its number */
    }
    return true;
}

void smtp_unpin(slotshare_smtp *smtp) {
    if (smtp->session.handle != NULL) {
        smtp->session.handle = NULL;
        attachment_unpin(smtp->attachment);
    }
}

int smtp_count(slotshare_smtp *smtp, unsigned recipients, unsigned count_flags,
               uint64_t *retry_ms) {
    if (smtp->session.handle == NULL) {
        return SLOTSHARE_OK;
    }

    const struct slotshare_connection names = envelope_names(&smtp->mail);
    return message_count(smtp->session.handle, &names, recipients, count_flags | COUNT_EXPECT_SHARE,
                         retry_ms);
}

unsigned smtp_prepaid_recipients(const slotshare_smtp *smtp) {
    /* A prepayment expires when it has left even the longest window of a short rate limit. */
    const bool has_expired =
        clock_coarse() - smtp->prepaid_at > conf_padded_window_ms(CONF_SECONDS_STORED);
    if (smtp->prepaid == 0 || has_expired ||
        !envelope_shares_limits(smtp->session.handle, LIMITS_OF_MESSAGE, &smtp->first,
                                &smtp->mail)) {
        return 0;
    }
    return smtp->prepaid;
}

int smtp_count_attempt(slotshare_smtp *smtp, uint64_t *retry_ms) {
    const unsigned recipients = smtp->mail.recipients;
    const unsigned prepaid = smtp_prepaid_recipients(smtp);
    int result = SLOTSHARE_OK;

    if (prepaid == 0) {
        result = smtp_count(smtp, recipients, SLOTSHARE_COUNT_MESSAGE | SLOTSHARE_COUNT_ATTEMPT,
                            retry_ms);
    } else if (prepaid < recipients) {
        result = smtp_count(smtp, recipients - prepaid,
                            SLOTSHARE_COUNT_RECIPIENTS | SLOTSHARE_COUNT_ATTEMPT, retry_ms);
    }

    if (result == SLOTSHARE_OK) {
        smtp->prepaid = 0;
    }
    return result;
}
