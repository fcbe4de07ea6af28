/* SPDX-License-Identifier: MIT */
/*
 * slotshare history: show how much each limit was used in the last hours, and how long it was
 * full, as this host's bridge has recorded it. The help text at the end of this file describes
 * the JSON.
 *
 * A terminal gets one table for each unit (connections, messages, recipients), with the unit as
 * the heading of the first number. Scripts get a single table with fixed headings. Functions
 * that take a `struct unit` get NULL for that table.
 */
#include <inttypes.h>
#include <string.h>
#include <sysexits.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/name.h"
#include "tools/slotshare/bridge_client.h"
#include "tools/slotshare/commands.h"

enum { DEFAULT_HOURS = 24, HOURS_MAX = 168 /* the bridge keeps a week */ };
enum { NAME_WIDTH = 34, SENT_WIDTH = 8 }; /* of the columns in the table for scripts */

struct settings {
    struct bridge_client client;
    int64_t hours;
    bool json;
};

static const struct option_row option_rows[] = {
    OPTION_ROWS_SEGMENT,
    {0, OPTION_NUMBER, "hours", "N", AT(hours), 1, HOURS_MAX,
     "the last N hours, with the current one (default: 24)"},
    {'j', OPTION_FLAG, "json", NULL, AT(json), 0, 0, "print one JSON object"},
    OPTION_ROW_HELP,
};

enum { UNIT_CONNECTIONS, UNIT_MESSAGES, UNIT_RECIPIENTS, UNITS };
static const struct unit {
    const char *name, *heading;
} units[UNITS] = {
    [UNIT_CONNECTIONS] = {"connections", "CONNECTIONS"},
    [UNIT_MESSAGES] = {"messages", "MESSAGES"},
    [UNIT_RECIPIENTS] = {"recipients", "RECIPIENTS"},
};

static bool has_unit(const struct name_parts *counter, const struct unit *unit) {
    return strcmp(name_option[counter->option].unit, unit->name) == 0;
}

/* Return the unit in whose table a counter belongs, or NULL if the output is for scripts. */
static const struct unit *table_of(const json_t *counter) {
    struct name_parts parts;
    const bool is_valid = name_split_counter(field_text(counter, "name"), &parts);

    /* Search backwards, so that an invalid name ends up with the connections. */
    const struct unit *unit = &units[UNITS - 1];
    while (unit > units && !(is_valid && has_unit(&parts, unit))) {
        unit--;
    }
    return text_terminal_width(stdout) > 0 ? unit : NULL;
}

/* Return the width of the column of what was sent. On a terminal, it fits the longest heading. */
static int sent_width(void) {
    return text_terminal_width(stdout) > 0 ? (int)strlen(units[UNIT_CONNECTIONS].heading)
                                           : SENT_WIDTH;
}

/* A terminal gets other headings than a script, because people take SENT for messages, and REFUSED
 * for the refusals of a receiver. */
static void print_history_headings(const struct unit *unit) {
    const int width = sent_width();
    const char *sent = unit != NULL ? unit->heading : "SENT";
    const char *refused = unit != NULL ? "DELAYS" : "REFUSED";

    printf("%*s  %8s  %7s  %7s\n", width, sent, refused, "LONGEST", "FULL");
}

static void print_legend(void) {
    if (text_terminal_width(stdout) > 0) {
        print_wrapped(0, "A connection can carry many messages. DELAYS: how often slotshare made "
                         "this host wait. LONGEST: the wait of a process; mail can wait longer in "
                         "the queue.");
    }
}

/* Print the numbers of a counter, or of one of its hours. */
static void print_history_row(const json_t *item) {
    const int64_t wait_ms = field_number(item, "longest_wait_ms");
    const int64_t full_s = field_number(item, "full_s");

    printf("%*" PRId64 "  %8" PRId64 "  %7s  %7s\n", sent_width(), field_number(item, "sent"),
           field_number(item, "refused"), wait_ms > 0 ? text_duration_ms(wait_ms).text : "-",
           full_s > 0 ? text_duration_ms(full_s * 1000).text : "-");
}

/* Say which limits matter: those that were full, and those that never were. */
static void print_summary(const json_t *answer) {
    const json_t *counters = json_object_get(answer, "counters");
    const int64_t period_s = time(NULL) - field_number(answer, "since");
    size_t never_reached = 0;
    size_t mostly_full = 0;

    size_t i;
    json_t *counter;
    json_array_foreach(counters, i, counter) {
        const int64_t full_s = field_number(counter, "full_s");
        if (full_s == 0 && field_number(counter, "refused") == 0) {
            never_reached++;
        }
        if (2 * full_s > period_s) {
            mostly_full++;
        }
    }

    print_wrapped(
        0,
        "since %s; limits in use: %zu, full for more than half of the time: %zu, never reached: "
        "%zu",
        text_local_time(field_number(answer, "since"), "%Y-%m-%d %H:%M %Z").text,
        json_array_size(counters), mostly_full, never_reached);
}

/* Print the counters of one unit, or with NULL, the single table for scripts. */
static void print_table(const json_t *counters, const struct unit *unit) {
    const int name_width = NAME_WIDTH + SENT_WIDTH - sent_width();
    char name[4 * NAME_WIDTH]; /* a character of UTF-8 has up to four bytes */
    size_t i;
    json_t *counter;

    bool needs_headings = unit == NULL;
    json_array_foreach(counters, i, counter) {
        if (table_of(counter) == unit) {
            needs_headings = true;
        }
    }
    if (needs_headings) {
        printf("%-*s  %6s  ", name_width, "COUNTER", "LIMIT");
        print_history_headings(unit);
    }

    json_array_foreach(counters, i, counter) {
        const int width =
            text_truncate_to_width(name, sizeof name, field_text(counter, "name"), name_width, "~");
        if (table_of(counter) == unit) {
            printf("%s%*s  %6" PRId64 "  ", name, name_width - width, "",
                   field_number(counter, "limit"));
            print_history_row(counter);
        }
    }
}

static void print_counters(const json_t *answer) {
    const json_t *counters = json_object_get(answer, "counters");
    print_summary(answer);
    if (text_terminal_width(stdout) == 0) {
        print_table(counters, NULL);
        return;
    }

    for (size_t i = 0; i < UNITS; i++) {
        print_table(counters, &units[i]);
    }
    print_legend();
}

static void print_hourly_history(const json_t *counter) {
    size_t i;
    json_t *hour;

    printf("%-16s  ", "HOUR FROM");
    print_history_headings(table_of(counter));

    json_array_foreach(json_object_get(counter, "hours"), i, hour) {
        printf("%s  ", text_local_time(field_number(hour, "at"), "%Y-%m-%d %H:%M").text);
        print_history_row(hour);
    }
    print_legend();
}

/* Ask for the history of a counter, or of all if `counter` is "". Operators may leave out the
 * scope and the option of its name, so try each prefix with each suffix until the bridge knows
 * the name: first all scopes for open connections, and then for each rate limit. *answer is the
 * last answer, and must be NULL at first. */
static int ask_bridge_for_history(const struct command *self, const struct bridge_client *client,
                                  int64_t hours, const char *counter, json_t **answer) {
    static const char *const scopes[] = {"", "host:", "domain:", "limit:"};
    enum { SCOPES = ARRAY_SIZE(scopes) };

    for (size_t attempt = 0; attempt < (size_t)SCOPES * CONF_OPTIONS; attempt++) {
        const char *prefix = scopes[attempt % SCOPES];
        const char *suffix = name_option[attempt / SCOPES].suffix;
        json_t *request = json_pack("{s:s, s:I, s:s++}", "command", "history", "hours",
                                    (json_int_t)hours, "counter", prefix, counter, suffix);
        if (request == NULL) {
            return command_print_usage_error(self, "COUNTER is not plain text (UTF-8)");
        }

        json_decref(*answer);
        *answer = NULL;
        const int status = ask_bridge(client, request, answer);
        const bool is_found =
            *counter == '\0' || json_array_size(json_object_get(*answer, "counters")) > 0;
        if (is_found || status != EX_OK) {
            return status;
        }
    }
    return EX_OK;
}

static int run_history(const struct command *self, int argc, char **argv) {
    struct settings settings = {.hours = DEFAULT_HOURS};
    json_t *answer = NULL;
    const int first = command_parse_or_exit(self, argc, argv, &settings);
    if (argc - first > 1) {
        return command_print_usage_error(self, "takes one COUNTER");
    }

    const char *counter = first < argc ? argv[first] : "";
    bridge_client_init(&settings.client, self);
    if (print_if_single_host_lacks_bridge(&settings.client)) {
        return EX_UNAVAILABLE;
    }

    int status = ask_bridge_for_history(self, &settings.client, settings.hours, counter, &answer);
    if (status != EX_OK) {
        return status;
    }
    if (settings.json) {
        return command_print_json(self->program, answer);
    }

    const json_t *found = json_array_get(json_object_get(answer, "counters"), 0);
    if (*counter == '\0') {
        print_counters(answer);
    } else if (found != NULL) {
        print_hourly_history(found);
    } else {
        fprintf(stderr, "%s: no limit of this name was used; 'slotshare history' lists all\n",
                self->program);
        status = EX_NOHOST;
    }

    json_decref(answer);
    return command_flush_stdout(self->program, status);
}

const struct command command_history = {
    .program = "slotshare history",
    .synopsis = "[OPTION]... [COUNTER]",
    .summary = "show what the limits did in the last hours",
    .examples = "slotshare history\n"
                "slotshare history --hours 168 google",
    .details =
        "For each limit: the connections or messages of this host, and how often it had to wait;\n"
        "the longest wait on any host, and how long the limit was full or held mail back.\n"
        "With COUNTER, the same for each hour. The most delayed come first, so that you see\n"
        "which limits delay mail, and which are never reached. COUNTER can also be the name\n"
        "of a host, a domain or a [limit].\n"
        "\n"
        "The bridge keeps a week of this host, for 1000 limits. It stores that every five\n"
        "minutes, and when it ends. The time without a bridge does not count as full. Rate\n"
        "limits count what was sent.\n"
        "\n"
        "JSON: since (seconds since 1970), and counters, an array of name, limit, sent, refused,\n"
        "longest_wait_ms and full_s. With COUNTER also hours, an array of the same and at, the\n"
        "time when the hour began.",
    .options = option_rows,
    .operands = "<name>",
    .exits = "  0      printed\n"
             "  64     wrong usage\n"
             "  68     no limit of this name was used\n"
             "  69     no bridge answers\n"
             "  71     an error of the operating system\n"
             "  78     the bridge has refused",
    .run = run_history,
};
