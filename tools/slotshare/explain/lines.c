/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: break text and shell commands into lines that fit the terminal.
 *
 * Text is broken at spaces, and within a word only if that word is longer than a line. A
 * command is broken with backslashes, so that a shell reads the same words if the operator
 * pastes it. Its words are quoted as text_shell_quote() does it: not at all, as '...', or as
 * $'...' with octal escapes.
 */
#include "tools/slotshare/explain/lines.h"

#include <limits.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "shm/util/text.h"

enum { TEXT_BYTES = 4096 }; /* a longer formatted text or command is cut off */

/* Return the width of the terminal, or for other output a width that no line reaches. */
static int columns_of(FILE *out) {
    const int columns = text_terminal_width(out);
    return columns > 0 ? columns : INT_MAX / 2;
}

/* Return whether this is a continuation byte of UTF-8. */
static bool continues_character(char byte) {
    return ((unsigned char)byte & 0xc0) == 0x80;
}

/* Return how much of the text goes on the first line. Widths are counted in bytes, because no
 * character needs more columns than bytes. */
static size_t length_of_line(const char *text, int width) {
    size_t length = text_wrap_position(text, width);
    if (length <= (size_t)width) {
        return length;
    }

    /* One word is too long. A counter's name breaks best after one of its parts. */
    const char *comma = memrchr(text, ',', (size_t)width);
    length = comma != NULL ? (size_t)(comma + 1 - text) : (size_t)width;
    while (length > 1 && continues_character(text[length])) {
        length--;
    }
    return length;
}

void lines_print(FILE *out, const char *text, int first_indent, int later_indent) {
    const int columns = columns_of(out);
    char *copy = strdup(text);
    const char *rest = copy != NULL ? text_make_printable(copy) : "out of memory";

    for (int indent = first_indent; *rest != '\0'; indent = later_indent) {
        const size_t length = length_of_line(rest, columns - indent);
        fprintf(out, "%*s%.*s\n", indent, "", (int)length, rest);
        rest += length + strspn(rest + length, " ");
    }
    free(copy);
}

void lines_printf(FILE *out, int later_indent, const char *format, ...) {
    char text[TEXT_BYTES];
    va_list values;
    va_start(values, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(text, sizeof text, format, values);
    va_end(values);
    lines_print(out, text, /* first_indent = */ 0, later_indent);
}

/* ---- commands, as text_shell_quote() writes their words ---- */

/* Return the length of the piece at the beginning of `text`. A piece is what no line break may
 * divide: a quotation mark, an escape sequence, or a character of UTF-8.
 * @param quote  the mark that opened the current quotation: "'", "$'", or "" outside
 *     quotations. It is updated if the piece opens or closes one. */
static size_t scan_piece(const char *text, const char **quote) {
    if (**quote == '\0' && strncmp(text, "$'", 2) == 0) {
        *quote = "$'";
        return strlen("$'");
    }
    if (*text == '\'') {
        *quote = **quote == '\0' ? "'" : "";
        return 1;
    }
    if (*text == '\\' && **quote != '\'') {
        /* Within $'...', an escape has three octal digits. Outside quotes, it has one character. */
        return strnlen(text, **quote == '$' ? strlen("\\377") : strlen("\\'"));
    }

    size_t length = 1;
    while (continues_character(text[length])) {
        length++;
    }
    return length;
}

/* Return the length of a word, which ends at the first space outside quotes. */
static size_t length_of_word(const char *word) {
    const char *quote = "";
    const char *next = word;
    while (*next != '\0' && (*next != ' ' || *quote != '\0')) {
        next += scan_piece(next, &quote);
    }
    return (size_t)(next - word);
}

/* Print a word that begins at `column`, and continue it on further lines if it would exceed
 * `width`. Those lines have no indent, because the shell would take a space for the end of the
 * word.
 * @return the column after the word */
static size_t print_word(FILE *out, const char *word, size_t length, size_t column, size_t width) {
    const char *quote = "";
    for (const char *next = word; next < word + length;) {
        const char *open_quote = quote;
        const size_t piece = scan_piece(next, &quote);
        if (column + piece > width) {
            /* A backslash does not continue a line within quotes, so close and reopen them. */
            fprintf(out, "%s\\\n%s", *open_quote != '\0' ? "'" : "", open_quote);
            column = strlen(open_quote);
        }

        fprintf(out, "%.*s", (int)piece, next);
        column += piece;
        next += piece;
    }
    return column;
}

void lines_print_command(FILE *out, const char *command, int indent) {
    enum {
        CONTINUATION_WIDTH = 2, /* the backslash, after a space or a quote */
        CONTINUATION_INDENT = 2,
    };
    const size_t columns = (size_t)columns_of(out);
    char text[TEXT_BYTES];
    (void)snprintf(text, sizeof text, "%s", command);
    (void)text_make_printable(text);

    size_t column = (size_t)indent;
    const bool fits_one_line = column + strlen(text) <= columns;
    const size_t width = fits_one_line ? columns : columns - CONTINUATION_WIDTH;

    fprintf(out, "%*s", indent, "");
    for (const char *word = text; *word != '\0'; word += strspn(word, " ")) {
        const size_t length = length_of_word(word);
        if (word != text && column + 1 + length > width) {
            column = (size_t)indent + CONTINUATION_INDENT;
            fprintf(out, " \\\n%*s", (int)column, "");
        } else if (word != text) {
            fputc(' ', out);
            column++;
        }
        column = print_word(out, word, length, column, width);
        word += length;
    }
    fputc('\n', out);
}
