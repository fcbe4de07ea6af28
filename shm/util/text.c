/* SPDX-License-Identifier: MIT */
/*
 * Format text for terminals, shells and JSON, and write times and durations.
 *
 * Names come from other processes and from receivers, so they can have any bytes. Each kind of
 * output has its own way to make them harmless:
 *
 *   terminal  a character that is not printable in the locale becomes '?'
 *   JSON      a byte that is not part of valid UTF-8 becomes the four characters \xFC, for example
 *   shell     a word is put in '...', or in $'...' with octal escapes if it is not printable
 *
 * A *width* is a number of columns on a terminal, and a *length* a number of bytes.
 */
#include "shm/util/text.h"

#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <wchar.h>
#include <wctype.h>

#include "base/macros.h"
#include "base/time_units.h"

int text_format_error(char *out, size_t size, const char *format, ...) {
    va_list arguments;

    va_start(arguments, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(out, size, format, arguments);
    va_end(arguments);
    return -1;
}

/* ---- the columns of a terminal ---- */

/* Return the size of the next character of `in` in bytes; 1 if it is invalid.
 * @param columns  gets its width; 0: it is not printable */
static size_t decode_next_character(const char *in, mbstate_t *state, int *columns) {
    wchar_t wide = 0;
    size_t length = mbrtowc(&wide, in, strlen(in), state);

    *columns = 0;
    if (length == 0 || length > MB_LEN_MAX) { /* the errors are (size_t)-1 and (size_t)-2 */
        memset(state, 0, sizeof *state);
        return 1;
    }
    if (iswprint((wint_t)wide)) {
        const int width = wcwidth(wide);
        *columns = MAX(width, 0);
    }
    return length;
}

int text_width(const char *in) {
    mbstate_t state = {0};
    int total = 0;

    while (*in != '\0') {
        int columns = 0;
        in += decode_next_character(in, &state, &columns);
        total += columns > 0 ? columns : 1; /* an unprintable one becomes '?' */
    }
    return total;
}

int text_truncate_to_width(char *out, size_t size, const char *in, int max_columns,
                           const char *ellipsis) {
    mbstate_t state = {0};
    const bool is_cut = ellipsis != NULL && text_width(in) > max_columns;
    const char *ending = is_cut ? ellipsis : "";
    int used_columns = is_cut ? 1 : 0; /* the ellipsis takes one */
    size_t written = 0;

    /* If not even the ellipsis fits, write an empty text. */
    if (size <= strlen(ending) || max_columns <= 0) {
        ending = "";
        max_columns = 0;
    }

    while (*in != '\0') {
        int width = 0;
        const size_t length = decode_next_character(in, &state, &width);

        /* An unprintable character becomes '?'. */
        const size_t bytes = width > 0 ? length : 1;
        const int shown_width = width > 0 ? width : 1;
        if (used_columns + shown_width > max_columns || written + bytes + strlen(ending) >= size) {
            break;
        }

        /* `out` can be `in`: see text_make_printable(). */
        memmove(out + written, width > 0 ? in : "?", bytes);
        written += bytes;
        used_columns += shown_width;
        in += length;
    }

    (void)snprintf(out + written, size - written, "%s", ending);
    return max_columns > 0 ? used_columns : 0;
}

char *text_make_printable(char *text) {
    (void)text_truncate_to_width(text, strlen(text) + 1, text, INT_MAX, /* ellipsis = */ NULL);
    return text;
}

int text_terminal_width(FILE *out) {
    enum { USUAL_COLUMNS = 80, MIN_COLUMNS = 40 };
    struct winsize size = {0};

    if (ioctl(fileno(out), TIOCGWINSZ, &size) != 0) {
        return 0;
    }
    if (size.ws_col == 0) {
        return USUAL_COLUMNS;
    }
    return size.ws_col < MIN_COLUMNS ? MIN_COLUMNS : size.ws_col;
}

size_t text_wrap_position(const char *text, int columns) {
    /* Count bytes, since no character needs more columns than bytes. */
    const size_t max_length = columns > 1 ? (size_t)columns : 1;
    if (strnlen(text, max_length + 1) <= max_length) {
        return strlen(text);
    }

    /* Skip the first byte, so that the line is never empty. */
    const char *space = memrchr(text + 1, ' ', max_length);
    if (space != NULL) {
        return (size_t)(space - text);
    }
    return 1 + strcspn(text + 1, " "); /* a word that is too long stays whole */
}

void text_wrap(FILE *out, const char *text, int columns, int first_indent, int later_indent) {
    int indent = first_indent;

    while (*text != '\0') {
        const size_t length = text_wrap_position(text, columns - indent);
        fprintf(out, "%*s%.*s\n", indent, "", (int)length, text);
        text += length + strspn(text + length, " ");
        indent = later_indent;
    }
}

/* ---- numbers, durations and times ---- */

struct short_text text_format_limit(int64_t limit) {
    struct short_text out = {"unlimited"};
    if (limit >= 0) {
        (void)snprintf(out.text, sizeof out.text, "%" PRId64, limit);
    }
    return out;
}

struct short_text text_hex(uint64_t number) {
    struct short_text out;
    (void)snprintf(out.text, sizeof out.text, "%016" PRIx64, number);
    return out;
}

struct short_text text_duration_ms(int64_t ms) {
    struct short_text out;
    const int64_t seconds = ms > 0 ? ms / 1000 : 0;

    if (seconds < 10) {
        const int64_t tenths = ms > 0 ? ms % 1000 / 100 : 0;
        snprintf(out.text, sizeof out.text, "%" PRId64 ".%" PRId64 "s", seconds, tenths);
    } else if (seconds < MINUTE_S) {
        snprintf(out.text, sizeof out.text, "%" PRId64 "s", seconds);
    } else if (seconds < HOUR_S) {
        snprintf(out.text, sizeof out.text, "%" PRId64 "m %" PRId64 "s", seconds / MINUTE_S,
                 seconds % MINUTE_S);
    } else if (seconds < DAY_S) {
        snprintf(out.text, sizeof out.text, "%" PRId64 "h %" PRId64 "m", seconds / HOUR_S,
                 seconds % HOUR_S / MINUTE_S);
    } else {
        snprintf(out.text, sizeof out.text, "%" PRId64 "d %" PRId64 "h", seconds / DAY_S,
                 seconds % DAY_S / HOUR_S);
    }
    return out;
}

struct short_text text_duration_seconds(int64_t seconds) {
    struct short_text out = text_duration_ms(seconds * 1000);
    char *space = strchr(out.text, ' ');

    if (seconds < MINUTE_S) {
        snprintf(out.text, sizeof out.text, "%" PRId64 "s", MAX(seconds, 0));
        return out;
    }

    /* Drop the second unit if it is 0, and the seconds after ten minutes or more. */
    const bool has_many_minutes = seconds >= INT64_C(10) * MINUTE_S && seconds < HOUR_S;
    if (space != NULL && (space[1] == '0' || has_many_minutes)) {
        *space = '\0';
    }
    return out;
}

static struct short_text format_time(const struct tm *broken_down, const char *format) {
    struct short_text out = {"?"};
    if (broken_down != NULL) {
        (void)strftime(out.text, sizeof out.text, format, broken_down);
    }
    return out;
}

struct short_text text_local_time(int64_t seconds, const char *format) {
    struct tm local;
    return format_time(localtime_r(&(time_t){seconds}, &local), format);
}

struct short_text text_utc_time(int64_t seconds) {
    struct tm utc;
    return format_time(gmtime_r(&(time_t){seconds}, &utc), "%Y-%m-%dT%H:%M:%SZ");
}

/* Return the number of a day in the local time zone. */
static int64_t local_day_number(time_t seconds) {
    struct tm local;
    if (localtime_r(&seconds, &local) == NULL) {
        return 0;
    }
    return (seconds + local.tm_gmtoff) / DAY_S;
}

struct short_text text_day_and_time(int64_t seconds) {
    const int64_t days = local_day_number(seconds) - local_day_number(time(NULL));

    const char *format = "%Y-%m-%d %H:%M";
    if (days == 0) {
        format = "%H:%M";
    } else if (days == 1) {
        format = "tomorrow %H:%M";
    } else if (days == -1) {
        format = "yesterday %H:%M";
    }
    return text_local_time(seconds, format);
}

struct short_text text_time_from_now(int64_t ms) {
    /* Round up to a second and then to a minute, so that the time shown is never too early. */
    const int64_t seconds = (ms + 999) / 1000;
    const int64_t then = time(NULL) + seconds + (MINUTE_S - 1);
    const int64_t days = local_day_number(then) - local_day_number(time(NULL));
    struct short_text out;

    if (seconds < INT64_C(10) * MINUTE_S) {
        snprintf(out.text, sizeof out.text, "in %.20s", text_duration_seconds(seconds).text);
        return out;
    }

    const char *format = "on %Y-%m-%d, about %H:%M";
    if (days == 0) {
        format = "at about %H:%M";
    } else if (days == 1) {
        format = "tomorrow, about %H:%M";
    }
    return text_local_time(then, format);
}

/* ---- UTF-8 and JSON ---- */

/* Return the length that a UTF-8 character with this first byte has, if it is valid. */
static size_t length_by_first_byte(unsigned char first) {
    if (first < 0x80) {
        return 1;
    }
    if (first < 0xe0) {
        return 2;
    }
    return first < 0xf0 ? 3 : 4;
}

/* Return the bytes of the UTF-8 character at `in`; 0: there is none. */
static size_t utf8_length(const char *in) {
    const size_t length = length_by_first_byte((unsigned char)*in);

    /* Jansson makes a string only of valid UTF-8. */
    json_t *string = NULL;
    if (length > 1) {
        string = json_stringn(in, strnlen(in, length));
    }
    const bool is_valid = length == 1 || string != NULL;
    json_decref(string);

    return is_valid ? length : 0;
}

void text_make_utf8(char *text) {
    while (*text != '\0') {
        const size_t length = utf8_length(text);
        if (length == 0) {
            *text = '?';
        }
        text += length > 0 ? length : 1;
    }
}

void text_escape(char *out, size_t size, const char *in) {
    size_t written = 0;

    while (*in != '\0' && written + sizeof "\\xFF" <= size) {
        const size_t length = utf8_length(in);
        if (length > 0) {
            memcpy(out + written, in, length);
            written += length;
            in += length;
        } else {
            const unsigned char byte = (unsigned char)*in;
            written += (size_t)snprintf(out + written, size - written, "\\x%02X", byte);
            in++;
        }
    }
    out[written] = '\0';
}

json_t *text_to_json_string(const char *in) {
    json_t *text = json_string(in);
    if (text != NULL) {
        return text;
    }

    /* The text is not valid UTF-8, or there is no memory. */
    const size_t size = TEXT_ESCAPED(strlen(in));
    char *copy = size > 0 ? malloc(size) : NULL;
    if (copy == NULL) {
        return NULL;
    }

    text_escape(copy, size, in);
    text = json_string(copy);
    free(copy);
    return text;
}

json_t *text_json_if_nonempty(const char *in) {
    return *in != '\0' ? text_to_json_string(in) : NULL;
}

/* ---- quoting for a shell ---- */

static bool is_printable(const char *text) {
    mbstate_t state = {0};
    int columns = 1;

    while (*text != '\0' && columns > 0) {
        text += decode_next_character(text, &state, &columns);
    }
    return columns > 0;
}

/* Write $'...', which a shell reads as the same bytes although all of it is printable. */
static void shell_quote_bytes(FILE *out, const char *word) {
    fputs("$'", out);
    for (; *word != '\0'; word++) {
        const unsigned char byte = (unsigned char)*word;
        const bool needs_escape = byte < ' ' || byte > '~' || byte == '\'' || byte == '\\';
        fprintf(out, needs_escape ? "\\%03o" : "%c", byte);
    }
    fputc('\'', out);
}

void text_shell_quote(FILE *out, const char *word) {
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
                                "._:-@%+/,";
    if (!is_printable(word)) {
        shell_quote_bytes(out, word);
        return;
    }

    const char *quote = word[strspn(word, plain)] != '\0' ? "'" : "";
    fputs(quote, out);
    for (; *word != '\0'; word++) {
        /* A quote within quotes ends them, is escaped, and opens them again. */
        fprintf(out, *word == '\'' ? "'\\''" : "%c", *word);
    }
    fputs(quote, out);
}
