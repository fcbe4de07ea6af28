/* SPDX-License-Identifier: MIT */
/*
 * Extract a receiver's reply and its MX host from a line of a mail log. Typical lines are:
 *   Postfix  ... status=deferred (host mx.example.com[192.0.2.1] said: 421 Too many connections
 *   Exim     ... H=mx.example.com [192.0.2.1]: SMTP error ... initial connection: 421 Too many
 *
 * Logs have no grammar, so this is a heuristic. The reply begins at the first 4xx or 5xx code
 * that follows a separator. The text before that code names the host, and shows whether the
 * reply has come from a receiver at all.
 */
#include "tools/slotshare/commands/log_line.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include "base/macros.h"

enum { CODE_DIGITS = 3 }; /* of an SMTP reply code */

/* Return whether the text begins with a 4xx or 5xx reply code. 465 and 587 are taken for ports. */
static bool is_error_code(const char *text) {
    const bool is_port =
        strncmp(text, "465", CODE_DIGITS) == 0 || strncmp(text, "587", CODE_DIGITS) == 0;
    if (text[0] != '4' && text[0] != '5') {
        return false;
    }
    if (!isdigit((unsigned char)text[1]) || !isdigit((unsigned char)text[2])) {
        return false;
    }
    return (text[CODE_DIGITS] == ' ' || text[CODE_DIGITS] == '-') && !is_port;
}

/* Return whether `position` follows "]:", where a number is the port of an address. */
static bool follows_address(const char *line, const char *position) {
    return position > line + 1 && strncmp(position - 2, "]:", 2) == 0;
}

/* A reply begins the line, or follows one of ":;(" and at most one space. */
static bool can_begin_reply(const char *line, const char *position) {
    if (position == line) {
        return true;
    }

    const bool follows_space = position > line + 1 && position[-1] == ' ';
    const char *previous = follows_space ? position - 2 : position - 1;
    return strchr(":;(", *previous) != NULL;
}

/* Find the code in "host H said: 421 ...", but not the port in "[192.0.2.1]:425 ".
 * @return NULL: there is none */
static const char *find_smtp_reply_code(const char *line) {
    for (const char *code = line; *code != '\0'; code++) {
        if (is_error_code(code) && !follows_address(line, code) && can_begin_reply(line, code)) {
            return code;
        }
    }
    return NULL;
}

/* Return the text after the last `marker` before `end`; NULL: there is none. */
static const char *text_after_last_marker(const char *line, const char *end, const char *marker) {
    const size_t length = strlen(marker);
    const char *found = NULL;
    const char *rest = line;

    while ((rest = memmem(rest, (size_t)(end - rest), marker, length)) != NULL) {
        rest += length;
        found = rest;
    }
    return found;
}

/* Return whether the reply at `code` is no new refusal by a receiver. It can come from this
 * host's own server or from slotshare, be repeated, or be part of an acceptance. */
static bool reply_was_generated_locally(const char *line, const char *code) {
    static const char *const markers[] = {
        /* Postfix refuses a client */
        "/smtpd[", "/postscreen[", "reject: ", "reject_warning: ",
        /* Exim refuses a client */
        " rejected RCPT ", " rejected MAIL ", " rejected after ", " sender verify ",
        " authenticator failed ",
        /* Postfix repeats a reply for mail that it has not tried */
        "delivery temporarily suspended",
        /* a number in the reply to a message that was accepted */
        "status=sent ", " C=\"2"};

    if (strstr(code, " slotshare") != NULL) {
        return true; /* an adapter stands in for the receiver */
    }
    for (size_t i = 0; i < ARRAY_SIZE(markers); i++) {
        if (text_after_last_marker(line, code, markers[i]) != NULL) {
            return true;
        }
    }
    return false;
}

/* Set out->host if the text before `code` names the MX host. Exim does so after "H=", and
 * Postfix after "host " or "relay=". */
static void copy_host(const char *line, const char *code, struct log_line *out) {
    const char *host = text_after_last_marker(line, code, "H=");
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

/* Copy the reply, and restore the line feeds that Exim has logged as \n. */
static void copy_reply(const char *code, struct log_line *out) {
    for (size_t i = 0; i < REPLY_READ && *code != '\0'; i++) {
        const bool is_line_feed = strncmp(code, "\\n", 2) == 0;
        const int length = is_line_feed ? 2 : 1;
        out->reply[i] = (char)(is_line_feed ? '\n' : *code);
        code += length;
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
