/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-gate/smtp_tracker.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { VERB = 4, TLS_HANDSHAKE = 0x16, READY = 220, SEND_DATA = 354 };

/* Add data up to its first line end. @return the bytes that belong to the line */
static size_t add_to_line(struct line *line, const char *data, size_t size, bool *is_whole) {
    const char *end = memchr(data, '\n', size);
    const size_t used = end != NULL ? (size_t)(end - data) + 1 : size;
    const size_t room = sizeof line->text - 1 - line->length;
    const size_t kept = used < room ? used : room;
    memcpy(line->text + line->length, data, kept);
    line->length += kept;
    line->text[line->length] = '\0';
    *is_whole = end != NULL;
    return used;
}

void smtp_tracker_begin(struct smtp_tracker *smtp) {
    const struct line hello = smtp->hello;
    *smtp = (struct smtp_tracker){.awaited = 1, .hello = hello};
}

static bool is_smtp_verb(const char *text, const char *verb) {
    return strncasecmp(text, verb, VERB) == 0;
}

static void track_command(struct smtp_tracker *smtp) {
    const struct line *line = &smtp->command;
    smtp->awaited++;
    if (is_smtp_verb(line->text, "EHLO") || is_smtp_verb(line->text, "HELO")) {
        smtp->hello = *line;
        smtp->is_unique = smtp->is_unique || line->text[line->length - 1] != '\n';
        smtp->in_mail = false;
    } else if (is_smtp_verb(line->text, "MAIL")) {
        smtp->in_mail = true;
        smtp->messages++;
        smtp->recipients = 0;
    } else if (is_smtp_verb(line->text, "RCPT")) {
        smtp->recipients += smtp->recipients < UINT32_MAX;
    } else if (is_smtp_verb(line->text, "RSET")) {
        smtp->in_mail = false;
    } else if (is_smtp_verb(line->text, "DATA")) {
        smtp->uses_bare_lf = strchr(line->text, '\r') == NULL;
    } else if (!is_smtp_verb(line->text, "NOOP")) {
        smtp->is_unique = true;
        smtp->asks_tls = strncasecmp(line->text, "STARTTLS", strlen("STARTTLS")) == 0;
        smtp->is_lost = is_smtp_verb(line->text, "BDAT"); /* any bytes follow */
    }
}

/* Many receivers take a dot with a bare LF for the end of the text. If the program ends its
 * commands with CRLF, only a reply shows that. */
static void track_message_body(struct smtp_tracker *smtp) {
    const bool is_bare_dot = strcmp(smtp->command.text, ".\n") == 0;
    smtp->may_have_ended = is_bare_dot && !smtp->uses_bare_lf;
    if (strcmp(smtp->command.text, ".\r\n") == 0 || (is_bare_dot && smtp->uses_bare_lf)) {
        smtp->in_data = smtp->in_mail = false;
        smtp->awaited++;
    }
}

static bool is_tls_handshake_start(const struct smtp_tracker *smtp, const char *data, size_t size) {
    return smtp->code == 0 && size > 0 && data[0] == TLS_HANDSHAKE;
}

enum smtp_step smtp_tracker_classify_command(const struct smtp_tracker *smtp, const char *data,
                                             size_t size) {
    if (smtp->is_lost || smtp->in_data || smtp->command.length > 0 || size < VERB) {
        return STEP_NONE;
    }
    if (is_smtp_verb(data, "DATA") || is_smtp_verb(data, "BDAT") ||
        is_smtp_verb(data, "STARTTLS") || is_tls_handshake_start(smtp, data, size)) {
        return STEP_TEXT;
    }
    return is_smtp_verb(data, "MAIL") ? STEP_MAIL : STEP_NONE;
}

/* Return the length of the whole lines of a message's text that cannot end it. */
static size_t skip_body_lines(const char *data, size_t size) {
    const char *dot = data;
    while ((dot = memchr(dot, '.', size - (size_t)(dot - data))) != NULL && dot > data &&
           dot[-1] != '\n') {
        dot++;
    }
    const char *end = memrchr(data, '\n', dot != NULL ? (size_t)(dot - data) : size);
    return end != NULL ? (size_t)(end - data) + 1 : 0;
}

size_t smtp_tracker_on_command(struct smtp_tracker *smtp, const char *data, size_t size) {
    if (is_tls_handshake_start(smtp, data, size)) {
        smtp->in_tls = smtp->is_lost = true;
    }
    smtp->is_answered = false;
    for (size_t at = 0; at < size && !smtp->is_lost;) {
        bool is_whole;
        if (at > 0 && smtp_tracker_classify_command(smtp, data + at, size - at) != STEP_NONE) {
            return at;
        }
        at +=
            smtp->in_data && smtp->command.length == 0 ? skip_body_lines(data + at, size - at) : 0;
        at += add_to_line(&smtp->command, data + at, size - at, &is_whole);
        if (is_whole && !smtp->in_data) {
            track_command(smtp);
        } else if (is_whole) {
            track_message_body(smtp);
        }
        smtp->command.length = is_whole ? 0 : smtp->command.length;
    }
    return size;
}

static void track_reply(struct smtp_tracker *smtp) {
    const char digits[] = {smtp->reply.text[0], smtp->reply.text[1], smtp->reply.text[2], '\0'};
    smtp->code = (int)strtol(digits, NULL, 10);
    if (smtp->in_data && smtp->may_have_ended) {
        smtp->in_mail = smtp->may_have_ended = false;
        smtp->awaited++;
    }
    smtp->in_data = smtp->code == SEND_DATA;
    smtp->in_tls = smtp->asks_tls && smtp->code == READY;
    smtp->is_lost = smtp->is_lost || smtp->in_tls || (smtp->awaited == 0 && !smtp->only_counts);
    smtp->awaited -= smtp->awaited > 0;
}

void smtp_tracker_on_reply(struct smtp_tracker *smtp, const char *data, size_t size,
                           void (*report)(void *arg, const char *line), void *arg) {
    struct line *line = &smtp->reply;
    smtp->is_answered = true;
    for (size_t at = 0; at < size && !smtp->in_tls;) {
        bool is_whole;
        at += add_to_line(line, data + at, size - at, &is_whole);
        if (!is_whole) {
            break;
        }
        if (line->text[0] == '4' || line->text[0] == '5') {
            report(arg, line->text);
        }
        if (line->length >= VERB && line->text[VERB - 1] != '-') {
            track_reply(smtp);
        }
        line->length = 0;
    }
}

enum smtp_phase smtp_phase(const struct smtp_tracker *smtp) {
    if (smtp->is_lost) {
        return smtp->is_answered ? SMTP_UNKNOWN : SMTP_BUSY;
    }
    if (smtp->awaited > 0 || (smtp->in_data && !smtp->is_answered)) {
        return SMTP_BUSY;
    }
    return smtp->in_mail || smtp->command.length > 0 ? SMTP_IN_MAIL : SMTP_IDLE;
}

bool smtp_tracker_can_reconnect(const struct smtp_tracker *smtp) {
    return smtp_phase(smtp) == SMTP_IDLE && !smtp->is_unique;
}
