/* SPDX-License-Identifier: MIT */
/*
 * slotshare changes: show who changed what, as the bridges have recorded it in their audit log.
 * The help text at the end of this file describes the JSON object of a change.
 */
#include <inttypes.h>
#include <string.h>
#include <sysexits.h>
#include <time.h>

#include "base/time_units.h"
#include "shm/monitor/bridge_reply.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"

enum { HOURS_MAX = 100000 };

struct settings {
    struct bridge_client client;
    int64_t hours;
    bool json;
};

static const struct option_row option_rows[] = {
    OPTION_ROWS_SEGMENT,
    {0, OPTION_NUMBER, "hours", "N", AT(hours), 1, HOURS_MAX,
     "the last N hours (default: today and yesterday)"},
    {'j', OPTION_FLAG, "json", NULL, AT(json), 0, 0, "print one JSON object"},
    OPTION_ROW_HELP,
};

enum { YESTERDAY = -1, TODAY = 0, TOMORROW = 1 };

/* Return when a day begins in the local time zone, in seconds since 1970. */
static int64_t start_of_day(int days_from_today) {
    const time_t now = time(NULL);
    struct tm day = {0};
    (void)localtime_r(&now, &day);

    day = (struct tm){.tm_year = day.tm_year,
                      .tm_mon = day.tm_mon,
                      .tm_mday = day.tm_mday + days_from_today,
                      .tm_isdst = -1};
    return mktime(&day);
}

static struct short_text format_change_time(int64_t when) {
    const bool is_today = when >= start_of_day(TODAY) && when < start_of_day(TOMORROW);
    return is_today ? text_local_time(when, "today %H:%M") : text_day_and_time(when);
}

/* Return the words between the user of a change and its nodes. */
static const char *words_before_nodes(const char *kind, bool is_file, const char *user) {
    if (strcmp(kind, "reply") == 0) {
        return "a reply to";
    }
    if (is_file) {
        return *user != '\0' ? " loaded the file of" : "the file of";
    }
    return *user != '\0' ? ", on" : "on";
}

/* Print who made a change, and where. */
static void print_author(const json_t *change) {
    const char *kind = field_text(change, "kind");
    const char *user = field_text(change, "user");
    const char *how = field_text(change, "how");
    const bool is_file = strcmp(kind, "file") == 0;

    print_text(user);
    fputs(words_before_nodes(kind, is_file, user), stdout);

    size_t i;
    json_t *node;
    json_array_foreach(json_object_get(change, "nodes"), i, node) {
        const char *name = json_is_string(node) ? json_string_value(node) : "";
        fputs(i == 0 ? " " : ", ", stdout);
        print_text(*name != '\0' ? name : "this host");
    }

    /* End the line, with how a file was loaded if no command did that. */
    print_line(stdout, *how != '\0' ? " (%s)" : "%s", how);
}

/* For a change that ends another one, "in force" would read as if that one went on. */
static const char *state_in_words(const json_t *change) {
    const bool is_an_end = field_equals(change, "kind", "clear") ||
                           field_equals(change, "kind", "pause-end") ||
                           field_equals(change, "kind", "resume");

    if (is_an_end && field_equals(change, "state", CHANGE_IN_FORCE)) {
        return "done";
    }
    return field_text(change, "state");
}

static void print_change(const json_t *change) {
    const int64_t until = field_number(change, "until");
    const char *note = field_text(change, "note");
    const bool is_reply = json_object_get(change, "reply") != NULL;
    const char *why = field_text(change, is_reply ? "reply" : "reason");

    printf("%-16s  ", format_change_time(field_number(change, "at")).text);
    print_author(change);

    const bool ends = until != 0;
    print_line(stdout, "  %s%s%s", field_text(change, "what"), ends ? " until " : "",
               ends ? format_change_time(until).text : "");
    if (*why != '\0') {
        print_line(stdout, "  why: %s", why);
    }
    print_line(stdout, "  %s%s%s", state_in_words(change), *note != '\0' ? ": " : "", note);
}

static int run_changes(const struct command *self, int argc, char **argv) {
    struct settings settings = {.hours = 0};
    json_t *answer = NULL;
    const int first = command_parse_or_exit(self, argc, argv, &settings);
    if (argc - first > 1) {
        return command_print_usage_error(self, "takes one NAME");
    }

    const int64_t since =
        settings.hours > 0 ? time(NULL) - settings.hours * HOUR_S : start_of_day(YESTERDAY);
    bridge_client_init(&settings.client, self);
    if (print_if_single_host_lacks_bridge(&settings.client)) {
        return EX_UNAVAILABLE;
    }

    const char *name = first < argc ? argv[first] : "";
    json_t *request = json_pack("{s:s, s:I, s:o}", "command", "changes", "since", (json_int_t)since,
                                "find", text_to_json_string(name));
    const int status = ask_bridge(&settings.client, request, &answer);
    if (status != EX_OK) {
        return status;
    }

    if (settings.json) {
        return command_print_json(self->program, answer);
    }

    const json_t *changes = json_object_get(answer, "changes");
    if (json_array_size(changes) == 0) {
        printf("no changes since %s\n", format_change_time(since).text);
    } else if (field_number(answer, "left_out") > 0) {
        printf("%" PRId64 " earlier ones are left out; give a NAME to find them\n\n",
               field_number(answer, "left_out"));
    }

    /* The answer has the newest change first, and the output has it last. */
    for (size_t i = json_array_size(changes); i > 0; i--) {
        print_change(json_array_get(changes, i - 1));
        fputs(i > 1 ? "\n" : "", stdout);
    }

    json_decref(answer);
    return command_flush_stdout(self->program, EX_OK);
}

const struct command command_changes = {
    .program = "slotshare changes",
    .synopsis = "[OPTION]... [NAME]",
    .summary = "show who changed what, and whether it is in force",
    .examples = "slotshare changes\n"
                "slotshare changes --hours 168 google",
    .details =
        "Lists what files, overrides, drains and receivers' replies have changed on all hosts,\n"
        "the newest last. Older overrides and drains are listed while they last, and all changes\n"
        "while they wait. With NAME, lists only the limits and hosts whose name contains it.\n"
        "\n"
        "Each bridge stores the last 500 replies and the last 500 other changes, and gets from\n"
        "the members what it has missed. The user of a file is the one who ran 'slotshare\n"
        "reload', or sent SIGHUP. After 'systemctl reload', only the system's journal knows that\n"
        "user. A single host records changes while its bridge runs.\n"
        "\n"
        "JSON: since (seconds since 1970), left_out, and changes, an array with the newest first:\n"
        "  at       when it was made, in seconds since 1970\n"
        "  kind     file, override, clear, reply, drain, resume, add, remove, quota, pause or\n"
        "           pause-end\n"
        "  what     the change as text\n"
        "  nodes    where it was made\n"
        "  state    in force, waiting, without effect, replaced, cleared or ended\n"
        "Where they apply, also:\n"
        "  note     more about the state\n"
        "  user, reason, reply\n"
        "  how      why a file was loaded without a command: start, SIGHUP, follow, reload --all\n"
        "  of       the section or member; counter: the same as the name of a counter\n"
        "  from, to the limit before and after; -1: unlimited\n"
        "  until    when it ends, or when a lowered limit first rises",
    .options = option_rows,
    .operands = "<name>",
    .exits = "  0      printed\n"
             "  64     wrong usage\n"
             "  69     no bridge answers\n"
             "  71     an error of the operating system\n"
             "  78     the bridge has refused",
    .run = run_changes,
};
