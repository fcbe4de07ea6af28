/* SPDX-License-Identifier: MIT */
/* Follow the commands and replies of an SMTP session byte by byte, because the shim sees them only
 * as the data of read() and write(), which can be cut anywhere.
 *
 * Of each line that the client writes, only the beginning is kept, which is enough to recognise the
 * command. Replies come in the order of their commands, even with PIPELINING. So counting both
 * shows which reply answers a RCPT, and which one answers the content of the message. */
#include "tools/adapters/postfix/shim/dialogue.h"

#include <string.h>

enum { CODE_DIGITS = 3 }; /* of a reply, as in "250" */

/* Is this exactly what the client has written of its current line? The next byte makes that false
 * again, so each command matches only once. */
static bool line_so_far_is(const struct dialogue *dialogue, const char *text) {
    return dialogue->command_length == strlen(text) &&
           memcmp(dialogue->command, text, strlen(text)) == 0;
}

/* Update the state after one more byte of the current line. */
static void track_smtp_command(struct dialogue *dialogue) {
    if (dialogue->in_data) {
        dialogue->in_data = !line_so_far_is(dialogue, ".\r\n");
    } else if (line_so_far_is(dialogue, "MAIL FROM:")) {
        dialogue->has_mail = true;
    } else if (line_so_far_is(dialogue, "RCPT TO:")) {
        const bool is_first = dialogue->recipients == 0;
        dialogue->recipients++;
        if (is_first) {
            dialogue->first_recipient = dialogue->commands;
        }
    } else if (line_so_far_is(dialogue, "QUIT\r\n")) {
        dialogue->has_quit = true;
    } else if (line_so_far_is(dialogue, "EHLO ") || line_so_far_is(dialogue, "HELO ") ||
               line_so_far_is(dialogue, "RSET\r\n")) {
        dialogue->may_begin_mail = true;
    } else if (line_so_far_is(dialogue, "STARTTLS\r\n")) {
        dialogue->may_begin_mail = false;
    }
}

static void end_written_line(struct dialogue *dialogue) {
    dialogue->command_length = 0;

    /* The final dot has ended `in_data` by now, so it counts as a command that gets a reply. */
    if (!dialogue->in_data) {
        dialogue->commands++;
        dialogue->unanswered++;
    }
}

void dialogue_on_write(struct dialogue *dialogue, const char *data, size_t size) {
    for (const char *end = data + size; data < end; data++) {
        if (dialogue->command_length < sizeof dialogue->command) {
            dialogue->command[dialogue->command_length++] = *data;
            track_smtp_command(dialogue);
        } else {
            /* Only the beginning of a line matters, so skip the rest. */
            data = memchr(data, '\n', (size_t)(end - data));
            if (data == NULL) {
                return;
            }
        }

        if (*data == '\n') {
            end_written_line(dialogue);
        }
    }
}

/* Postfix names all recipients in a row, and replies come in the order of their commands. */
static bool next_reply_is_for_recipient(const struct dialogue *dialogue) {
    const unsigned answered = dialogue->commands - dialogue->unanswered;
    return dialogue->unanswered > 0 && answered >= dialogue->first_recipient &&
           answered - dialogue->first_recipient < dialogue->recipients;
}

/* Handle a complete reply. Call `report` for a refusal, or the acceptance of the message. */
static void track_smtp_reply(struct dialogue *dialogue, void (*report)(const char *reply)) {
    const char reply_class = dialogue->code[0];
    dialogue->reply[dialogue->reply_length] = '\0';
    dialogue->reply_length = 0;

    if (reply_class == '4' || reply_class == '5') {
        if (next_reply_is_for_recipient(dialogue)) {
            dialogue->refused++;
        }
        report(dialogue->reply);
    } else if (reply_class == '2' && dialogue->awaits_acceptance &&
               dialogue_accepted_recipients(dialogue) > 0) {
        report("250");
    }

    if (dialogue->unanswered > 0) { /* the greeting answers no command */
        dialogue->unanswered -= 1;
    }

    /* Postfix takes any 3xx as the request for the content. Those of AUTH come before MAIL. */
    dialogue->awaits_acceptance =
        reply_class == '3' && dialogue->has_mail && dialogue->unanswered == 0;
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

        /* A '-' after the code means that the reply has further lines. */
        if (dialogue->code_length == sizeof dialogue->code && dialogue->code[CODE_DIGITS] != '-') {
            track_smtp_reply(dialogue, report);
        }
        dialogue->code_length = 0;
    }
}

unsigned dialogue_recipients_to_count(const struct dialogue *dialogue) {
    if (dialogue->recipients > 0) {
        return dialogue->recipients;
    }
    return dialogue->has_mail ? 1 : 0;
}

unsigned dialogue_accepted_recipients(const struct dialogue *dialogue) {
    return dialogue->recipients - dialogue->refused;
}

bool dialogue_is_idle(const struct dialogue *dialogue) {
    const bool is_ready_for_mail = dialogue->has_mail || dialogue->may_begin_mail;
    if (!is_ready_for_mail || dialogue->has_quit || dialogue->in_data) {
        return false;
    }
    return dialogue->unanswered == 0 && dialogue->command_length == 0;
}
