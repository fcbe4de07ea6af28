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
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/limit_title.h"
#include "conf/check/name_fit.h"
#include "conf/providers/providers.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/host/config_file.h"
#include "tools/slotshare/names/mx_lookup.h"

enum { DEFAULT_HOURS = 24, HOURS_MAX = 168 /* the bridge keeps a week */ };
enum { FOUND_MAX = 8 };      /* counters whose hours one answer has */
enum { SENT_WIDTH = 8 };     /* of that column in the table for scripts */
enum { NUMBERS_WIDTH = 49 }; /* of all that follows a title on a terminal */

struct settings {
    struct bridge_client client;
    const char *server; /* the name server; NULL: those of the system */
    int64_t hours;
    bool json;
};

static const struct option_row option_rows[] = {
    OPTION_ROWS_SEGMENT,
    {0, OPTION_NUMBER, "hours", "N", AT(hours), 1, HOURS_MAX,
     "the last N hours, with the current one (default: 24)"},
    {0, OPTION_TEXT, "server", "ADDRESS[:PORT]", AT(server), 0, 0,
     "look MX hosts up at this name server (default: those of /etc/resolv.conf)"},
    {'j', OPTION_FLAG, "json", NULL, AT(json), 0, 0, "print one JSON object"},
    OPTION_ROW_HELP,
};

enum { UNIT_CONNECTIONS, UNIT_MESSAGES, UNIT_RECIPIENTS, UNITS };
static const struct unit {
    const char *name, *heading;
} units[UNITS] = {
    [UNIT_CONNECTIONS] = {"connections", "CONNECTIONS"},
    [UNIT_MESSAGES] = {"messages", "MESSAGES"},
    [UNIT_RECIPIENTS] = {"recipients", "MESSAGES"}, /* the bridge counts each message once */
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

static struct limit_title title_of(const json_t *counter) {
    return limit_title(field_text(counter, "name"));
}

/* Return the width of the longest title, or as much of it as a terminal has room for. */
static int title_width(const json_t *counters) {
    const int columns = text_terminal_width(stdout);
    int width = (int)strlen("LIMIT");
    size_t i;
    json_t *counter;

    json_array_foreach(counters, i, counter) {
        const int length = (int)strlen(title_of(counter).text);
        if (columns == 0 || length <= columns - NUMBERS_WIDTH) {
            width = MAX(width, length);
        }
    }
    return width;
}

/* A title is never cut. If it is too long for its column, the numbers go on the next line. */
static void print_title(const json_t *counter, int width) {
    struct limit_title title = title_of(counter);
    const char *text = text_make_printable(title.text);

    if ((int)strlen(text) > width) {
        print_wrapped(0, "%s", text);
        text = "";
    }
    printf("%-*s", width, text);
}

/* Print the counters of one unit, or with NULL, the single table for scripts. */
static void print_table(const json_t *counters, const struct unit *unit) {
    const int width = title_width(counters);
    size_t i;
    json_t *counter;

    bool needs_headings = unit == NULL;
    json_array_foreach(counters, i, counter) {
        if (table_of(counter) == unit) {
            needs_headings = true;
        }
    }
    if (needs_headings) {
        printf("%-*s  %6s  ", width, "LIMIT", "ALLOWS");
        print_history_headings(unit);
    }

    json_array_foreach(counters, i, counter) {
        if (table_of(counter) == unit) {
            print_title(counter, width);
            printf("  %6" PRId64 "  ", field_number(counter, "limit"));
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
}

/* A single counter gets no heading, but a note if its name does not show why it fits. */
static void print_hours_of_each(const json_t *answer, const char *name) {
    const json_t *counters = json_object_get(answer, "counters");
    size_t i;
    const json_t *counter;

    json_array_foreach(counters, i, counter) {
        if (i > 0) {
            putchar('\n');
        }
        if (json_array_size(counters) > 1) {
            print_line(stdout, "%s", title_of(counter).text);
        } else if (strcasestr(field_text(counter, "name"), name) == NULL) {
            print_line(stderr, "note: this is %s", title_of(counter).text);
        }
        print_hourly_history(counter);
    }
    if (field_is_true(answer, "more")) {
        puts("More limits fit that name. 'slotshare history' lists all.");
    }
    print_legend();
}

/* @param counter  "": all, without their hours */
static int ask_for_history(const struct settings *settings, const char *counter, json_t **answer) {
    return ask_bridge(&settings->client,
                      json_pack("{s:s, s:I, s:o}", "command", "history", "hours",
                                (json_int_t)settings->hours, "counter",
                                text_to_json_string(counter)),
                      answer);
}

static enum name_fit best_fit(const struct typed_name *typed, const struct mx_list *mx,
                              const char *counter) {
    enum name_fit best = typed_name_fit(typed, /* mx_host = */ NULL, counter);

    for (size_t i = 0; best == FIT_NONE && i < mx->count; i++) {
        best = typed_name_fit(typed, mx->host[i].name, counter);
    }
    return best;
}

/* Append their names, those of open connections first. */
static void append_counters_with_fit(const struct typed_name *typed, const struct mx_list *mx,
                                     const json_t *counters, enum name_fit fit, json_t *found) {
    size_t after_connections = json_array_size(found);
    size_t i;
    json_t *counter;

    json_array_foreach(counters, i, counter) {
        const char *name = field_text(counter, "name");
        struct name_parts parts;
        if (best_fit(typed, mx, name) != fit) {
            continue;
        }

        const bool is_open = name_split_counter(name, &parts) && parts.option == CONF_OPEN;
        const size_t place = is_open ? after_connections++ : json_array_size(found);
        (void)json_array_insert(found, place, json_object_get(counter, "name"));
    }
}

/* Return the names of the counters that fit a name, the most exact first. */
static json_t *find_counters(const struct settings *settings, const char *name,
                             const json_t *counters) {
    struct conf *conf = config_read_in_force(&settings->client);
    struct conf *providers = providers_load_list();
    struct mx_list mx = {.count = 0};
    struct typed_name typed;
    json_t *found = json_array();

    typed_name_read(name, conf, providers, &typed);
    if (!typed.is_counter && *typed.section == '\0' && strchr(typed.receiver, '.') != NULL &&
        name_is_valid_host(typed.receiver) && conf != NULL && config_has_limits_by_host(conf)) {
        (void)mx_look_up(settings->client.program, typed.receiver, settings->server, &mx);
    }

    for (enum name_fit fit = FIT_WHOLE; fit > FIT_NONE; fit--) {
        append_counters_with_fit(&typed, &mx, counters, fit, found);
        if (fit == FIT_WHOLE && json_array_size(found) > 0) {
            break;
        }
    }
    if (json_array_size(found) == 0) {
        fputs(mx.error, stderr);
    }

    free(mx.host);
    conf_free(providers);
    conf_free(conf);
    return found;
}

/* Replace the counters of the answer by those that fit a name, with their hours. */
static int narrow_to_name(const struct settings *settings, const char *name, json_t *answer) {
    json_t *counters = json_object_get(answer, "counters");
    json_t *found = find_counters(settings, name, counters);
    int status = EX_OK;

    (void)json_array_clear(counters);
    for (size_t i = 0; status == EX_OK && i < json_array_size(found) && i < FOUND_MAX; i++) {
        json_t *hours = NULL;
        status = ask_for_history(settings, json_string_value(json_array_get(found, i)), &hours);
        (void)json_array_extend(counters, json_object_get(hours, "counters"));
        json_decref(hours);
    }
    if (json_array_size(found) > FOUND_MAX) {
        (void)json_object_set_new(answer, "more", json_true());
    }
    json_decref(found);
    return status;
}

static int run_history(const struct command *self, int argc, char **argv) {
    struct settings settings = {.hours = DEFAULT_HOURS};
    json_t *answer = NULL;
    const int first = command_parse_or_exit(self, argc, argv, &settings);
    if (argc - first > 1) {
        return command_print_usage_error(self, "takes one NAME");
    }

    const char *counter = first < argc ? argv[first] : "";
    bridge_client_init(&settings.client, self);
    if (print_if_single_host_lacks_bridge(&settings.client)) {
        return EX_UNAVAILABLE;
    }

    int status = ask_for_history(&settings, "", &answer);
    if (status == EX_OK && *counter != '\0') {
        status = narrow_to_name(&settings, counter, answer);
    }
    if (status != EX_OK) {
        json_decref(answer);
        return status;
    }
    if (settings.json) {
        return command_print_json(self->program, answer);
    }

    const json_t *found = json_array_get(json_object_get(answer, "counters"), 0);
    if (*counter == '\0') {
        print_counters(answer);
    } else if (found != NULL) {
        print_hours_of_each(answer, counter);
    } else {
        fprintf(stderr,
                "%s: no limit of this name was used; 'slotshare history' lists all, and 'slotshare "
                "sender' shows a sender\n",
                self->program);
        status = EX_NOHOST;
    }

    json_decref(answer);
    return command_flush_stdout(self->program, status);
}

const struct command command_history = {
    .program = "slotshare history",
    .synopsis = "[OPTION]... [NAME]",
    .summary = "show what the limits did in the last hours",
    .examples = "slotshare history\n"
                "slotshare history --hours 168 google",
    .details =
        "For each limit: the connections or messages of this host, and how often it had to wait;\n"
        "the longest wait on any host, and how long the limit was full or held mail back.\n"
        "With NAME, the same for each hour. The most delayed come first, so that you see which\n"
        "limits delay mail, and which are never reached. NAME is a [limit], a provider, a domain,\n"
        "an MX host, or a name from --json. It shows up to 8 rows of the list.\n"
        "\n"
        "A limit that counts each sender has one total, in JSON as limit:NAME,sender:*. It is "
        "full\n"
        "while any sender is at that limit. The pauses of senders have one total, too.\n"
        "\n"
        "The bridge keeps a week of this host, for 1000 limits. It stores that every five\n"
        "minutes, and when it ends. The time without a bridge does not count as full. Rate\n"
        "limits count what was sent; those for recipients count each message once.\n"
        "\n"
        "JSON: since (seconds since 1970), and counters, an array of name, limit, sent, refused,\n"
        "longest_wait_ms and full_s. With NAME also hours, an array of the same and at, the\n"
        "time when the hour began; and more, if further counters fit.",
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
