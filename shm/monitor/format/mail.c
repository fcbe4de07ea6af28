/* SPDX-License-Identifier: MIT */
/*
 * Write the table of waiting mail (mail/table.h), as text for an operator and as metrics for
 * Prometheus. The text looks like this:
 *
 *     LIMIT    CONNECTIONS   QUEUED   SENT/MIN   REFUSED   OLDEST   EMPTY IN
 *     google      10 of 10    4,210        300        2%   12 min     14 min
 *
 * The table is a JSON object, whose keys mail_table_describe_json() lists. It is not trusted, so a
 * figure that is missing, null or negative is unknown. A *row* is one limit in that JSON, and a
 * *line* is its formatted cells.
 */
#include "shm/monitor/format/mail.h"

#include <inttypes.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/base/sender.h"
#include "shm/monitor/mail/table.h"
#include "shm/monitor/pauses.h"
#include "shm/util/json_fields.h"
#include "shm/util/text.h"

/* ---- as text ---- */

/* The columns after that of the names. */
enum { CONNECTIONS, QUEUED, SENT, REFUSED, OLDEST, EMPTY_IN, COLUMNS };

enum {
    CELL_BYTES = 96,
    GAP = 3,                       /* spaces between columns */
    LINE_COLUMNS = 100,            /* the width of wrapped text, if the output is no terminal */
    UNWRAPPED_COLUMNS = INT16_MAX, /* a width at which no sentence is wrapped */
    SENTENCE_BYTES = 1024,
};

/* An array of widths has that of the names first, and then one for each column. */
enum { NAME_WIDTH, FIRST_CELL_WIDTH, WIDTHS = FIRST_CELL_WIDTH + COLUMNS };

struct line {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    char cell[COLUMNS][CELL_BYTES];
};

static bool has_number(const json_t *row, const char *key) {
    return json_is_integer(json_object_get(row, key)) && field_number(row, key) >= 0;
}

/* Write "4,210". */
static struct short_text format_with_thousands_commas(int64_t number) {
    struct short_text out = {""};
    char digits[24];
    const int length = snprintf(digits, sizeof digits, "%" PRId64, number);

    int used = 0;
    for (int i = 0; i < length; i++) {
        if (i > 0 && (length - i) % 3 == 0) {
            out.text[used++] = ',';
        }
        out.text[used++] = digits[i];
    }
    return out;
}

/* Write a time with one unit, because the estimate is not more exact. */
static struct short_text format_rounded_duration(int64_t ms) {
    static const struct {
        int64_t from_s; /* each unit is used from two of them on */
        int64_t seconds;
        const char *name;
    } units[] = {
        {INT64_C(2) * DAY_S, DAY_S, "days"},
        {INT64_C(2) * HOUR_S, HOUR_S, "h"},
        {INT64_C(2) * MINUTE_S, MINUTE_S, "min"},
        {0, 1, "s"},
    };
    struct short_text out;
    const int64_t seconds = ms / 1000;

    size_t i = 0;
    while (seconds < units[i].from_s) {
        i++;
    }

    const int64_t rounded = (seconds + units[i].seconds / 2) / units[i].seconds;
    (void)snprintf(out.text, sizeof out.text, "%" PRId64 " %s", rounded, units[i].name);
    return out;
}

/* Format the figure `key` of a row. Without one, write "-" if the row has no mail, and otherwise
 * "unknown". */
static void set_cell(char cell[CELL_BYTES], const json_t *row, const char *key,
                     struct short_text (*format)(int64_t number)) {
    const char *absent = field_equals(row, "state", MAIL_EMPTY) ? "-" : "unknown";

    (void)snprintf(cell, CELL_BYTES, "%s",
                   has_number(row, key) ? format(field_number(row, key)).text : absent);
}

static void format_drain_time_cell(char cell[CELL_BYTES], const json_t *row) {
    if (field_equals(row, "state", MAIL_EMPTY)) {
        (void)snprintf(cell, CELL_BYTES, "-");
    } else if (field_equals(row, "state", MAIL_STUCK)) {
        (void)snprintf(cell, CELL_BYTES, "STUCK");
    } else if (counter_is_of_pause(field_text(row, "name"))) {
        (void)snprintf(cell, CELL_BYTES, "PAUSED");
    } else if (field_equals(row, "state", MAIL_CLOSED) && has_number(row, "opens_at")) {
        (void)snprintf(cell, CELL_BYTES, "opens %s",
                       text_day_and_time(field_number(row, "opens_at")).text);
    } else if (field_equals(row, "state", MAIL_CLOSED)) {
        (void)snprintf(cell, CELL_BYTES, "closed");
    } else {
        set_cell(cell, row, "empty_in_ms", format_rounded_duration);
    }
}

/* Append "or more" if the cell has a number. "0 or more" would say nothing. */
static void mark_as_lower_bound(char cell[CELL_BYTES]) {
    const size_t length = strlen(cell);

    if (strcmp(cell, "0") == 0) {
        (void)snprintf(cell, CELL_BYTES, "none seen");
    } else if (cell[0] >= '0' && cell[0] <= '9') {
        (void)snprintf(cell + length, CELL_BYTES - length, " or more");
    }
}

static int64_t percent(const json_t *row, const char *key) {
    return has_number(row, key) ? MIN(100, field_number(row, key)) : 0;
}

static int64_t refused_percent(const json_t *row) {
    return MIN(100, percent(row, "deferred_percent") + percent(row, "rejected_percent"));
}

/* Write the name of a row without "limit:", or "sender NAME", or the option of a pause. */
static void set_line_name(struct line *line, const json_t *row) {
    static const char prefix[] = "limit:";

    const char *name = field_text(row, "name");
    const struct pause_name pause = pause_name_of_counter(name);
    const struct pause_words words = pause_words(&pause);
    if (pause.kind == PAUSE_TO || pause.kind == PAUSE_ALL) {
        name = words.text;
    } else if (strncmp(name, prefix, strlen(prefix)) == 0) {
        name += strlen(prefix);
    }

    const char *sender = mail_row_sender(name);
    (void)snprintf(line->name, sizeof line->name, "%s%s", sender != NULL ? "sender " : "",
                   sender != NULL ? sender : name);
    (void)text_make_printable(line->name);
}

/* @param tried_only  mail that was not tried yet is missing from the row */
static struct line format_table_line(const json_t *row, bool tried_only) {
    struct line line = {.cell = {[CONNECTIONS] = "-", [REFUSED] = "-"}};

    set_line_name(&line, row);
    if (has_number(row, "connections") && has_number(row, "connection_limit")) {
        (void)snprintf(line.cell[CONNECTIONS], CELL_BYTES, "%s of %s",
                       format_with_thousands_commas(field_number(row, "connections")).text,
                       format_with_thousands_commas(field_number(row, "connection_limit")).text);
    }
    set_cell(line.cell[QUEUED], row, "queued", format_with_thousands_commas);
    set_cell(line.cell[SENT], row, "sent_per_minute", format_with_thousands_commas);
    if (has_number(row, "deferred_percent")) {
        (void)snprintf(line.cell[REFUSED], CELL_BYTES, "%" PRId64 "%%", refused_percent(row));
    }
    set_cell(line.cell[OLDEST], row, "oldest_ms", format_rounded_duration);
    format_drain_time_cell(line.cell[EMPTY_IN], row);

    if (tried_only) {
        mark_as_lower_bound(line.cell[QUEUED]);
        mark_as_lower_bound(line.cell[EMPTY_IN]);
    }
    return line;
}

/* Raise each width to what this line needs. */
static void widen_columns(const struct line *line, int width[WIDTHS]) {
    for (size_t i = 0; i <= COLUMNS; i++) {
        const int needed =
            text_width(i == NAME_WIDTH ? line->name : line->cell[i - FIRST_CELL_WIDTH]);
        width[i] = MAX(needed, width[i]);
    }
}

static void print_aligned(FILE *out, const struct line *line, const int width[WIDTHS]) {
    fprintf(out, "%s%*s", line->name, width[NAME_WIDTH] - text_width(line->name), "");
    for (size_t i = 0; i < COLUMNS; i++) {
        fprintf(out, "%*s", GAP + width[FIRST_CELL_WIDTH + i], line->cell[i]);
    }
    fputc('\n', out);
}

static void print_rows(FILE *out, const json_t *rows, bool tried_only) {
    static const struct line titles = {.name = "LIMIT",
                                       .cell = {[CONNECTIONS] = "CONNECTIONS",
                                                [QUEUED] = "QUEUED",
                                                [SENT] = "SENT/MIN",
                                                [REFUSED] = "REFUSED",
                                                [OLDEST] = "OLDEST",
                                                [EMPTY_IN] = "EMPTY IN"}};
    int width[WIDTHS] = {0};
    size_t i;
    json_t *row;

    widen_columns(&titles, width);
    json_array_foreach(rows, i, row) {
        const struct line line = format_table_line(row, tried_only);
        widen_columns(&line, width);
    }

    print_aligned(out, &titles, width);
    json_array_foreach(rows, i, row) {
        const struct line line = format_table_line(row, tried_only);
        print_aligned(out, &line, width);
    }
}

static void print_sentence(FILE *out, char *text) {
    const int columns = text_terminal_width(out);
    text_wrap(out, text_make_printable(text), columns > 0 ? columns : UNWRAPPED_COLUMNS,
              /* first_indent = */ 0, /* later_indent = */ 2);
}

static void print_failures(FILE *out, const json_t *row) {
    char text[SENTENCE_BYTES];
    const struct line line = format_table_line(row, /* tried_only = */ false);

    if (refused_percent(row) > 0 && *field_text(row, "last_reply") != '\0') {
        (void)snprintf(text, sizeof text,
                       "%.300s: %" PRId64 "%% deferred, %" PRId64 "%% rejected, last with: %.300s",
                       line.name, percent(row, "deferred_percent"),
                       percent(row, "rejected_percent"), field_text(row, "last_reply"));
        print_sentence(out, text);
    }

    if (percent(row, "unreachable_percent") > 0) {
        (void)snprintf(text, sizeof text, "%.300s: %" PRId64 "%% of the attempts got no connection",
                       line.name, percent(row, "unreachable_percent"));
        print_sentence(out, text);
    }
}

/* Return a new array of the rows to print, those of single senders first. The sum of all senders
 * repeats mail that other rows have, and is left out. */
static json_t *select_rows(const json_t *table) {
    json_t *rows = json_array();
    size_t senders = 0;
    size_t i;
    json_t *row;

    json_array_foreach(json_object_get(table, "limits"), i, row) {
        if (counter_is_of_sender(field_text(row, "name"))) {
            (void)json_array_insert(rows, senders, row);
            senders++;
        } else if (!field_equals(row, "name", MAIL_ROW_OF_SENDERS)) {
            (void)json_array_append(rows, row);
        }
    }
    return rows;
}

static void print_uncounted_hosts(FILE *out, const json_t *hosts) {
    char text[SENTENCE_BYTES] = "";
    size_t i;
    json_t *host;

    if (json_array_size(hosts) == 0) {
        return;
    }
    FILE *sentence = fmemopen(text, sizeof text - 1, "w");
    if (sentence == NULL) {
        return;
    }

    fputs("Queued mail is not counted on", sentence);
    json_array_foreach(hosts, i, host) {
        const char *name = json_string_length(host) > 0 ? json_string_value(host) : "this host";
        fprintf(sentence, "%s %s", i > 0 ? "," : "", name);
    }
    fputs(": no mail server there reports its queue.", sentence);
    (void)fclose(sentence);

    const int columns = text_terminal_width(out);
    text_wrap(out, text_make_printable(text), columns > 0 ? columns : LINE_COLUMNS,
              /* first_indent = */ 0,
              /* later_indent = */ 0);
}

void mail_table_print(FILE *out, const json_t *table) {
    json_t *rows = select_rows(table);
    const json_t *uncounted = json_object_get(table, "uncounted_on");
    const int64_t untried = field_number(table, "untried");
    const bool tried_only = field_is_true(table, "tried_only");

    /* A warning is about mail that waits, but is in no row. */
    const bool has_all_mail = json_array_size(uncounted) == 0 && untried == 0 && !tried_only &&
                              json_object_get(table, "warnings") == NULL;

    if (json_array_size(rows) > 0) {
        print_rows(out, rows, tried_only);
    } else if (has_all_mail) {
        fputs("No mail waits for a limit.\n", out);
    }

    for (size_t i = 0; i < json_array_size(rows); i++) {
        print_failures(out, json_array_get(rows, i));
    }
    json_decref(rows);

    if (tried_only) {
        fputs("Mail that Exim has not tried yet is not counted. 'exim -bpc' counts all.\n", out);
    }
    if (field_is_true(table, "left_out")) {
        fputs("Further limits have shorter queues.\n", out);
    }
    if (untried > 0) {
        fprintf(out, "Not tried yet, so under no known limit: %s message%s.\n",
                format_with_thousands_commas(untried).text, untried == 1 ? "" : "s");
    }
    print_uncounted_hosts(out, uncounted);
}

/* ---- for programs ---- */

static const struct mail_metric {
    const char *name, *field, *help;
    int divisor; /* converts the field to the metric's unit */
} metrics[] = {
    {"mail_queued", "queued", "Messages that wait under a limit, in the whole cluster", 1},
    {"mail_sent_per_minute", "sent_per_minute",
     "Messages accepted under a limit in the last minute, in the whole cluster", 1},
    {"mail_oldest_seconds", "oldest_ms", "Age of the oldest message that waits under a limit",
     1000},
    {"mail_empty_in_seconds", "empty_in_ms",
     "Estimated time until the messages that wait under a limit are sent; omitted if unknown",
     1000},
    {"mail_deferred_ratio", "deferred_percent",
     "Share of the attempts of the last 15 minutes that receivers deferred", 100},
    {"mail_rejected_ratio", "rejected_percent",
     "Share of the attempts of the last 15 minutes that receivers rejected", 100},
    {"mail_unreachable_ratio", "unreachable_percent",
     "Share of the attempts of the last 15 minutes that got no connection", 100},
};
enum { METRICS = ARRAY_SIZE(metrics) };

#define UNCOUNTED_NAME "mail_uncounted_hosts"
#define UNCOUNTED_HELP "Hosts whose queues the other metrics of mail do not include"
#define REPLY_NAME "mail_last_reply_seconds"
#define REPLY_HELP                                                                                 \
    "Age of the last deferral or rejection under a limit, with the codes of its reply"

/* Label the sample only with the codes of the reply. Its text can name people, and would make a new
 * series each time. */
static void write_last_reply(FILE *out, const json_t *row) {
    char code[4] = "";
    char status[10] = "";

    const int64_t replied_at = field_number(row, "last_reply_at");
    if (replied_at <= 0) {
        return;
    }
    /* Read "421" and "4.7.0" from "421-4.7.0 Try again later". The second part is optional. */
    if (sscanf(field_text(row, "last_reply"), "%3[0-9]%*1[ -]%9[0-9.]", code, status) < 1) {
        return;
    }

    fputs("slotshare_" REPLY_NAME "{limit=", out);
    metrics_write_quoted_label_value(out, field_text(row, "name"));
    fprintf(out, ",reply=\"%s%s%s\"} %" PRId64 "\n", code, status[0] != '\0' ? " " : "", status,
            MAX(0, (int64_t)time(NULL) - replied_at));
}

static void write_sample(FILE *out, const struct mail_metric *metric, const json_t *row,
                         bool anonymous) {
    if (!has_number(row, metric->field)) {
        return;
    }
    if (anonymous && counter_is_of_sender(field_text(row, "name"))) {
        return;
    }

    fprintf(out, "slotshare_%s{limit=", metric->name);
    metrics_write_quoted_label_value(out, field_text(row, "name"));
    fprintf(out, "} %.15g\n", (double)field_number(row, metric->field) / metric->divisor);
}

void mail_table_write_metrics(FILE *out, enum metrics_format format, const json_t *table,
                              bool anonymous) {
    size_t i;
    json_t *row;

    for (const struct mail_metric *metric = metrics; metric < metrics + METRICS; metric++) {
        metrics_write_head(out, format, metric->name, metric->help);
        json_array_foreach(json_object_get(table, "limits"), i, row) {
            write_sample(out, metric, row, anonymous);
        }
    }

    metrics_write_head(out, format, REPLY_NAME, REPLY_HELP);
    json_array_foreach(json_object_get(table, "limits"), i, row) {
        if (!counter_is_of_sender(field_text(row, "name"))) {
            write_last_reply(out, row);
        }
    }

    metrics_write_head(out, format, UNCOUNTED_NAME, UNCOUNTED_HELP);
    fprintf(out, "slotshare_" UNCOUNTED_NAME " %zu\n",
            json_array_size(json_object_get(table, "uncounted_on")));
}

void mail_table_describe_metrics(FILE *out) {
    for (size_t i = 0; i < METRICS; i++) {
        fprintf(out, "  slotshare_%s\n      %s\n", metrics[i].name, metrics[i].help);
    }
    fputs("  slotshare_" REPLY_NAME "\n      " REPLY_HELP "\n", out);
    fputs("  slotshare_" UNCOUNTED_NAME "\n      " UNCOUNTED_HELP "\n", out);
}

void mail_table_describe_json(FILE *out) {
    fputs(
        "  mail: the mail that waits in the whole cluster; an unknown figure is null\n"
        "    uncounted_on     an array of the hosts that report no queue; empty name: this one\n"
        "    untried          messages whose limits are not known yet\n"
        "    tried_only       whether mail that Exim has not tried yet is missing, so that queued\n"
        "                     and empty_in_ms can be too low\n"
        "    left_out         whether further limits have queued mail\n"
        "    warnings         if any mail of a sender cannot leave: an array of sender, host, "
        "text\n"
        "    senders          an array of those that have the most mail or unknown recipients.\n"
        "                     Each has name and hosts; its recipients of the last hour that were\n"
        "                     accepted and rejected; unknown, the rejected ones that count for\n"
        "                     the alarm; and mostly_unknown, whether that is raised\n"
        "    senders_complete whether all hosts have reported all their senders\n"
        "    limits           an array, the longest queue first, and then each sender whose own\n"
        "                     limit is full, with these fields:\n"
        "    name             of the tightest limit: its counter, without the address\n"
        "    state            queued, empty, closed, stuck or unknown\n"
        "    connections      in use\n"
        "    connection_limit the most that are allowed\n"
        "    queued           messages that it holds, without those that a receiver deferred\n"
        "    sent_per_minute  messages accepted in the last minute\n"
        "    deferred_per_minute  attempts that receivers deferred in the last minute\n"
        "    rejected_per_minute  likewise, those that they rejected\n"
        "    deferred_percent of the attempts of the last 15 minutes\n"
        "    rejected_percent likewise\n"
        "    unreachable_percent  likewise, those that got no connection\n"
        "    last_reply       the last deferral or rejection\n"
        "    last_reply_at    its time, in seconds since 1970\n"
        "    accepted_at      the time of the last accepted message\n"
        "    floods           whether more mail waits than its sender may send in one period\n"
        "    hosts            of a sender in a cluster: those on which its mail waits\n"
        "    outlives_queue   whether some mail will bounce before its turn\n"
        "    oldest_ms        age of the oldest queued message\n"
        "    empty_in_ms      estimated time until they are sent, if no more mail comes\n"
        "    opens_at         of closed: in seconds since 1970\n",
        out);
}
