/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/explain/lines.h"

#include <limits.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "shm/util/text.h"

enum { TEXT_BYTES = 4096 };

static int columns_of(FILE *out) {
    const int columns = terminal_width(out);
    return columns > 0 ? columns : INT_MAX / 2;
}

static bool continues_character(char byte) {
    return ((unsigned char)byte & 0xc0) == 0x80;
}

/* Widths are counted in bytes, because no character needs more columns than bytes. A counter's name
 * breaks best after one of its parts. */
static size_t length_of_line(const char *text, int room) {
    size_t length = text_wrap_position(text, room);
    if (length <= (size_t)room) {
        return length;
    }

    const char *comma = memrchr(text, ',', (size_t)room);
    length = comma != NULL ? (size_t)(comma + 1 - text) : (size_t)room;
    while (length > 1 && continues_character(text[length])) {
        length--;
    }
    return length;
}

void lines_print(FILE *out, const char *text, int first, int rest) {
    const int columns = columns_of(out);
    char *copy = strdup(text);
    text = copy != NULL ? text_make_printable(copy) : "out of memory";

    for (int indent = first; *text != '\0'; indent = rest) {
        const size_t length = length_of_line(text, columns - indent);
        fprintf(out, "%*s%.*s\n", indent, "", (int)length, text);
        text += length + strspn(text + length, " ");
    }
    free(copy);
}

void lines_printf(FILE *out, int rest, const char *format, ...) {
    char text[TEXT_BYTES];
    va_list values;
    va_start(values, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(text, sizeof text, format, values);
    va_end(values);
    lines_print(out, text, 0, rest);
}

/* ---- commands, as text_shell_quote() writes their words ---- */

/* Return the length of the smallest piece that no line break may divide.
 * @param quote  what has opened the present quotation; "": there is none. It is updated */
static size_t next_piece(const char *at, const char **quote) {
    if (**quote == '\0' && strncmp(at, "$'", 2) == 0) {
        *quote = "$'";
        return 2;
    }
    if (*at == '\'') {
        *quote = **quote == '\0' ? "'" : "";
        return 1;
    }
    if (*at == '\\' && **quote != '\'') {
        return strnlen(at, **quote == '$' ? strlen("\\377") : strlen("\\'"));
    }

    size_t length = 1;
    while (continues_character(at[length])) {
        length++;
    }
    return length;
}

static size_t length_of_word(const char *word) {
    const char *quote = "";
    const char *at = word;
    while (*at != '\0' && (*at != ' ' || *quote != '\0')) {
        at += next_piece(at, &quote);
    }
    return (size_t)(at - word);
}

/* Within a word, an indent would begin a new one. @return the column after it */
static size_t print_word(FILE *out, const char *word, size_t length, size_t column, size_t room) {
    const char *quote = "";
    for (const char *at = word; at < word + length;) {
        const char *before = quote;
        const size_t piece = next_piece(at, &quote);
        if (column + piece > room) {
            fprintf(out, "%s\\\n%s", *before != '\0' ? "'" : "", before);
            column = strlen(before);
        }
        fprintf(out, "%.*s", (int)piece, at);
        column += piece;
        at += piece;
    }
    return column;
}

void lines_print_command(FILE *out, const char *command, int indent) {
    enum { MARK = 2 /* the backslash, after a space or a quote */, DEEPER = 2 };
    const size_t columns = (size_t)columns_of(out);
    char text[TEXT_BYTES];
    (void)snprintf(text, sizeof text, "%s", command);
    (void)text_make_printable(text);

    size_t column = (size_t)indent;
    const size_t room = column + strlen(text) <= columns ? columns : columns - MARK;
    fprintf(out, "%*s", indent, "");
    for (const char *word = text; *word != '\0'; word += strspn(word, " ")) {
        const size_t length = length_of_word(word);
        if (word != text && column + 1 + length > room) {
            column = (size_t)indent + DEEPER;
            fprintf(out, " \\\n%*s", (int)column, "");
        } else if (word != text) {
            fputc(' ', out);
            column++;
        }
        column = print_word(out, word, length, column, room);
        word += length;
    }
    fputc('\n', out);
}
