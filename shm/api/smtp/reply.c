/* SPDX-License-Identifier: MIT */
/* Parse the lines that a receiver sends to an SMTP client, and act on each whole reply. */
#include "shm/api/smtp/reply.h"

#include <string.h>

#include "base/macros.h"
#include "shm/api/slots/message.h"
#include "shm/table/outcome_ring.h"

enum { CODE_DIGITS = 3 };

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
    if (refusal[0] != '\0' && may_refuse_only_some(smtp)) {
        report_refusal(smtp, refusal);
    }

    if (smtp->session.stage == SMTP_DIALING) {
        record_outcome(smtp, OUTCOME_UNREACHABLE, "");
    } else if (refusal[0] == '5') {
        record_outcome(smtp, OUTCOME_REJECTED, refusal);
    } else {
        record_outcome(smtp, OUTCOME_DEFERRED, refusal);
    }
}

/* ---- whole replies ---- */

static bool is_refusal(int code) {
    return code >= 400;
}

static void note_refusal(slotshare_smtp *smtp) {
    struct smtp_session *session = &smtp->session;
    if (!may_refuse_only_some(smtp)) {
        report_refusal(smtp, session->lines);
    }

    /* The first refusal causes the others, but one deferred recipient keeps the message alive. */
    if (session->refusal[0] == '\0' || (session->refusal[0] == '5' && session->lines[0] == '4')) {
        memcpy(session->refusal, session->lines, sizeof session->refusal);
    }
}

/* With pipelining, the replies to MAIL and RCPT can come after slotshare_smtp_data(). */
static bool answers_content(const struct smtp_session *session) {
    return session->last_code == SMTP_SEND_CONTENT ||
           (session->stage == SMTP_CONTENT && session->replies > 1 + session->accepted);
}

/* The program has sent a message without asking. Count it now, so that the next one is held. */
static void count_skipped_steps(slotshare_smtp *smtp) {
    smtp->mail.recipients = MAX(smtp->mail.recipients, 1);
    if (smtp->session.stage == SMTP_READY) {
        (void)smtp_count_attempt(smtp, NULL);
    }
    (void)smtp_count(smtp, smtp->mail.recipients,
                     SLOTSHARE_COUNT_MESSAGE | SLOTSHARE_COUNT_ACCEPTED, NULL);
    smtp->session.owes_outcome = true;
}

static void end_message(slotshare_smtp *smtp, int code) {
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

/* @return 0: the line does not begin with a reply code */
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

static void append_line(char lines[REPLY_READ + 1], const char *line, size_t length) {
    size_t used = strlen(lines);
    if (used > 0 && used < REPLY_READ) {
        lines[used++] = '\n';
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
    if (length == CODE_DIGITS || line[CODE_DIGITS] != '-') {
        handle_reply(smtp, code);
    }
}

void slotshare_smtp_reply(slotshare_smtp *smtp, const char *text, size_t length) {
    if (!smtp_enter(smtp) || smtp->session.stage == SMTP_CLOSED || text == NULL) {
        return;
    }

    for (size_t start = 0; start < length;) {
        const char *newline = memchr(text + start, '\n', length - start);
        const size_t end = newline != NULL ? (size_t)(newline - text) : length;
        handle_line(smtp, text + start, end - start);
        start = end + 1;
    }
}
