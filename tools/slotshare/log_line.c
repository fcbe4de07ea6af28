/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/log_line.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

static bool is_error_code(const char *at) {
    const bool is_port = strncmp(at, "465", 3) == 0 || strncmp(at, "587", 3) == 0;
    return (*at == '4' || *at == '5') && isdigit((unsigned char)at[1]) &&
           isdigit((unsigned char)at[2]) && (at[3] == ' ' || at[3] == '-') && !is_port;
}

/* Find the code in "host H said: 421 ...", but not the port in "[192.0.2.1]:425 ".
 * @return NULL: there is none */
static const char *find_smtp_reply_code(const char *line) {
    for (const char *at = line; *at != '\0'; at++) {
        if (!is_error_code(at) || (at > line + 1 && strncmp(at - 2, "]:", 2) == 0)) {
            continue;
        }
        if (at == line || strchr(":;(", at[at > line + 1 && at[-1] == ' ' ? -2 : -1]) != NULL) {
            return at;
        }
    }
    return NULL;
}

/* Return the text after the last `mark` before `end`; NULL: there is none. */
static const char *text_after_last_marker(const char *line, const char *end, const char *mark) {
    const char *found = NULL;
    const size_t length = strlen(mark);
    for (const char *at = line; (at = memmem(at, (size_t)(end - at), mark, length)) != NULL;) {
        at += length;
        found = at;
    }
    return found;
}

/* Is the reply at `code` no new answer of a receiver? */
static bool reply_was_generated_locally(const char *line, const char *code) {
    static const char *const marks[] = {/* Postfix refuses a client */
                                        "/smtpd[", "/postscreen[", "reject: ", "reject_warning: ",
                                        /* Exim refuses a client */
                                        " rejected RCPT ", " rejected MAIL ", " rejected after ",
                                        " sender verify ", " authenticator failed ",
                                        /* Postfix repeats a reply for mail that it has not tried */
                                        "delivery temporarily suspended",
                                        /* a number in the reply to a message that was accepted */
                                        "status=sent ", " C=\"2"};
    bool found = strstr(code, " slotshare") != NULL; /* an adapter stands in for the receiver */
    for (size_t i = 0; i < sizeof marks / sizeof *marks && !found; i++) {
        found = text_after_last_marker(line, code, marks[i]) != NULL;
    }
    return found;
}

static void copy_host(const char *line, const char *code, struct log_line *out) {
    const char *host =
        text_after_last_marker(line, code, "H="); /* Exim; the others are Postfix's */
    if (host == NULL) {
        host = text_after_last_marker(line, code, "host ");
    }
    if (host == NULL) {
        host = text_after_last_marker(line, code, "relay=");
    }
    if (host != NULL) {
        (void)snprintf(out->host, sizeof out->host, "%.*s", (int)strcspn(host, " [,:"), host);
    }
}

/* Exim writes a line feed as \n. */
static void copy_reply(const char *code, struct log_line *out) {
    for (size_t i = 0; i < REPLY_READ && *code != '\0'; i++) {
        const bool is_line_feed = strncmp(code, "\\n", 2) == 0;
        out->reply[i] = (char)(is_line_feed ? '\n' : *code);
        code += is_line_feed ? 2 : 1;
    }
}

void log_line_parse(const char *line, struct log_line *out) {
    const char *code = find_smtp_reply_code(line);
    *out = (struct log_line){.text = code != NULL ? code : line};
    if (code != NULL && !reply_was_generated_locally(line, code)) {
        copy_host(line, code, out);
        copy_reply(code, out);
    }
}
