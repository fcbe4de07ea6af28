/* SPDX-License-Identifier: MIT */
#include "shm/util/text.h"

#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>
#include <wchar.h>
#include <wctype.h>

int text_format_error(char *out, size_t size, const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(out, size, format, arguments);
    va_end(arguments);
    return -1;
}

/* Return the size of the next character of `in` in bytes (1 if it is invalid), and its columns (0:
 * unprintable). */
static size_t decode_next_character(const char *in, mbstate_t *state, int *columns) {
    wchar_t wide = 0;
    size_t length = mbrtowc(&wide, in, strlen(in), state);

    *columns = 0;
    if (length == 0 || length > MB_LEN_MAX) {
        memset(state, 0, sizeof *state);
        return 1;
    }
    if (iswprint((wint_t)wide)) {
        int width = wcwidth(wide);
        *columns = width > 0 ? width : 0;
    }
    return length;
}

int text_width(const char *in) {
    mbstate_t state = {0};
    int total = 0;

    while (*in != '\0') {
        int columns = 0;
        in += decode_next_character(in, &state, &columns);
        total += columns > 0 ? columns : 1;
    }
    return total;
}

int text_truncate_to_width(char *out, size_t size, const char *in, int columns, const char *more) {
    mbstate_t state = {0};
    const bool cut = more != NULL && text_width(in) > columns;
    const char *end = cut ? more : "";
    int used = cut ? 1 : 0;
    size_t at = 0;

    if (size <= strlen(end) || columns <= 0) {
        end = "";
        columns = 0;
    }
    while (*in != '\0') {
        int width = 0;
        size_t length = decode_next_character(in, &state, &width);
        size_t bytes = width > 0 ? length : 1;
        int wide = width > 0 ? width : 1;

        if (used + wide > columns || at + bytes + strlen(end) >= size) {
            break;
        }
        memmove(out + at, width > 0 ? in : "?", bytes);
        at += bytes;
        used += wide;
        in += length;
    }
    (void)snprintf(out + at, size - at, "%s", end);
    return columns > 0 ? used : 0;
}

char *text_make_printable(char *text) {
    (void)text_truncate_to_width(text, strlen(text) + 1, text, INT_MAX, NULL);
    return text;
}

struct short_text text_duration_ms(int64_t ms) {
    struct short_text out;
    const int64_t s = ms > 0 ? ms / 1000 : 0;

    if (s < 10) {
        snprintf(out.text, sizeof out.text, "%" PRId64 ".%" PRId64 "s", s,
                 ms > 0 ? ms % 1000 / 100 : 0);
    } else if (s < 60) {
        snprintf(out.text, sizeof out.text, "%" PRId64 "s", s);
    } else if (s < 3600) {
        snprintf(out.text, sizeof out.text, "%" PRId64 "m %" PRId64 "s", s / 60, s % 60);
    } else if (s < 86400) {
        snprintf(out.text, sizeof out.text, "%" PRId64 "h %" PRId64 "m", s / 3600, s % 3600 / 60);
    } else {
        snprintf(out.text, sizeof out.text, "%" PRId64 "d %" PRId64 "h", s / 86400,
                 s % 86400 / 3600);
    }
    return out;
}

static struct short_text format_time(const struct tm *time, const char *format) {
    struct short_text out = {"?"};
    if (time != NULL) {
        (void)strftime(out.text, sizeof out.text, format, time);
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

/* Return the bytes of the UTF-8 character at `in`; 0: there is none. */
static size_t utf8_length(const char *in) {
    const unsigned char first = (unsigned char)*in;
    const size_t length = first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
    json_t *valid = length > 1 ? json_stringn(in, strnlen(in, length)) : NULL;
    const bool good = length == 1 || valid != NULL;
    json_decref(valid);
    return good ? length : 0;
}

void text_make_utf8(char *text) {
    for (size_t length; *text != '\0'; text += length > 0 ? length : 1) {
        length = utf8_length(text);
        if (length == 0) {
            *text = '?';
        }
    }
}

void text_escape(char *out, size_t size, const char *in) {
    size_t at = 0;
    while (*in != '\0' && at + sizeof "\\xFF" <= size) {
        const size_t length = utf8_length(in);
        if (length > 0) {
            memcpy(out + at, in, length);
            at += length;
            in += length;
        } else {
            at += (size_t)snprintf(out + at, size - at, "\\x%02X", (unsigned char)*in++);
        }
    }
    out[at] = '\0';
}

json_t *text_to_json_string(const char *in) {
    json_t *text = json_string(in);
    const size_t size = text == NULL ? TEXT_ESCAPED(strlen(in)) : 0;
    char *copy = size > 0 ? malloc(size) : NULL;

    if (copy != NULL) {
        text_escape(copy, size, in);
        text = json_string(copy);
        free(copy);
    }
    return text;
}

json_t *text_json_if_nonempty(const char *in) {
    return *in != '\0' ? text_to_json_string(in) : NULL;
}

const char *text_full_path(const char *path) {
    static char text[PATH_MAX];
    if (path == NULL || path[0] == '/' || getcwd(text, sizeof text) == NULL) {
        return path;
    }
    const size_t used = strlen(text);
    const int length = snprintf(text + used, sizeof text - used, "/%s", path);
    return length > 0 && (size_t)length < sizeof text - used ? text : path;
}

bool read_proc_pid_file(pid_t pid, const char *name, char *out, size_t size) {
    char path[64];
    (void)snprintf(path, sizeof path, "/proc/%d/%s", (int)pid, name);
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    const ssize_t length = read(fd, out, size - 1);
    (void)close(fd);
    out[length > 0 ? length : 0] = '\0';
    return length > 0;
}

uint32_t read_socket_inode_link(int directory, const char *path) {
    static const char start[] = "socket:[";
    char link[64] = "";
    return readlinkat(directory, path, link, sizeof link - 1) > 0 &&
                   strncmp(link, start, strlen(start)) == 0
               ? (uint32_t)strtoul(link + strlen(start), NULL, 10)
               : 0;
}

void path_beside_segment(const char *segment, const char *ending, char out[PATH_MAX]) {
    const char *dot = strrchr(segment, '.');
    (void)snprintf(out, PATH_MAX, "%.*s.%s", dot != NULL ? (int)(dot - segment) : 0, segment,
                   ending);
}

struct short_text text_duration_seconds(int64_t seconds) {
    struct short_text out = text_duration_ms(seconds * 1000);
    char *second = strchr(out.text, ' ');
    if (seconds < 60) {
        snprintf(out.text, sizeof out.text, "%" PRId64 "s", seconds > 0 ? seconds : 0);
    } else if (second != NULL && (second[1] == '0' || (seconds >= 600 && seconds < 3600))) {
        *second = '\0';
    }
    return out;
}

/* Return the number of a day in the local time zone. */
static int64_t local_day_number(time_t seconds) {
    struct tm local;
    return localtime_r(&seconds, &local) != NULL ? (seconds + local.tm_gmtoff) / 86400 : 0;
}

struct short_text text_day_and_time(int64_t seconds) {
    const int64_t days = local_day_number(seconds) - local_day_number(time(NULL));
    return text_local_time(seconds, days == 0    ? "%H:%M"
                                    : days == 1  ? "tomorrow %H:%M"
                                    : days == -1 ? "yesterday %H:%M"
                                                 : "%Y-%m-%d %H:%M");
}

struct short_text text_time_from_now(int64_t ms) {
    const int64_t seconds = (ms + 999) / 1000;
    const int64_t then = time(NULL) + seconds + 59; /* the minute is not too early */
    const int64_t days = local_day_number(then) - local_day_number(time(NULL));
    struct short_text out;
    if (seconds >= 600) {
        return text_local_time(then, days == 0   ? "at about %H:%M"
                                     : days == 1 ? "tomorrow, about %H:%M"
                                                 : "on %Y-%m-%d, about %H:%M");
    }
    snprintf(out.text, sizeof out.text, "in %.20s", text_duration_seconds(seconds).text);
    return out;
}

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
        fprintf(out, byte < ' ' || byte > '~' || byte == '\'' || byte == '\\' ? "\\%03o" : "%c",
                byte);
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
        fprintf(out, *word == '\'' ? "'\\''" : "%c", *word);
    }
    fputs(quote, out);
}

int terminal_width(FILE *out) {
    enum { USUAL = 80, LEAST = 40 };
    struct winsize size = {0};
    if (ioctl(fileno(out), TIOCGWINSZ, &size) != 0) {
        return 0;
    }
    return size.ws_col == 0 ? USUAL : size.ws_col < LEAST ? LEAST : size.ws_col;
}

size_t text_wrap_position(const char *text, int columns) {
    /* Count bytes, since no character needs more columns than bytes. */
    const size_t room = columns > 1 ? (size_t)columns : 1;
    if (strnlen(text, room + 1) <= room) {
        return strlen(text);
    }
    const char *space = memrchr(text + 1, ' ', room);
    return space != NULL ? (size_t)(space - text) : 1 + strcspn(text + 1, " ");
}

void text_wrap(FILE *out, const char *text, int columns, int first, int rest) {
    for (int indent = first; *text != '\0'; indent = rest) {
        const size_t length = text_wrap_position(text, columns - indent);
        fprintf(out, "%*s%.*s\n", indent, "", (int)length, text);
        text += length + strspn(text + length, " ");
    }
}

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
