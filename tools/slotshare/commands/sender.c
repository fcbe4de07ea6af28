/* SPDX-License-Identifier: MIT */
/*
 * slotshare sender: show one sender's limits, pauses and queued mail, or list the senders that have
 * used the most. The figures and the sentences are those of shm/monitor/sender_view.h, and this
 * file only lays them out.
 */
#include <inttypes.h>
#include <string.h>
#include <sysexits.h>

#include "base/macros.h"
#include "conf/check/typed_name.h"
#include "shm/monitor/sender_view.h"
#include "shm/monitor/senders/title.h"
#include "shm/monitor/sentence.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"

enum { INDENT = 9 }; /* the width of a line's label */

struct settings {
    struct bridge_client client;
    bool json;
};

static const struct option_row option_rows[] = {
    OPTION_ROWS_SEGMENT,
    {'j', OPTION_FLAG, "json", NULL, AT(json), 0, 0, "print one JSON object"},
    OPTION_ROW_HELP,
};

/* A command is never wrapped, so that it can be pasted. */
static void print_command(const char *label, const char *command) {
    print_line(stdout, "%-*s%s", INDENT, label, command);
}

static void print_sentence(const char *label, const char *text) {
    char printable[sizeof(struct sentence)];
    const int columns = text_terminal_width(stdout);

    (void)snprintf(printable, sizeof printable, "%s", text);
    const char *rest = text_make_printable(printable);
    while (*rest != '\0') {
        const size_t length =
            columns > 2 * INDENT ? text_wrap_position(rest, columns - INDENT) : strlen(rest);
        printf("%-*s%.*s\n", INDENT, rest == printable ? label : "", (int)length, rest);
        rest += length;
        rest += strspn(rest, " ");
    }
}

/* It has commands, so it is not wrapped either. */
static void print_warning(const char *text) {
    if (*text != '\0') {
        print_command("WARNING", text);
    }
}

/* Return a new string such as "local user web1, counted on mta1". A drained host has handed its
 * usage to another, so mail need not count where it was sent. */
static json_t *heading_of(const json_t *sender) {
    const json_t *hosts = json_object_get(sender, "hosts");
    struct sentence heading;

    if (sentence_begin(&heading)) {
        fputs(field_text(sender, "title"), heading.out);
        fputs(json_array_size(hosts) > 0 ? ", counted" : "", heading.out);
        sender_write_hosts(heading.out, hosts);
    }
    return sentence_end(&heading);
}

/* ---- the list ---- */

static void print_table(const json_t *senders) {
    size_t i;
    const json_t *sender;
    int width = (int)strlen("SENDER");
    bool has_hosts = false;

    json_array_foreach(senders, i, sender) {
        const int length = (int)strlen(field_text(sender, "sender"));
        width = MAX(width, length);
        has_hosts |= json_array_size(json_object_get(sender, "hosts")) > 0;
    }

    printf("%-*s %7s %7s %7s  %s\n", width, "SENDER", "USED", "LEFT", "LIMIT",
           has_hosts ? "OF, AND HOSTS" : "OF");
    json_array_foreach(senders, i, sender) {
        const json_t *limit = json_array_get(json_object_get(sender, "limits"), 0);
        struct sentence hosts;
        if (sentence_begin(&hosts)) {
            sender_write_hosts(hosts.out, json_object_get(sender, "hosts"));
        }
        json_decref(sentence_end(&hosts));

        print_line(stdout, "%-*s %7" PRId64 " %7" PRId64 " %7" PRId64 "  %s in %s%s%s", width,
                   field_text(sender, "sender"), field_number(limit, "used"),
                   field_number(limit, "left"), field_number(limit, "limit"),
                   field_text(limit, "unit"),
                   text_duration_seconds(field_number(limit, "seconds")).text,
                   field_is_true(limit, "shared") ? " (shared)" : "", hosts.text);
    }
}

static void print_list(const json_t *answer) {
    const json_t *senders = json_object_get(answer, "senders");

    if (json_array_size(senders) == 0) {
        puts("No mail is known to count under a limit for senders.");
        return;
    }
    print_table(senders);
    if (field_is_true(answer, "more")) {
        puts("These have used the most. For another sender, add its name, or a part of that.");
    }
}

/* ---- one sender ---- */

static void print_limit(const json_t *limit) {
    char text[sizeof(struct sentence)];
    size_t i;
    const json_t *note;

    (void)snprintf(text, sizeof text, "%s: %s", field_text(limit, "section"),
                   field_text(limit, "text"));
    print_sentence("limit", text);
    json_array_foreach(json_object_get(limit, "notes"), i, note) {
        print_sentence("", json_string_value(note));
    }
}

static bool can_hold_mail(const json_t *limit) {
    return json_is_integer(json_object_get(limit, "left")) && !field_is_true(limit, "observed");
}

/* Only the limits that have least left hold mail, or are the next to do so. */
static void print_commands_to_raise(const json_t *limits) {
    int64_t least_left = INT64_MAX;
    size_t i;
    const json_t *limit;

    json_array_foreach(limits, i, limit) {
        if (can_hold_mail(limit) && field_number(limit, "left") < least_left) {
            least_left = field_number(limit, "left");
        }
    }
    json_array_foreach(limits, i, limit) {
        if (can_hold_mail(limit) && field_number(limit, "left") == least_left &&
            *field_text(limit, "command") != '\0') {
            print_command("to raise", field_text(limit, "command"));
        }
    }
}

static void print_sender(const json_t *sender) {
    const json_t *limits = json_object_get(sender, "limits");
    size_t i;
    const json_t *each;

    json_t *heading = heading_of(sender);
    print_sentence("sender", json_is_string(heading) ? json_string_value(heading) : "");
    json_decref(heading);
    print_sentence("", field_text(sender, "remark"));

    json_array_foreach(json_object_get(sender, "pauses"), i, each) {
        print_sentence("PAUSED", field_text(each, "text"));
        print_command("to end", field_text(each, "command"));
    }
    json_array_foreach(limits, i, each) {
        print_limit(each);
    }
    print_sentence("results", field_text(json_object_get(sender, "results"), "text"));
    print_sentence("queue", field_text(json_object_get(sender, "queue"), "text"));
    print_warning(field_text(json_object_get(sender, "queue"), "warning"));
    print_commands_to_raise(limits);
}

static void print_view(const json_t *answer) {
    const json_t *matches = json_object_get(answer, "matches");
    size_t i;
    const json_t *sender;

    json_array_foreach(json_object_get(answer, "senders"), i, sender) {
        if (i > 0) {
            putchar('\n');
        }
        print_sender(sender);
    }

    if (json_array_size(matches) > 0) {
        puts("\nSenders whose name contains that:");
        print_table(matches);
    }
    if (field_is_true(answer, "more")) {
        puts("There are more, which have used no more than these.");
    }
}

static void print_gaps(const json_t *answer) {
    size_t i;
    const json_t *gap;

    json_array_foreach(json_object_get(answer, "gaps"), i, gap) {
        print_sentence("unknown", field_text(gap, "text"));
    }
}

static int run_sender(const struct command *self, int argc, char **argv) {
    struct settings settings = {.json = false};
    const int first = command_parse_or_exit(self, argc, argv, &settings);
    const char *name = first < argc ? argv[first] : NULL;
    struct typed_name typed;
    if (argc - first > 1 || (name != NULL && !typed_name_read_sender(name, &typed))) {
        return command_print_usage_error(self, "takes the NAME of one sender, or *@DOMAIN");
    }

    /* This prints the same advice as other commands if there is no segment. */
    slotshare *handle = NULL;
    bridge_client_init(&settings.client, self);
    const int status = open_segment(&settings.client, /* read_only = */ true, &handle);
    slotshare_close(handle);
    if (status != EX_OK) {
        return status;
    }

    char error[ERROR_TEXT_SIZE];
    const struct sender_source source = {settings.client.name, settings.client.directory};
    json_t *answer = name != NULL ? sender_search_json(&source, name, /* wants_all = */ false,
                                                       error, sizeof error)
                                  : sender_list_json(&source, "", error, sizeof error);
    if (answer == NULL) {
        print_line(stderr, "%s: %s", self->program, error);
        return EX_OSERR;
    }
    if (settings.json) {
        return command_print_json(self->program, answer);
    }

    if (name != NULL) {
        print_view(answer);
    } else {
        print_list(answer);
    }
    print_gaps(answer);
    json_decref(answer);
    return command_flush_stdout(self->program, EX_OK);
}

const struct command command_sender = {
    .program = "slotshare sender",
    .synopsis = "[OPTION]... [NAME]",
    .summary = "show what a sender has used and left, or who has used the most",
    .examples = "slotshare sender\n"
                "slotshare sender bob@shop.example",
    .details =
        "For NAME: each limit for senders, what all hosts have used of it, when more is free, its\n"
        "pauses, the queued mail that these hold, how many of its recipients were accepted and\n"
        "rejected in the last hour, and the command that raises the limit with least left. NAME "
        "is\n"
        "written as for 'slotshare pause --from'. If no mail of it counts, the senders whose name\n"
        "contains it follow. Without NAME: the 20 senders that have used the most, each with the\n"
        "limit of which it has least left.\n"
        "\n"
        "Mail counts for one window of its limit, so the sender of older mail is not known. The\n"
        "usage of other hosts is about a second old. A host reports its 20,000 most used rates,\n"
        "and keeps 65,536 of all hosts. A line that begins with 'unknown' says what can be\n"
        "missing. Mail servers report the 20 longest queues, and not the sender of mail that\n"
        "waits for a receiver. They report the results of their 128 busiest senders.\n"
        "\n"
        "JSON: senders, an array; more: the list is cut; gaps, an array of host, text and cause\n"
        "(no-bridge, silent, starting, table-full). With NAME also matches, an array as senders.\n"
        "A sender has sender, kind (login, address, user, domain), title, hosts and limits. With\n"
        "NAME also seen (some of its mail counts or waits), known (seen, or a limit, an override\n"
        "or a pause names it), remark, pauses (pause, until, user, reason, text, command), queue\n"
        "(held, shared, text, warning) and results (accepted, rejected, unknown, is_complete,\n"
        "text). A limit has counter, section, unit, seconds, limit, used, left, set_aside,\n"
        "is_complete (false: more can be used), more_at, hosts, shared, per_node, observed,\n"
        "file_limit, cause, until, text, notes and command. Times are in seconds since 1970, and\n"
        "what is not known is null or absent.",
    .options = option_rows,
    .operands = "<name>",
    .exits = "  0      printed, also if nothing is known of NAME\n"
             "  64     wrong usage\n"
             "  69     there is no segment\n"
             "  71     an error of the operating system",
    .run = run_sender,
};
