/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Format names, times and numbers for a terminal or for JSON. Names and commands come from a
 * segment and from other processes. A character that is not printable in the locale becomes '?', so
 * that it cannot control the terminal. Thread-safe.
 */
#include <jansson.h>
#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/types.h>

/** Format an error message into `out`. @return -1 */
int text_format_error(char *out, size_t size, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/**
 * Copy the part of `in` that fits into `max_columns` of a terminal and `size` bytes.
 *
 * @param ellipsis  one column to put at the end of a shortened text; NULL: nothing
 * @return columns used
 */
int text_truncate_to_width(char *out, size_t size, const char *in, int max_columns,
                           const char *ellipsis);

/** Replace the characters that are not printable. @return text */
char *text_make_printable(char *text);

/** Return the columns of a terminal that the whole text needs. */
int text_width(const char *in);

/** Return the columns of the terminal that `out` is; 0: it is no terminal. */
int text_terminal_width(FILE *out);

/** Return how many bytes of a text go on a line of `columns`, which ends at a space if it can. */
size_t text_wrap_position(const char *text, int columns);

/** Print a printable text in lines of `columns`. The indents are part of that width. */
void text_wrap(FILE *out, const char *text, int columns, int first_indent, int later_indent);

/** A short text to print, as in printf("%s", text_duration_ms(1000).text). */
struct short_text {
    char text[40];
};

/** Write a limit; negative: "unlimited". */
struct short_text text_format_limit(int64_t limit);

/** Write a digest or a hash as 16 hexadecimal digits. */
struct short_text text_hex(uint64_t number);

/** Write a duration with at most two units: "0.4s", "12s", "3m 12s", "5h 2m", "12d 3h". Below 0: as
 * 0 */
struct short_text text_duration_ms(int64_t ms);

/** Write a time, in seconds since 1970: as strftime() does it in the local time zone, or as
 * "2027-01-31T23:59:59Z". "?": it has no year */
struct short_text text_local_time(int64_t seconds, const char *format);
struct short_text text_utc_time(int64_t seconds);

/** Write whole seconds as people say them: "40s", "32m", "5h 2m", "1d". Below 0: as 0 */
struct short_text text_duration_seconds(int64_t seconds);

/** Write a time, in seconds since 1970, in the local time zone: "05:27" if it is today, else
 * "yesterday 05:27", "tomorrow 05:27" or "2027-01-31 05:27". */
struct short_text text_day_and_time(int64_t seconds);

/** Format a time that lies `ms` in the future: "in 40s", "at about 05:27", "tomorrow, about
 * 05:27". */
struct short_text text_time_from_now(int64_t ms);

/** Print a word, in quotes if a shell needs them. */
void text_shell_quote(FILE *out, const char *word);

/** Replace each byte that is not part of a valid UTF-8 character by '?'. */
void text_make_utf8(char *text);

/** Copy a text with \xFC for each byte that is not UTF-8, so that such bytes stay distinct. A
 * backslash is not escaped, so the byte 0xFC and the text \xFC give the same result.
 * @param size  at least 1; TEXT_ESCAPED() of the length is enough for all of it */
void text_escape(char *out, size_t size, const char *in);
#define TEXT_ESCAPED(length) (4 * (length) + 5)

/** Return a JSON string from any bytes: those that are not UTF-8 are escaped as by text_escape().
 * @return NULL: out of memory. */
json_t *text_to_json_string(const char *in);

/** As text_to_json_string(), but return NULL for "", so that json_pack("s:o*") omits the field. */
json_t *text_json_if_nonempty(const char *in);

/* ---- paths and /proc (paths.c) ---- */

/** Read the beginning of a file in /proc/PID. @return false: the process has ended */
bool read_proc_pid_file(pid_t pid, const char *name, char *out, size_t size);

/** Fields of /proc/PID/stat, by their numbers in proc(5). A time is in ticks since the boot. */
enum proc_stat_field { PROC_STAT_PARENT = 4, PROC_STAT_START_TIME = 22 };

/** @return 0: unknown */
unsigned long long read_proc_pid_stat(pid_t pid, enum proc_stat_field wanted);

/** Read a link in /proc/PID/fd, as readlinkat() does. @return the inode; 0: it is no socket */
uint32_t read_socket_inode_link(int directory, const char *path);

/** Write the path of a file next to a segment.
 * @param segment  path of the segment, or of its admin socket
 * @param ending   such as "gate", for NAME.gate */
void path_beside_segment(const char *segment, const char *ending, char out[PATH_MAX]);

/** Return the absolute path of a configuration file, as the segment stores it. It is valid until
 * the next call, so this function is not thread-safe. NULL: `path` is NULL */
const char *text_full_path(const char *path);
