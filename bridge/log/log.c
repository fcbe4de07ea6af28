/* SPDX-License-Identifier: MIT */
/*
 * The bridge's log. Each event becomes one line of key=value pairs:
 *
 *     2026-01-31T23:59:59.123Z level=info event=member_connected member=mta2 url=tcp://mta2:7946
 *
 * A line has two destinations. The writer (writer.h) puts it on standard error or into syslog, if
 * the log level includes it and its kind of event has not exceeded its rate limit. The ring
 * (ring.h) keeps recent events for the status page, regardless of that level and that limit.
 *
 * Omissions are visible: left_out=N counts the earlier lines of the same kind that the rate limit
 * has omitted, and lost=N the lines for which the writer's queue had no room.
 */
#include "bridge/log/log.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <syslog.h>
#include <time.h>

#include "base/macros.h"
#include "bridge/log/ring.h"
#include "shm/system/clock.h"
#include "shm/util/sd_notify.h"

/* The one debug event that the ring keeps, in its half for frequent events. */
static const char grant_event[] = "share_set";
enum {
    TIME_LENGTH = 24, /* 2026-01-31T23:59:59.123Z */
    ASCII_DELETE = 0x7f,
};

static const char *const level_name[] = {
    [LOG_LEVEL_ERROR] = "error", [LOG_LEVEL_WARNING] = "warning", [LOG_LEVEL_NOTICE] = "notice",
    [LOG_LEVEL_INFO] = "info",   [LOG_LEVEL_DEBUG] = "debug",
};

/* A line that is being built. Text that does not fit is cut. */
struct line {
    const struct log *log;
    bool is_over_limit; /* too many of its kind were written, so only the ring gets it */
    enum log_level level;
    const char *event;
    int64_t time_ms;    /* the time of the event, in ms since 1970 */
    size_t head_length; /* of the time, the level and the event */
    size_t length;
    char text[WRITER_LINE_MAX - JOURNAL_PREFIX_MAX];
};

/* ---- settings ---- */

void log_configure(struct log *log, enum log_level level, bool to_syslog) {
    if (!log->fixed_level) {
        log->level = level;
    }
    if (!log->fixed_sink) {
        log->to_syslog = to_syslog;
    }
}

bool log_level_parse(const char *name, enum log_level *out) {
    for (unsigned i = 0; i < ARRAY_SIZE(level_name); i++) {
        if (strcmp(name, level_name[i]) == 0) {
            *out = (enum log_level)i;
            return true;
        }
    }
    return false;
}

/* ---- the text of a line ---- */

/* Append text, as far as it fits. The byte of the final NUL is later used for the newline. */
__attribute__((format(printf, 2, 3))) static void append_to_log_line(struct line *line,
                                                                     const char *format, ...) {
    const size_t available = sizeof line->text - line->length;
    va_list values;

    va_start(values, format);
    const int length = vsnprintf(line->text + line->length, available, format, values);
    va_end(values);

    const bool was_cut = (size_t)length >= available;
    line->length += was_cut ? available - 1 : (size_t)length;
}

static bool needs_no_quoting(unsigned char c) {
    const bool is_visible = c > ' ' && c < ASCII_DELETE;

    return is_visible && c != '"' && c != '\\' && c != '=';
}

static void append_escaped_byte(struct line *line, unsigned char byte) {
    if (byte == '\n') {
        append_to_log_line(line, "\\n");
    } else if (byte < ' ' || byte == ASCII_DELETE) {
        append_to_log_line(line, "\\x%02x", byte);
    } else if (byte == '"' || byte == '\\') {
        append_to_log_line(line, "\\%c", byte);
    } else {
        append_to_log_line(line, "%c", byte);
    }
}

/* Append a value, in quotes if it is empty or has special characters. */
static void append_value(struct line *line, const char *value) {
    bool is_plain = *value != '\0';

    for (const char *c = value; *c != '\0'; c++) {
        if (is_plain && !needs_no_quoting((unsigned char)*c)) {
            is_plain = false;
        }
    }
    if (is_plain) {
        append_to_log_line(line, "%s", value);
        return;
    }

    append_to_log_line(line, "\"");
    for (const char *c = value; *c != '\0'; c++) {
        append_escaped_byte(line, (unsigned char)*c);
    }
    append_to_log_line(line, "\"");
}

/* ---- which events are kept and written ---- */

static bool event_belongs_in_ring_buffer(const struct log *log, enum log_level level,
                                         const char *event) {
    return log->events != NULL && (level <= LOG_LEVEL_INFO || strcmp(event, grant_event) == 0);
}

/* Take one of the `lines_max` lines that each interval allows, or count the line as omitted.
 * @return true: the line may be written */
static bool try_take_line(struct log_rate *rate, uint64_t now_ms, uint64_t interval_ms,
                          uint32_t lines_max) {
    if (now_ms >= rate->next) {
        *rate = (struct log_rate){.next = now_ms + interval_ms, .omitted = rate->omitted};
    }

    if (rate->lines >= lines_max) {
        rate->omitted_before = 0;
        rate->omitted++;
        return false;
    }

    rate->lines++;
    rate->omitted_before = rate->omitted;
    rate->omitted = 0;
    return true;
}

bool log_rate_try_take_line(struct log_rate *rate, uint64_t now_ms, uint64_t interval_ms) {
    return try_take_line(rate, now_ms, interval_ms, /* lines_max = */ 1);
}

/* Find the rate of this kind of event, or give it the first free entry.
 * @return NULL: there are more than LOG_LIMIT_KINDS kinds */
static struct log_rate *find_or_add_rate(struct log_limits *limits, const char *event) {
    for (struct log_limit *limit = limits->kind; limit < limits->kind + LOG_LIMIT_KINDS; limit++) {
        if (limit->event == NULL) {
            limit->event = event;
        }
        if (strcmp(limit->event, event) == 0) {
            return &limit->rate;
        }
    }
    return NULL;
}

/* ---- whole lines ---- */

/* Add key=value. A value of NULL omits the pair. */
static void append_key_value(struct line *line, const char *key, const char *value) {
    if (value != NULL) {
        append_to_log_line(line, " %s=", key);
        append_value(line, value);
    }
}

/* Decide whether the line is over the limit of its kind, and write its time, level and event. */
static void begin_log_line(struct line *line) {
    const struct log *log = line->log;
    const bool is_limited =
        log->limits != NULL && line->level <= log->level && line->level < LOG_LEVEL_DEBUG;
    struct log_rate *rate = is_limited ? find_or_add_rate(log->limits, line->event) : NULL;

    if (rate != NULL) {
        const uint64_t now_ms = (uint64_t)clock_ms();
        line->is_over_limit = !try_take_line(rate, now_ms, LOG_LIMIT_MS, LOG_LIMIT_LINES);
    } else {
        line->is_over_limit = false;
    }

    struct tm utc;
    line->time_ms = clock_read_ms(CLOCK_REALTIME);
    (void)gmtime_r(&(time_t){line->time_ms / 1000}, &utc);
    line->length = strftime(line->text, sizeof line->text, "%Y-%m-%dT%H:%M:%S", &utc);
    append_to_log_line(line, ".%03dZ level=%s event=%s", (int)(line->time_ms % 1000),
                       level_name[line->level], line->event);
    line->head_length = line->length;

    const bool has_left_out = rate != NULL && rate->omitted_before > 0;
    append_key_value(line, "left_out",
                     has_left_out ? log_format_uint(rate->omitted_before).text : NULL);
}

struct log_number log_format_int(int64_t value) {
    struct log_number number;

    (void)snprintf(number.text, sizeof number.text, "%" PRId64, value);
    return number;
}

struct log_number log_format_uint(uint64_t value) {
    struct log_number number;

    (void)snprintf(number.text, sizeof number.text, "%" PRIu64, value);
    return number;
}

/* Pass the line to the writer. If its queue is full, the next line says how many were lost. */
static void write_line(struct line *line) {
    static const int priority[] = {
        [LOG_LEVEL_ERROR] = LOG_ERR,     [LOG_LEVEL_WARNING] = LOG_WARNING,
        [LOG_LEVEL_NOTICE] = LOG_NOTICE, [LOG_LEVEL_INFO] = LOG_INFO,
        [LOG_LEVEL_DEBUG] = LOG_DEBUG,
    };
    const struct log *log = line->log;
    const uint64_t lost = log->limits != NULL ? log->limits->lost : 0;
    /* A line for syslog has neither the time nor the newline. */
    const size_t start = log->to_syslog ? TIME_LENGTH + 1 : 0;

    append_key_value(line, "lost", lost > 0 ? log_format_uint(lost).text : NULL);
    line->text[line->length] = '\n';

    const char *prefix = log->to_syslog ? "" : journal_prefix(log->fd, priority[line->level]);
    const size_t length = line->length - start + (log->to_syslog ? 0 : 1);
    struct writer_line out = {.fd = log->to_syslog ? WRITER_TO_SYSLOG : log->fd,
                              .priority = LOG_DAEMON | priority[line->level],
                              .length = strlen(prefix) + length};
    memcpy(stpcpy(out.text, prefix), line->text + start, length);

    const bool is_queued = log_writer_put(log->writer, &out);
    if (log->limits != NULL) {
        log->limits->lost = is_queued ? 0 : lost + 1;
    }
}

/* Pass a complete line to the ring and to the writer, as far as each of them should get it. */
static void finish_log_line(struct line *line) {
    if (event_belongs_in_ring_buffer(line->log, line->level, line->event)) {
        /* The ring keeps only the pairs, without the space before the first one. */
        const size_t start =
            line->length > line->head_length ? line->head_length + 1 : line->head_length;
        const bool is_frequent = strcmp(line->event, grant_event) == 0;
        event_ring_add(line->log->events, is_frequent, line->time_ms, level_name[line->level],
                       line->event, line->text + start, line->length - start);
    }

    if (line->level <= line->log->level && !line->is_over_limit) {
        write_line(line);
    }
}

void log_event(const struct log *log, enum log_level level, const char *event, ...) {
    if (log == NULL) {
        return;
    }
    if (level > log->level && !event_belongs_in_ring_buffer(log, level, event)) {
        return;
    }

    struct line line = {.log = log, .level = level, .event = event};
    va_list pairs;
    begin_log_line(&line);

    va_start(pairs, event);
    const char *key = va_arg(pairs, const char *);
    while (key != NULL) {
        const char *value = va_arg(pairs, const char *);
        append_key_value(&line, key, value);
        key = va_arg(pairs, const char *);
    }
    va_end(pairs);

    finish_log_line(&line);
}
