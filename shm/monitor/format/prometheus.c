/* SPDX-License-Identifier: MIT */
/*
 * Write a snapshot and its list of problems as Prometheus metrics, such as
 *
 *     # TYPE slotshare_counter_in_use gauge
 *     # HELP slotshare_counter_in_use Slots held on this host.
 *     slotshare_counter_in_use{counter="NAME",scope="SCOPE"} 3
 *
 * Most metrics are a column of one of shmstat's tables (view.h), with a sample for each row. Names
 * carry meaning: a metric with "_total" has the type counter, one with "_seconds" has that unit,
 * and a column with "_ms" is converted to seconds.
 */
#include "shm/monitor/format/prometheus.h"

#include <ctype.h>
#include <inttypes.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "shm/monitor/format/mail.h"
#include "shm/monitor/format/view.h"
#include "shm/monitor/health/list.h"
#include "shm/util/json_fields.h"
#include "shm/util/text.h"

/* Each metric is a column of a view (view.h). Its name gets the prefix "slotshare_". The names of
 * totals end in "_total", and those of times in "_seconds". */
static const struct metric {
    const char *name;
    enum view_name view;
    const char *field;
} metrics[] = {
    {"segment_age_seconds", VIEW_SEGMENT, "age_ms"},
    {"rules_loaded_total", VIEW_SEGMENT, "rules"},
    {"clustered", VIEW_SEGMENT, "clustered"},
    {"bridge_alive", VIEW_SEGMENT, "bridge_alive"},
    {"session", VIEW_SEGMENT, "session"},
    {"session_left_seconds", VIEW_SEGMENT, "session_left_ms"},
    {"drained", VIEW_SEGMENT, "drained"},
    {"counters_used", VIEW_SEGMENT, "counters_used"},
    {"counters_max", VIEW_SEGMENT, "counters_max"},
    {"owners_used", VIEW_SEGMENT, "owners_used"},
    {"owners_max", VIEW_SEGMENT, "owners_max"},
    {"slots_used", VIEW_SEGMENT, "slots_used"},
    {"slots_max", VIEW_SEGMENT, "slots_max"},
    {"owners_reaped_total", VIEW_SEGMENT, "reaps"},
    {"slots_reaped_total", VIEW_SEGMENT, "slots_reaped"},
    {"counter_in_use", VIEW_COUNTERS, "in_use"},
    {"counter_cluster_in_use", VIEW_COUNTERS, "cluster_in_use"},
    {"counter_limit", VIEW_COUNTERS, "limit"},
    {"counter_share", VIEW_COUNTERS, "share"},
    {"counter_reserve", VIEW_COUNTERS, "reserve"},
    {"counter_peak", VIEW_COUNTERS, "peak"},
    {"counter_waiting", VIEW_COUNTERS, "waiting"},
    {"counter_contended", VIEW_COUNTERS, "contended"},
    {"counter_takes_total", VIEW_COUNTERS, "takes"},
    {"counter_refusals_total", VIEW_COUNTERS, "refusals"},
    {"counter_window_seconds", VIEW_COUNTERS, "seconds"},
    {"counter_observed", VIEW_COUNTERS, "observed"},
    {"counter_lowered", VIEW_COUNTERS, "lowered"},
    {"counter_would_refuse_total", VIEW_COUNTERS, "would_refuse"},
    {"member_connected", VIEW_MEMBERS, "connected"},
    {"member_coordinator", VIEW_MEMBERS, "coordinator"},
    {"member_silent_seconds", VIEW_MEMBERS, "silent_ms"},
    {"blocked_seconds", VIEW_BLOCKED, "age_ms"},
};
enum { METRICS = ARRAY_SIZE(metrics), HELP_BYTES = 128, ASCII_DELETE = 0x7f };

#define PROBLEM_HELP "Age of each entry in the list of what is wrong in the whole cluster"

/* Write the help of a column as a sentence into `out`, and return `out`. What follows a
 * semicolon is about special values, and is left out. */
static const char *format_metric_help(const struct metric *metric, char out[HELP_BYTES]) {
    const char *help = view_column(metric->view, metric->field)->help;

    (void)snprintf(out, HELP_BYTES, "%c%.*s", toupper(*help), (int)strcspn(help + 1, ";"),
                   help + 1);
    return out;
}

void metrics_write_quoted_label_value(FILE *out, const char *text) {
    char clean[TEXT_ESCAPED(1024)];
    text_escape(clean, sizeof clean, text);

    fputc('"', out);
    for (const char *next = clean; *next != '\0'; next++) {
        const unsigned char c = (unsigned char)*next;
        if (c == '"' || c == '\\') {
            fputc('\\', out);
        }
        const bool is_control = c < ' ' || c == ASCII_DELETE;
        fputc(is_control ? '?' : c, out);
    }
    fputc('"', out);
}

void metrics_write_head(FILE *out, enum metrics_format format, const char *name, const char *help) {
    const char *total = strstr(name, "_total");

    /* OpenMetrics names a total without its suffix. The classic format names it as its samples. */
    const bool drops_suffix = total != NULL && format == METRICS_OPEN;
    const int length = (int)(drops_suffix ? (size_t)(total - name) : strlen(name));

    fprintf(out, "# TYPE slotshare_%.*s %s\n", length, name, total != NULL ? "counter" : "gauge");
    if (strstr(name, "_seconds") != NULL) {
        fprintf(out, "# UNIT slotshare_%s seconds\n", name);
    }
    fprintf(out, "# HELP slotshare_%.*s %s.\n", length, name, help);
}

static void write_metric_sample(FILE *out, const struct metric *metric,
                                const struct view_column *column, const void *row) {
    /* The label that distinguishes the rows of a view. Its value is the view's first column. */
    static const char *const labels[] = {[VIEW_COUNTERS] = "counter",
                                         [VIEW_MEMBERS] = "member",
                                         [VIEW_BLOCKED] = "receiver",
                                         [VIEW_SEGMENT] = NULL};
    const int64_t number = view_cell_number(column, row);
    const int64_t magnitude = number < 0 ? -number : number;
    const bool is_time = strstr(column->field, "_ms") != NULL;

    /* A time below 0 is unknown in a column of ages. In other columns, it lies in the past. */
    if (is_time && number < 0 && column->format == VIEW_AGE) {
        return;
    }

    fprintf(out, "slotshare_%s", metric->name);
    if (labels[metric->view] != NULL) {
        fprintf(out, "{%s=", labels[metric->view]);
        metrics_write_quoted_label_value(
            out, view_cell_text(view_table_definition(metric->view)->column, row));
        if (metric->view == VIEW_COUNTERS) {
            fprintf(out, ",scope=\"%s\"", ((const struct counter_row *)row)->scope);
        }
        fputc('}', out);
    }

    if (is_time) {
        fprintf(out, " %s%" PRId64 ".%03" PRId64 "\n", number < 0 ? "-" : "", magnitude / 1000,
                magnitude % 1000);
    } else if (number < 0) { /* no limit */
        fputs(" +Inf\n", out);
    } else {
        fprintf(out, " %" PRId64 "\n", number);
    }
}

static void write_segment_info_metric(FILE *out, enum metrics_format format,
                                      const struct slotshare_segment_stat *segment) {
    /* The classic format has no type "info". */
    fputs(format == METRICS_OPEN ? "# TYPE slotshare_segment info\n# HELP slotshare_segment "
                                 : "# TYPE slotshare_segment_info gauge\n"
                                   "# HELP slotshare_segment_info ",
          out);

    fputs("The segment, and this host.\nslotshare_segment_info{name=", out);
    metrics_write_quoted_label_value(out, segment->name);
    fputs(",node=", out);
    metrics_write_quoted_label_value(out, segment->node);
    fprintf(out, ",layout=\"%" PRIu32 "\",version=", segment->layout);
    metrics_write_quoted_label_value(out, slotshare_version());
    fputs("} 1\n", out);
}

/* Replace the alarms of single senders by one of each kind that names nobody. */
static void hide_senders(struct problem_list *problems) {
    size_t i = 0;

    while (i < problems->count) {
        const struct problem row = problems->row[i];
        if (!counter_is_of_sender(row.about)) {
            i++;
            continue;
        }

        problem_remove(problems, &problems->row[i]);
        if (row.level > PROBLEM_NOTE) {
            const struct problem_facts facts = {
                .kind = row.kind, .level = row.level, .node = "", .since = row.since};
            problem_add(problems, &facts, "a sender %s",
                        strcmp(row.kind, PROBLEM_REJECTED) == 0
                            ? "sends mostly to addresses that do not exist"
                            : "has too much mail waiting");
        }
    }
}

/* Return the command of a problem as the value of a label. An alert begins again when a label
 * changes, so replace an address, which can change from one reading to the next, by a
 * placeholder. */
static const char *command_for_label(const struct problem *row) {
    if (strcmp(row->kind, "without-slot") == 0 && row->command[0] != '\0') {
        return "ignore_connections_to = ADDRESS";
    }
    return row->command;
}

static void write_problems(FILE *out, const struct problem_list *problems) {
    for (const struct problem *row = problems->row; row < problems->row + problems->count; row++) {
        const char *command = command_for_label(row);
        enum { LABEL_NAME, LABEL_VALUE, LABEL_PARTS };
        const char *const label[][LABEL_PARTS] = {
            {"kind", row->kind},   {"level", problem_level_name(row->level)},
            {"member", row->node}, {"about", row->about},
            {"what", row->what},   {"advice", row->advice},
            {"command", command}};
        const int64_t age = row->since != 0 ? time(NULL) - row->since : 0;

        for (size_t i = 0; i < ARRAY_SIZE(label); i++) {
            fprintf(out, "%s%s=", i == 0 ? "slotshare_trouble_seconds{" : ",",
                    label[i][LABEL_NAME]);
            metrics_write_quoted_label_value(out, label[i][LABEL_VALUE]);
        }
        fprintf(out, "} %" PRId64 "\n", MAX(age, 0));
    }
}

static void write_all_problem_metrics(FILE *out, enum metrics_format format,
                                      const struct snapshot *snapshot) {
    struct problem_list problems;
    bool hides_pause = false;
    size_t i;
    const json_t *pause;

    problems_detect_without_pauses(snapshot, PROBLEM_WAIT_MS, &problems);
    if (snapshot->anonymous) {
        hide_senders(&problems);
    }
    metrics_write_head(out, format, "trouble_seconds", PROBLEM_HELP);
    write_problems(out, &problems);

    json_array_foreach(snapshot->pauses, i, pause) {
        if (snapshot->anonymous && counter_is_of_sender(field_text(pause, "counter"))) {
            hides_pause = true;
            continue;
        }
        problem_list_clear(&problems);
        problem_add_pause_note(&problems, pause);
        write_problems(out, &problems);
    }

    if (hides_pause) {
        problem_list_clear(&problems);
        problem_add(&problems, &(struct problem_facts){.kind = PROBLEM_PAUSE, .node = ""},
                    "PAUSED: the mail of a sender");
        write_problems(out, &problems);
    }
}

void metrics_write(FILE *out, enum metrics_format format, const struct snapshot *snapshot) {
    char help[HELP_BYTES];

    write_segment_info_metric(out, format, &snapshot->segment.stat);
    for (const struct metric *metric = metrics; metric < metrics + METRICS; metric++) {
        const struct view_column *column = view_column(metric->view, metric->field);
        size_t count;
        const char *rows = view_rows(snapshot, metric->view, &count);

        metrics_write_head(out, format, metric->name, format_metric_help(metric, help));
        for (size_t i = 0; i < count; i++) {
            write_metric_sample(out, metric, column,
                                rows + i * view_table_definition(metric->view)->row_size);
        }
    }

    mail_table_write_metrics(out, format, snapshot->mail, snapshot->anonymous);
    write_all_problem_metrics(out, format, snapshot);
    metrics_write_head(out, format, "counters_left_out", "Counters that are not shown here");
    fprintf(out, "slotshare_counters_left_out %zu\n", snapshot->left_out);
}

const char *metrics_content_type(enum metrics_format format) {
    return format == METRICS_OPEN ? "application/openmetrics-text; version=1.0.0; charset=utf-8"
                                  : "text/plain; version=0.0.4; charset=utf-8";
}

enum metrics_format metrics_format_from_accept_header(const char *accept) {
    if (accept == NULL) {
        return METRICS_TEXT;
    }

    const char *open_metrics = strcasestr(accept, "application/openmetrics-text");
    const char *plain_text = strcasestr(accept, "text/plain");
    if (open_metrics != NULL && (plain_text == NULL || open_metrics < plain_text)) {
        return METRICS_OPEN;
    }
    return METRICS_TEXT;
}

void metrics_print_descriptions(FILE *out) {
    char help[HELP_BYTES];

    for (size_t i = 0; i < METRICS; i++) {
        fprintf(out, "  slotshare_%s\n      %s\n", metrics[i].name,
                format_metric_help(&metrics[i], help));
    }
    mail_table_describe_metrics(out);
    fputs("  slotshare_trouble_seconds\n      " PROBLEM_HELP "\n", out);
}
