/* SPDX-License-Identifier: MIT */
/*
 * Parse the lines that a receiver sends to an SMTP client, and act on each whole reply. A reply
 * has one or more lines, and all but the last have a hyphen after the code:
 *
 *   421-4.7.0 Too many connections
 *   421 4.7.0 Try again later
 *
 * A *refusal* is a reply with a code of 400 or more. Its lines are collected in session.lines,
 * and it is reported to the back-off. The refusal that decides the attempt is kept in
 * session.refusal.
 *
 * An *attempt* is a connection up to its first message, or one message. It ends with one
 * *outcome*: accepted, deferred, rejected or unreachable. session.owes_outcome is set until that
 * is recorded.
 */
#include "shm/api/smtp/reply.h"

#include <string.h>

#include "base/macros.h"
#include "shm/api/slots/message.h"
#include "shm/table/outcome_ring.h"

enum {
    CODE_DIGITS = 3,
    FIRST_REFUSAL_CODE = 400,
};

/* These take the text of a refusal, which begins with its code, or "". */
static bool is_temporary(const char *refusal) {
    return refusal[0] == '4';
}

static bool is_permanent(const char *refusal) {
    return refusal[0] == '5';
}

/* ---- the back-off ---- */

static void report_refusal(const slotshare_smtp *smtp, const char *reply) {
    const struct smtp_session *session = &smtp->session;
    if (session->handle != NULL) {
        const struct slotshare_connection names = envelope_names(&smtp->mail);
        const bool is_relay = (smtp->mail.flags & SLOTSHARE_MAIL_RELAY) != 0;
        (void)slotshare_report_for(session->handle, &session->slot, &names,
                                   is_relay ? SLOTSHARE_REPORT_RELAY : 0, reply);
    }
}

/* A refusal during the envelope may concern only some recipients. It is reported only if no content
 * follows, because otherwise a pace would hold mail that the receiver accepts. */
static bool may_refuse_only_some(const slotshare_smtp *smtp) {
    return smtp->session.stage == SMTP_ENVELOPE && smtp->mail.recipients > 1;
}

/* ---- outcomes ---- */

/* Record the outcome of the attempt that is under way, if there is one, for `slotshare status`. */
static void record_outcome(slotshare_smtp *smtp, enum outcome_kind kind, const char *reply) {
    struct smtp_session *session = &smtp->session;
    if (session->owes_outcome && session->handle != NULL) {
        const struct outcome outcome = {.kind = kind,
                                        .to = envelope_names(&smtp->mail),
                                        .reply = reply,
                                        .message = smtp->mail.message,
                                        .age_s = smtp->mail.age_s,
                                        .flags = smtp->mail.flags};
        outcome_ring_append(&session->handle->segment, &outcome);
    }
    session->owes_outcome = false;
}

void smtp_record_failure(slotshare_smtp *smtp) {
    const char *refusal = smtp->session.refusal;

    /* No content has followed, so report the refusal that note_refusal() has held back. */
    if (refusal[0] != '\0' && may_refuse_only_some(smtp)) {
        report_refusal(smtp, refusal);
    }

    if (smtp->session.stage == SMTP_DIALING) {
        record_outcome(smtp, OUTCOME_UNREACHABLE, "");
    } else if (is_permanent(refusal)) {
        record_outcome(smtp, OUTCOME_REJECTED, refusal);
    } else {
        record_outcome(smtp, OUTCOME_DEFERRED, refusal);
    }
}

/* ---- whole replies ---- */

static bool is_refusal(int code) {
    return code >= FIRST_REFUSAL_CODE;
}

static void note_refusal(slotshare_smtp *smtp) {
    struct smtp_session *session = &smtp->session;
    if (!may_refuse_only_some(smtp)) {
        report_refusal(smtp, session->lines);
    }

    /* Keep the first refusal, because later ones follow from it. But prefer a temporary one,
     * because one deferred recipient keeps the message in the queue. */
    if (session->refusal[0] == '\0' ||
        (is_permanent(session->refusal) && is_temporary(session->lines))) {
        memcpy(session->refusal, session->lines, sizeof session->refusal);
    }
}

/* Return whether the present reply is the one to the content of a message. It is if it follows a
 * 354. It also is if the replies to MAIL and to each accepted RCPT have come already; with
 * pipelining, those can come after slotshare_smtp_data(). */
static bool answers_content(const struct smtp_session *session) {
    return session->last_code == SMTP_SEND_CONTENT ||
           (session->stage == SMTP_CONTENT && session->replies > 1 + session->accepted);
}

/* The program has sent a message without calling slotshare_smtp_data(), and perhaps without
 * slotshare_smtp_mail(). Count the message now, so that the limits can delay the next one. */
static void count_skipped_steps(slotshare_smtp *smtp) {
    smtp->mail.recipients = MAX(smtp->mail.recipients, 1);
    if (smtp->session.stage == SMTP_READY) {
        (void)smtp_count_attempt(smtp, NULL);
    }
    (void)smtp_count(smtp, smtp->mail.recipients,
                     SLOTSHARE_COUNT_MESSAGE | SLOTSHARE_COUNT_ACCEPTED, NULL);
    smtp->session.owes_outcome = true;
}

/* Act on the reply to the content: record the outcome, and get ready for the next message. */
static void end_message(slotshare_smtp *smtp, int code) {
    /* Deferred content does not use up the receiver's quotas (client.h). */
    if (smtp->session.stage == SMTP_CONTENT && code / 100 == 4) {
        message_refund_receiver(smtp->session.handle, &smtp->session.counted);
    }

    if (is_refusal(code)) {
        smtp_record_failure(smtp);
    } else {
        if (smtp->session.stage != SMTP_CONTENT) {
            count_skipped_steps(smtp);
        }
        record_outcome(smtp, OUTCOME_ACCEPTED, "");
    }
    smtp->session.stage = SMTP_READY;
}

static void handle_reply(slotshare_smtp *smtp, int code) {
    struct smtp_session *session = &smtp->session;
    session->replies++;
    if (session->stage == SMTP_DIALING) {
        session->stage = SMTP_READY;
    }
    if (is_refusal(code)) {
        note_refusal(smtp);
    }

    if (code == SMTP_GOODBYE) {
        /* A client that quits without a refusal says nothing about the receiver. */
        session->owes_outcome = session->owes_outcome && session->refusal[0] != '\0';
    } else if (code != SMTP_SEND_CONTENT && answers_content(session)) {
        end_message(smtp, code);
    }

    session->last_code = code;
    session->lines[0] = '\0';
}

/* ---- lines ---- */

/* Return the reply code, from 200 to 599, with which a line begins; 0: it has none. */
static int parse_code(const char *line, size_t length) {
    if (length < CODE_DIGITS || line[0] < '2' || line[0] > '5') {
        return 0;
    }

    int code = 0;
    for (size_t i = 0; i < CODE_DIGITS; i++) {
        if (line[i] < '0' || line[i] > '9') {
            return 0;
        }
        code = 10 * code + (line[i] - '0');
    }
    return code;
}

/* Append a line to those of a refusal, after a newline. What does not fit is dropped. */
static void append_line(char lines[REPLY_READ + 1], const char *line, size_t length) {
    size_t used = strlen(lines);
    if (used > 0 && used < REPLY_READ) {
        lines[used] = '\n';
        used++;
    }

    const size_t kept = MIN(length, REPLY_READ - used);
    memcpy(lines + used, line, kept);
    lines[used + kept] = '\0';
}

static void handle_line(slotshare_smtp *smtp, const char *line, size_t length) {
    const int code = parse_code(line, length);
    if (code == 0) {
        return;
    }
    if (line[length - 1] == '\r') {
        length--;
    }

    if (is_refusal(code)) {
        append_line(smtp->session.lines, line, length);
    }
    const bool is_last_line = length == CODE_DIGITS || line[CODE_DIGITS] != '-';
    if (is_last_line) {
        handle_reply(smtp, code);
    }
}

void slotshare_smtp_reply(slotshare_smtp *smtp, const char *text, size_t length) {
    if (!smtp_enter(smtp) || smtp->session.stage == SMTP_CLOSED || text == NULL) {
        return;
    }

    size_t start = 0;
    while (start < length) {
        const char *newline = memchr(text + start, '\n', length - start);
        const size_t end = newline != NULL ? (size_t)(newline - text) : length;
        handle_line(smtp, text + start, end - start);
        start = end + 1;
    }
}
