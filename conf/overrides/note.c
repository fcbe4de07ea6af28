/* SPDX-License-Identifier: MIT */
/*
 * Store who has made a runtime change, and why. Both texts come from the operator, and become
 * values in the INI text of the changes, so they must not contain what would end a value.
 */
#include <string.h>

#include "conf/base/parser.h"

enum { ASCII_DELETE = 0x7f };

/* Replace a byte that would end a value in an INI file. */
static char sanitize_byte(char byte) {
    if (byte == ';') {
        return ',';
    }
    if ((unsigned char)byte < ' ' || byte == ASCII_DELETE) {
        return ' ';
    }
    return byte;
}

/* Copy as much of a text as fits, without special bytes, and without blanks at its ends. NULL
 * counts as an empty text. */
static void copy_sanitized_text(char *out, size_t size, const char *text) {
    size_t length = 0;
    while (text != NULL && length + 1 < size && text[length] != '\0') {
        out[length] = sanitize_byte(text[length]);
        length++;
    }
    out[length] = '\0';

    const char *trimmed = trim_blanks(out);
    memmove(out, trimmed, strlen(trimmed) + 1);
}

void conf_set_user_and_reason(struct conf_note *note, const char *user, const char *reason) {
    copy_sanitized_text(note->user, sizeof note->user, user);
    copy_sanitized_text(note->reason, sizeof note->reason, reason);
}
