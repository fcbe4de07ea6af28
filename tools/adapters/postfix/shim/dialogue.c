/* SPDX-License-Identifier: MIT */
#include "tools/adapters/postfix/shim/dialogue.h"

#include <string.h>

/* Has the last byte completed this beginning of a line? */
static bool line_starts_with(const struct dialogue *dialogue, const char *text) {
    return dialogue->command_length == strlen(text) &&
           memcmp(dialogue->command, text, strlen(text)) == 0;
}

static void track_smtp_command(struct dialogue *dialogue) {
    if (dialogue->in_data) {
        dialogue->in_data = !line_starts_with(dialogue, ".\r\n");
    } else if (line_starts_with(dialogue, "MAIL FROM:")) {
        dialogue->has_mail = true;
    } else if (line_starts_with(dialogue, "RCPT TO:")) {
        if (dialogue->recipients++ == 0) {
            dialogue->first_recipient = dialogue->commands;
        }
    } else if (line_starts_with(dialogue, "QUIT\r\n")) {
        dialogue->has_quit = true;
    } else if (line_starts_with(dialogue, "EHLO ") || line_starts_with(dialogue, "HELO ") ||
               line_starts_with(dialogue, "RSET\r\n")) {
        dialogue->may_begin_mail = true;
    } else if (line_starts_with(dialogue, "STARTTLS\r\n")) {
        dialogue->may_begin_mail = false;
    }
}

void dialogue_on_write(struct dialogue *dialogue, const char *data, size_t size) {
    for (const char *end = data + size; data < end; data++) {
        if (dialogue->command_length < sizeof dialogue->command) {
            dialogue->command[dialogue->command_length++] = *data;
            track_smtp_command(dialogue);
        } else if ((data = memchr(data, '\n', (size_t)(end - data))) == NULL) {
            return;
        }
        if (*data == '\n') {
            dialogue->command_length = 0;
            dialogue->commands += !dialogue->in_data;
            dialogue->unanswered += !dialogue->in_data;
        }
    }
}

/* Postfix names all recipients in a row, and replies come in the order of their commands. */
static bool next_reply_is_for_recipient(const struct dialogue *dialogue) {
    const unsigned answered = dialogue->commands - dialogue->unanswered;
    return dialogue->unanswered > 0 && answered >= dialogue->first_recipient &&
           answered - dialogue->first_recipient < dialogue->recipients;
}

static void track_smtp_reply(struct dialogue *dialogue, void (*report)(const char *reply)) {
    const char class = dialogue->code[0];
    dialogue->reply[dialogue->reply_length] = '\0';
    dialogue->reply_length = 0;

    if (class == '4' || class == '5') {
        dialogue->refused += next_reply_is_for_recipient(dialogue);
        report(dialogue->reply);
    } else if (class == '2' && dialogue->awaits_acceptance &&
               dialogue_accepted_recipients(dialogue) > 0) {
        report("250");
    }

    dialogue->unanswered -= dialogue->unanswered > 0; /* the greeting answers no command */
    /* Postfix takes any 3xx as the request for the content. Those of AUTH come before MAIL. */
    dialogue->awaits_acceptance = class == '3' && dialogue->has_mail && dialogue->unanswered == 0;
    dialogue->in_data |= dialogue->awaits_acceptance;
}

void dialogue_on_read(struct dialogue *dialogue, const char *data, size_t size,
                      void (*report)(const char *reply)) {
    for (size_t i = 0; i < size; i++) {
        if (dialogue->code_length < sizeof dialogue->code) {
            dialogue->code[dialogue->code_length++] = data[i];
        }
        if (dialogue->reply_length < sizeof dialogue->reply - 1 && data[i] != '\0') {
            dialogue->reply[dialogue->reply_length++] = data[i];
        }
        if (data[i] != '\n') {
            continue;
        }
        if (dialogue->code_length == sizeof dialogue->code && dialogue->code[3] != '-') {
            track_smtp_reply(dialogue, report);
        }
        dialogue->code_length = 0;
    }
}

unsigned dialogue_recipients_to_count(const struct dialogue *dialogue) {
    return dialogue->recipients > 0 ? dialogue->recipients : dialogue->has_mail;
}

unsigned dialogue_accepted_recipients(const struct dialogue *dialogue) {
    return dialogue->recipients - dialogue->refused;
}

bool dialogue_is_idle(const struct dialogue *dialogue) {
    return (dialogue->has_mail || dialogue->may_begin_mail) && !dialogue->has_quit &&
           !dialogue->in_data && dialogue->unanswered == 0 && dialogue->command_length == 0;
}
