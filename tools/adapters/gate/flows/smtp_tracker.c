/* SPDX-License-Identifier: MIT */
#include "tools/adapters/gate/flows/smtp_tracker.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { VERB = 4, TLS_HANDSHAKE = 0x16, READY = 220, CHALLENGE = 334, SEND_DATA = 354 };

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

/* The connection may be within a message that was counted. */
void smtp_tracker_begin_mid_session(struct smtp_tracker *smtp) {
    *smtp = (struct smtp_tracker){
        .messages = 1, .code = READY, .in_mail = true, .only_counts = true, .is_joining = true};
}

enum smtp_step smtp_tracker_missed_step(const struct smtp_tracker *smtp) {
    return smtp->is_joining      ? STEP_NONE
           : smtp->doubtful.mail ? STEP_MAIL
           : smtp->doubtful.data ? STEP_TEXT
                                 : STEP_NONE;
}

void smtp_tracker_forget_missed_step(struct smtp_tracker *smtp) {
    *(smtp->doubtful.mail ? &smtp->doubtful.mail : &smtp->doubtful.data) = false;
}

static bool begins_with(const char *text, const char *word) {
    return strncasecmp(text, word, strlen(word)) == 0;
}

/* A text ends with a dot before the receiver replies, so only the lines after the last dot can be
 * commands. */
static void track_possible_command_line(struct smtp_tracker *smtp) {
    const char *text = smtp->command.text;
    smtp->asks_tls = begins_with(text, "STARTTLS");
    if (begins_with(text, ".\r\n") || begins_with(text, ".\n")) {
        smtp->doubtful = (struct doubtful_commands){0};
        smtp->in_mail = false;
    } else if (begins_with(text, "MAIL FROM")) {
        smtp->doubtful.mail = smtp->in_mail = smtp->has_seen_mail = true;
        smtp->recipients = 0;
    } else if (begins_with(text, "RCPT TO")) {
        smtp->recipients += smtp->recipients < UINT32_MAX;
    } else if (begins_with(text, "DATA\r\n") || begins_with(text, "DATA\n")) {
        smtp->doubtful.data = true;
    } else if (begins_with(text, "BDAT ")) {
        smtp->doubtful.bdat = true;
    }
}

/* The answer to a challenge of AUTH is base64, which can begin like any command. */
static bool line_answers_auth_challenge(const struct smtp_tracker *smtp) {
    return smtp->code == CHALLENGE && smtp->awaited == 0;
}

static bool is_smtp_verb(const char *text, const char *verb) {
    return strncasecmp(text, verb, VERB) == 0;
}

static void track_command(struct smtp_tracker *smtp) {
    const struct line *line = &smtp->command;
    const bool is_answer = line_answers_auth_challenge(smtp);
    smtp->awaited++;
    if (is_answer) {
        smtp->is_unique = true;
    } else if (is_smtp_verb(line->text, "EHLO") || is_smtp_verb(line->text, "HELO")) {
        smtp->hello = *line;
        smtp->is_unique = smtp->is_unique || line->text[line->length - 1] != '\n';
        smtp->in_mail = false;
    } else if (is_smtp_verb(line->text, "MAIL")) {
        smtp->in_mail = smtp->has_seen_mail = true;
        smtp->messages++;
        smtp->recipients = 0;
    } else if (is_smtp_verb(line->text, "RCPT")) {
        smtp->recipients += smtp->recipients < UINT32_MAX;
    } else if (is_smtp_verb(line->text, "RSET")) {
        smtp->in_mail = false;
    } else if (is_smtp_verb(line->text, "DATA")) {
        smtp->uses_bare_lf = strchr(line->text, '\r') == NULL;
        smtp->in_data = true; /* a script sends its text without waiting for the reply */
        smtp->text_has_ended = false;
        smtp->until_354 = smtp->awaited;
    } else if (!is_smtp_verb(line->text, "NOOP")) {
        smtp->is_unique = true;
        smtp->asks_tls = begins_with(line->text, "STARTTLS");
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
        smtp->text_has_ended = true;
        smtp->awaited++;
    }
}

static bool is_tls_handshake_start(const struct smtp_tracker *smtp, const char *data, size_t size) {
    return smtp->code == 0 && size > 0 && data[0] == TLS_HANDSHAKE;
}

enum smtp_step smtp_tracker_classify_command(const struct smtp_tracker *smtp, const char *data,
                                             size_t size) {
    if (smtp->is_lost || smtp->is_joining || smtp->in_data || line_answers_auth_challenge(smtp) ||
        smtp->command.length > 0 || size < VERB) {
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
        if (is_whole && smtp->is_joining) {
            track_possible_command_line(smtp);
        } else if (is_whole && !smtp->in_data) {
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
    const bool is_before_354 = smtp->until_354 > 1;
    if (smtp->is_joining) {
        if (strspn(digits, "0123456789") < strlen(digits)) { /* the rest of a line, or TLS */
            return;
        }
        smtp->is_joining = false;
        smtp->is_lost = smtp->doubtful.bdat;
    }
    smtp->code = (int)strtol(digits, NULL, 10);
    if (smtp->in_data && smtp->may_have_ended && smtp->until_354 == 0) {
        smtp->in_mail = smtp->may_have_ended = false;
        smtp->awaited++;
    }
    smtp->in_data =
        smtp->code == SEND_DATA ? !smtp->text_has_ended : smtp->in_data && is_before_354;
    smtp->until_354 = is_before_354 ? smtp->until_354 - 1 : 0;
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
        if (report != NULL && (line->text[0] == '4' || line->text[0] == '5')) {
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

bool smtp_tracker_is_in_transaction(const struct smtp_tracker *smtp) {
    return smtp->in_mail && (smtp->has_seen_mail || smtp->recipients > 0);
}

bool smtp_tracker_can_reconnect(const struct smtp_tracker *smtp) {
    return smtp_phase(smtp) == SMTP_IDLE && !smtp->is_unique;
}
