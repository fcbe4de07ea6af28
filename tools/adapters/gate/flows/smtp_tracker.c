/* SPDX-License-Identifier: MIT */
/* Follow an SMTP session from the bytes of its two sides: the program, which sends commands, and
 * the receiver, which replies. The bytes come in pieces of any size, so each side collects one
 * line at a time. Commands can be pipelined, so `awaited` counts the replies that the receiver
 * owes: one for the greeting, one for each command, and one for the end of each message's text.
 *
 * The program's next line is of one of three kinds (enum line_kind), until the tracker is lost.
 * Then it follows only the replies, and in TLS not even those. It never recovers.
 *
 *   FROM      EVENT                                     TO             FUNCTION
 *   doubtful  the first reply                           any other      end_joining()
 *   command   DATA, even before its reply               text           begin_text()
 *   text      the final dot                             command        end_text()
 *   text      a reply after a dot with a bare LF        command        follow_text_at_reply()
 *   text      a refusal of DATA, or a later reply       command        follow_text_at_reply()
 *   command   a 354, unless the text was sent already   text           follow_text_at_reply()
 *   command   BDAT                                      lost           track_other_command()
 *   any       a reply that was not owed                 lost           follow_loss_at_reply()
 *   any       a 220 after STARTTLS                      lost, in TLS   follow_loss_at_reply()
 *   any       a TLS handshake before any reply          lost, in TLS   begin_implicit_tls()
 *
 * With `only_counts`, a reply that was not owed does not make it lost.
 * Only a tracker that has begun in mid-session has doubtful lines. That is called "joining". */
#include "tools/adapters/gate/flows/smtp_tracker.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum {
    VERB_LENGTH = 4,     /* the first letters of a command, which identify it */
    CODE_LENGTH = 3,     /* the digits of a reply's code */
    TLS_HANDSHAKE = 0x16 /* the first byte of a TLS session */
};

enum { NO_REPLY_YET = 0, CODE_READY = 220, CODE_AUTH_CHALLENGE = 334, CODE_SEND_TEXT = 354 };

/* ---- lines ---- */

/* Append `data` to the line, up to and including its first LF, and set `is_whole` if there is
 * one. Bytes that do not fit are discarded. Return the number of bytes consumed. */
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

/* ---- states and transitions ---- */

enum line_kind {
    LINE_DOUBTFUL, /* a command or message text; the next reply will show which */
    LINE_TEXT,
    LINE_COMMAND
};

static enum line_kind next_line_kind(const struct smtp_tracker *smtp) {
    if (smtp->is_joining) {
        return LINE_DOUBTFUL;
    }
    return smtp->in_data ? LINE_TEXT : LINE_COMMAND;
}

/* Has the receiver replied in this session, perhaps before the tracker began? */
static bool has_been_greeted(const struct smtp_tracker *smtp) {
    return smtp->code != NO_REPLY_YET;
}

static void begin_transaction(struct smtp_tracker *smtp) {
    smtp->has_seen_mail = true;
    smtp->in_mail = true;
}

static void end_transaction(struct smtp_tracker *smtp) {
    smtp->in_mail = false;
}

/* The text begins with the command, because a script sends it without waiting for the reply. */
static void begin_text(struct smtp_tracker *smtp, const struct line *data_command) {
    smtp->uses_bare_lf = strchr(data_command->text, '\r') == NULL;
    smtp->in_data = true;
    smtp->has_sent_final_dot = false;
    smtp->awaited_for_data = smtp->awaited;
}

static void end_text(struct smtp_tracker *smtp) {
    end_transaction(smtp);
    smtp->in_data = false;
    smtp->has_sent_final_dot = true;
    smtp->awaited++;
}

static void begin_implicit_tls(struct smtp_tracker *smtp) {
    smtp->is_lost = true;
    smtp->in_tls = true;
}

/* A reply shows that the doubtful lines were commands. */
static void end_joining(struct smtp_tracker *smtp) {
    smtp->is_joining = false;
    smtp->is_lost = smtp->doubtful.bdat;
}

/* ---- the beginning ---- */

void smtp_tracker_begin(struct smtp_tracker *smtp) {
    const struct line hello = smtp->hello;
    *smtp = (struct smtp_tracker){.awaited = 1, .hello = hello};
}

/* Assume that the greeting has passed, and that a message which was counted is under way. */
void smtp_tracker_begin_mid_session(struct smtp_tracker *smtp) {
    *smtp = (struct smtp_tracker){.messages = 1,
                                  .code = CODE_READY,
                                  .in_mail = true,
                                  .only_counts = true,
                                  .is_joining = true};
}

enum smtp_step smtp_tracker_missed_step(const struct smtp_tracker *smtp) {
    if (smtp->is_joining) {
        return STEP_NONE;
    }
    if (smtp->doubtful.mail) {
        return STEP_MAIL;
    }
    return smtp->doubtful.data ? STEP_TEXT : STEP_NONE;
}

void smtp_tracker_forget_missed_step(struct smtp_tracker *smtp) {
    if (smtp->doubtful.mail) {
        smtp->doubtful.mail = false;
    } else {
        smtp->doubtful.data = false;
    }
}

/* ---- commands ---- */

static bool begins_with(const char *text, const char *word) {
    return strncasecmp(text, word, strlen(word)) == 0;
}

static void count_recipient(struct smtp_tracker *smtp) {
    if (smtp->recipients < UINT32_MAX) {
        smtp->recipients++;
    }
}

/* Follow a line of the program while joining. A message's text ends with a dot before the
 * receiver replies, so only the lines after the last dot can be commands. */
static void track_possible_command_line(struct smtp_tracker *smtp) {
    const char *text = smtp->command.text;

    smtp->has_sent_starttls = begins_with(text, "STARTTLS");
    if (begins_with(text, ".\r\n") || begins_with(text, ".\n")) {
        smtp->doubtful = (struct doubtful_commands){0};
        end_transaction(smtp);
    } else if (begins_with(text, "MAIL FROM")) {
        begin_transaction(smtp);
        smtp->doubtful.mail = true;
        smtp->recipients = 0;
    } else if (begins_with(text, "RCPT TO")) {
        count_recipient(smtp);
    } else if (begins_with(text, "DATA\r\n") || begins_with(text, "DATA\n")) {
        smtp->doubtful.data = true;
    } else if (begins_with(text, "BDAT ")) {
        smtp->doubtful.bdat = true;
    }
}

/* The answer to a challenge of AUTH is base64, which can begin like any command. */
static bool line_answers_auth_challenge(const struct smtp_tracker *smtp) {
    return smtp->code == CODE_AUTH_CHALLENGE && smtp->awaited == 0;
}

/* Compare only the first VERB_LENGTH letters of the command, which identify it. */
static bool has_verb(const char *text, const char *verb) {
    return strncasecmp(text, verb, VERB_LENGTH) == 0;
}

/* Follow a command such as AUTH, STARTTLS or BDAT, whose effect on the receiver a new connection
 * would not have. After a refused STARTTLS, `has_sent_starttls` stays set until the next such
 * command. That has an effect only if a later reply has the code 220. */
static void track_other_command(struct smtp_tracker *smtp, const struct line *line) {
    smtp->cannot_replay = true;
    smtp->has_sent_starttls = begins_with(line->text, "STARTTLS");
    smtp->is_lost = has_verb(line->text, "BDAT"); /* any bytes follow */
}

static void remember_hello(struct smtp_tracker *smtp, const struct line *line) {
    smtp->hello = *line;

    /* A line that was too long to store cannot be replayed. */
    if (!smtp->cannot_replay) {
        smtp->cannot_replay = line->text[line->length - 1] != '\n';
    }
}

/* Follow the complete line in `smtp->command`, which is not part of a message's text. */
static void track_command(struct smtp_tracker *smtp) {
    const struct line *line = &smtp->command;
    const bool is_answer = line_answers_auth_challenge(smtp);

    smtp->awaited++;
    if (is_answer) {
        smtp->cannot_replay = true;
    } else if (has_verb(line->text, "EHLO") || has_verb(line->text, "HELO")) {
        remember_hello(smtp, line);
        end_transaction(smtp);
    } else if (has_verb(line->text, "MAIL")) {
        begin_transaction(smtp);
        smtp->messages++;
        smtp->recipients = 0;
    } else if (has_verb(line->text, "RCPT")) {
        count_recipient(smtp);
    } else if (has_verb(line->text, "RSET")) {
        end_transaction(smtp);
    } else if (has_verb(line->text, "DATA")) {
        begin_text(smtp, line);
    } else if (!has_verb(line->text, "NOOP")) {
        track_other_command(smtp, line);
    }
}

/* Follow a complete line of a message's text. Many receivers take a dot with a bare LF for the
 * end of the text. If the program ends its commands with CRLF, only a reply shows whether this
 * receiver does. */
static void track_text_line(struct smtp_tracker *smtp) {
    const bool is_bare_dot = strcmp(smtp->command.text, ".\n") == 0;

    smtp->has_doubtful_dot = is_bare_dot && !smtp->uses_bare_lf;
    if (strcmp(smtp->command.text, ".\r\n") == 0 || (is_bare_dot && smtp->uses_bare_lf)) {
        end_text(smtp);
    }
}

/* Does the program begin TLS before any reply has come (implicit TLS, as on port 465)? */
static bool is_tls_handshake_start(const struct smtp_tracker *smtp, const char *data, size_t size) {
    return !has_been_greeted(smtp) && size > 0 && data[0] == TLS_HANDSHAKE;
}

/* Is the program's next byte known to be the beginning of a command? */
static bool expects_command(const struct smtp_tracker *smtp) {
    if (smtp->is_lost || next_line_kind(smtp) != LINE_COMMAND) {
        return false;
    }
    return !line_answers_auth_challenge(smtp) && smtp->command.length == 0;
}

enum smtp_step smtp_tracker_classify_command(const struct smtp_tracker *smtp, const char *data,
                                             size_t size) {
    if (!expects_command(smtp) || size < VERB_LENGTH) {
        return STEP_NONE;
    }

    if (has_verb(data, "DATA") || has_verb(data, "BDAT")) {
        return STEP_TEXT;
    }
    /* `data` may have only VERB_LENGTH bytes, so "STAR" is taken for STARTTLS. */
    if (has_verb(data, "STARTTLS") || is_tls_handshake_start(smtp, data, size)) {
        return STEP_TEXT;
    }
    return has_verb(data, "MAIL") ? STEP_MAIL : STEP_NONE;
}

/* Return the length of the whole lines of a message's text that cannot end it. */
static size_t skip_text_lines(const char *data, size_t size) {
    /* Find the first dot that begins a line. */
    const char *dot = data;
    for (;;) {
        dot = memchr(dot, '.', size - (size_t)(dot - data));
        const bool is_within_line = dot != NULL && dot > data && dot[-1] != '\n';
        if (!is_within_line) {
            break;
        }
        dot++;
    }

    const size_t before_dot = dot != NULL ? (size_t)(dot - data) : size;
    const char *last_line_end = memrchr(data, '\n', before_dot);
    return last_line_end != NULL ? (size_t)(last_line_end - data) + 1 : 0;
}

static void track_line_of_program(struct smtp_tracker *smtp) {
    switch (next_line_kind(smtp)) {
    case LINE_DOUBTFUL:
        track_possible_command_line(smtp);
        break;
    case LINE_TEXT:
        track_text_line(smtp);
        break;
    case LINE_COMMAND:
        track_command(smtp);
        break;
    }
}

size_t smtp_tracker_on_command(struct smtp_tracker *smtp, const char *data, size_t size) {
    if (is_tls_handshake_start(smtp, data, size)) {
        begin_implicit_tls(smtp);
    }
    smtp->is_answered = false;

    size_t at = 0;
    while (at < size && !smtp->is_lost) {
        bool is_whole;

        /* Stop before a further step, so that the caller can decide whether it may pass. */
        if (at > 0 && smtp_tracker_classify_command(smtp, data + at, size - at) != STEP_NONE) {
            return at;
        }

        if (smtp->in_data && smtp->command.length == 0) {
            at += skip_text_lines(data + at, size - at);
        }
        at += add_to_line(&smtp->command, data + at, size - at, &is_whole);
        if (is_whole) {
            track_line_of_program(smtp);
        }

        /* After a whole line, the next one begins. A part of a line stays for the next call. */
        smtp->command.length = is_whole ? 0 : smtp->command.length;
    }
    return size;
}

/* ---- replies ---- */

/* Has the receiver taken a dot with a bare LF for the end of the text? Any reply after the one to
 * DATA shows that. */
static bool reply_answers_bare_dot(const struct smtp_tracker *smtp) {
    return smtp->in_data && smtp->has_doubtful_dot && smtp->awaited_for_data == 0;
}

/* Does the program send a message's text after the reply with `smtp->code`? After a 354 it does,
 * unless it has sent all of the text in advance. Any other reply ends the text, except one to a
 * command that was pipelined before DATA. */
static bool text_follows_reply(const struct smtp_tracker *smtp, bool answers_command_before_data) {
    if (smtp->code == CODE_SEND_TEXT) {
        return !smtp->has_sent_final_dot;
    }
    return smtp->in_data && answers_command_before_data;
}

/* The commands cannot be followed after TLS has begun, or after a reply that was not owed. */
static bool is_lost_after_reply(const struct smtp_tracker *smtp) {
    if (smtp->is_lost || smtp->in_tls) {
        return true;
    }
    return smtp->awaited == 0 && !smtp->only_counts;
}

static void end_transaction_at_bare_dot(struct smtp_tracker *smtp) {
    smtp->has_doubtful_dot = false;
    smtp->in_mail = false;
    smtp->awaited++; /* the current reply was owed after all */
}

/* Enter or leave the text. */
static void follow_text_at_reply(struct smtp_tracker *smtp, bool answers_command_before_data) {
    if (reply_answers_bare_dot(smtp)) {
        end_transaction_at_bare_dot(smtp);
    }

    smtp->in_data = text_follows_reply(smtp, answers_command_before_data);
    smtp->awaited_for_data = answers_command_before_data ? smtp->awaited_for_data - 1 : 0;
}

/* Enter TLS, or get lost. This must precede count_reply(), because it asks if a reply was owed. */
static void follow_loss_at_reply(struct smtp_tracker *smtp) {
    smtp->in_tls = smtp->has_sent_starttls && smtp->code == CODE_READY;
    smtp->is_lost = is_lost_after_reply(smtp);
}

static void count_reply(struct smtp_tracker *smtp) {
    smtp->awaited = smtp->awaited > 0 ? smtp->awaited - 1 : 0;
}

/* Follow the last line of a reply, which is in `smtp->reply`. */
static void track_reply(struct smtp_tracker *smtp) {
    const char digits[] = {smtp->reply.text[0], smtp->reply.text[1], smtp->reply.text[2], '\0'};
    const bool answers_command_before_data = smtp->awaited_for_data > 1;

    if (smtp->is_joining) {
        if (strspn(digits, "0123456789") < strlen(digits)) { /* the rest of a line, or TLS */
            return;
        }
        end_joining(smtp);
    }

    smtp->code = (int)strtol(digits, NULL, 10);
    follow_text_at_reply(smtp, answers_command_before_data);
    follow_loss_at_reply(smtp);
    count_reply(smtp);
}

void smtp_tracker_on_reply(struct smtp_tracker *smtp, const char *data, size_t size,
                           void (*report)(void *arg, const char *line), void *arg) {
    struct line *line = &smtp->reply;
    smtp->is_answered = true;

    size_t at = 0;
    while (at < size && !smtp->in_tls) {
        bool is_whole;
        at += add_to_line(line, data + at, size - at, &is_whole);
        if (!is_whole) {
            break;
        }

        if (report != NULL && (line->text[0] == '4' || line->text[0] == '5')) {
            report(arg, line->text);
        }
        /* A hyphen after the code means that the reply has further lines. */
        if (line->length >= CODE_LENGTH + 1 && line->text[CODE_LENGTH] != '-') {
            track_reply(smtp);
        }
        line->length = 0;
    }
}

/* ---- the state of the session ---- */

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
    return smtp_phase(smtp) == SMTP_IDLE && !smtp->cannot_replay;
}
