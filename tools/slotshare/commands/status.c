/* SPDX-License-Identifier: MIT */
/*
 * slotshare status: show what is wrong, which mail waits, and what the bridge knows about the
 * cluster.
 *
 * The facts come from a snapshot of the segment, and from the bridge's answer to "status", which
 * is the JSON object `status` throughout this file. status_brief.c prints the answer as text, and
 * this file the details that --verbose adds.
 *
 * A configuration has a digest, which is a hash of the settings on which all members must agree.
 * Once it is committed, it also has an epoch, which numbers the commits. Before that, it is
 * pending.
 */
#include <inttypes.h>
#include <limits.h>
#include <stddef.h>
#include <string.h>
#include <sysexits.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/conf.h"
#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/format/tables.h"
#include "shm/monitor/pauses.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/changes/stops.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/host/config_file.h"
#include "tools/slotshare/limits/ineffective.h"
#include "tools/slotshare/pause/relays.h"
#include "tools/slotshare/status/problems.h"
#include "tools/slotshare/status/quota_breakdown.h"
#include "tools/slotshare/status/status_brief.h"

struct settings {
    struct bridge_client client;
    bool json, check, verbose;
};

static const struct option_row option_rows[] = {
    OPTION_ROWS_SEGMENT,
    {'j', OPTION_FLAG, "json", NULL, AT(json), 0, 0,
     "print the answer of the bridge, which is JSON"},
    {'c', OPTION_FLAG, "check", NULL, AT(check), 0, 0,
     "for a monitoring system: the exit status is 0 if all is well,\n"
     "1 after a warning, 2 if something is critical, 3 if unknown"},
    {'v', OPTION_FLAG, "verbose", NULL, AT(verbose), 0, 0,
     "print all overrides, and epochs, digests, the session and each member"},
    OPTION_ROW_HELP,
};

enum {
    DIGEST_DIGITS = 8,   /* digits of a digest that are enough for comparisons */
    EXIT_UNKNOWN = 3,    /* the exit status UNKNOWN of monitoring plugins */
    NAME_WIDTH_MIN = 20, /* of the column of members */
};

static void print_uncommitted_config(const json_t *status) {
    const json_t *pending = json_object_get(status, "pending");
    if (pending == NULL) {
        return;
    }

    printf("next         digest %.*s, ", DIGEST_DIGITS, field_text(pending, "digest"));
    if (field_number(pending, "promised") != 0) {
        printf("promised as epoch %" PRId64 "\n", field_number(pending, "promised"));
    } else {
        puts("proposed");
    }
}

/* Print when the certificates expire. `end` is in seconds since 1970, or 0 without TLS. */
static void print_certificate_expiry(int64_t end) {
    const int64_t days = (end - time(NULL)) / DAY_S;
    if (end != 0) {
        printf("certificate  until %.10s, %" PRId64 " days left\n", text_utc_time(end).text, days);
    }
}

/* Print the number of refused connections since the bridge's start. */
static void print_refused_connections(json_t *refused) {
    const char *prefix = "refused      connections: ";
    const char *end = "";

    const char *cause;
    json_t *count;
    json_object_foreach(refused, cause, count) {
        if (json_integer_value(count) > 0) {
            printf("%s%s %" PRId64, prefix, cause, (int64_t)json_integer_value(count));
            prefix = ", ";
            end = "\n";
        }
    }
    fputs(end, stdout);
}

/* Print that each connection has a slot. Connections without one are in the list of problems
 * instead. */
static void print_bypass_status(const json_t *status) {
    const json_t *without_slot = json_object_get(status, "without_slot");
    if (bypass_connection_count(without_slot) != 0) {
        return;
    }

    printf("connections  each SMTP connection to another host has a slot; %" PRId64 " open",
           field_number(without_slot, "connections"));
    if (field_number(without_slot, "local") > 0) {
        printf(", and %" PRId64 " to this host, whose mail server takes the slots",
               field_number(without_slot, "local"));
    }
    putchar('\n');
}

/* Print this host's file. `adopted` is the file from another member that replaces it, or "". */
static void print_config_file(const json_t *status, const char *adopted) {
    print_wrapped(LABEL_WIDTH, "file         %s%s%s", field_text(status, "file"),
                  *adopted != '\0' ? ", replaced by what another member has sent: " : "", adopted);
    if (json_object_get(status, "reverts") != NULL) {
        print_wrapped(
            LABEL_WIDTH,
            "  outdated   it would undo: %s; copy the file of the member that has sent it, "
            "except [node]",
            field_text(status, "reverts"));
    }
    if (json_object_get(status, "sent_by") != NULL) {
        print_line(stdout, "  sent by    %s; change limits there, with: slotshare reload --all",
                   field_text(status, "sent_by"));
    }
}

static void print_committed_config(const json_t *status) {
    if (field_number(status, "epoch") != 0) {
        printf("in force     epoch %" PRId64 ", digest %.*s\n", field_number(status, "epoch"),
               DIGEST_DIGITS, field_text(status, "digest"));
    } else {
        puts("in force     nothing yet: a new host without a segment");
    }
}

static void print_coordinator_and_session(const json_t *status, const char *coordinator) {
    print_line(stdout, "coordinator  %s%s", *coordinator != '\0' ? coordinator : "none",
               field_is_true(status, "minority") ? ", WITHOUT A MAJORITY (take_over_after)" : "");

    const bool has_session = field_is_true(status, "session");
    printf("session      %s\n", has_session ? "yes" : "none: this host keeps to its reserve");
}

static void print_node_summary(const json_t *status) {
    const json_t *foreign = json_object_get(status, "foreign");
    const char *coordinator = field_text(status, "coordinator");
    const char *adopted = field_text(status, "adopted");

    print_line(stdout, "node         %s of cluster %s", field_text(status, "node"),
               field_text(status, "cluster"));
    print_config_file(status, adopted);
    print_committed_config(status);
    print_uncommitted_config(status);
    if (foreign != NULL) {
        printf("unknown here epoch %" PRId64 ", digest %.*s was committed by others\n",
               field_number(foreign, "epoch"), DIGEST_DIGITS, field_text(foreign, "digest"));
    }
    if (field_is_true(status, "file_later")) {
        puts("later        the file has changed since, and is loaded after the commit");
    }

    print_coordinator_and_session(status, coordinator);
    print_certificate_expiry(field_number(status, "certificates_end"));
    print_refused_connections(json_object_get(status, "refused"));
    print_bypass_status(status);
    putchar('\n');
}

static const char *member_role(const json_t *member) {
    if (field_is_true(member, "vouched_dead")) {
        return "dead, by an operator's word";
    }
    if (field_is_true(member, "member_now")) {
        return "member";
    }
    return field_is_true(member, "member_then") ? "to be a member" : "no member";
}

static void print_member(const json_t *status, const json_t *member, int name_width,
                         const struct problem_list *problems) {
    const json_t *silent_ms = json_object_get(member, "silent_ms");
    char name[SLOTSHARE_BINDING_MAX + 1];
    (void)snprintf(name, sizeof name, "%s", field_text(member, "name"));
    printf("%-*s ", name_width, text_make_printable(name));

    if (field_is_true(member, "self")) {
        printf("%-10s %-8" PRId64 " %-8.*s %-8.*s ", "here", field_number(status, "epoch"),
               DIGEST_DIGITS, field_text(status, "digest"), DIGEST_DIGITS,
               field_text(json_object_get(status, "pending"), "digest"));
    } else {
        printf("%-10s %-8" PRId64 " %-8.*s %-8.*s ",
               silent_ms != NULL ? text_duration_ms(json_integer_value(silent_ms)).text : "never",
               field_number(member, "epoch"), DIGEST_DIGITS, field_text(member, "digest"),
               DIGEST_DIGITS, field_text(member, "proposed"));
    }

    const bool is_down =
        !field_is_true(member, "vouched_dead") &&
        problem_list_find(problems, "down", field_text(member, "name"), NULL) != NULL;
    printf("%s%s\n", member_role(member), is_down ? ", down" : "");
}

static void print_cluster_status(const json_t *status, const struct problem_list *problems) {
    size_t i;
    json_t *member;
    int name_width = NAME_WIDTH_MIN;
    json_array_foreach(json_object_get(status, "members"), i, member) {
        const int length = (int)strnlen(field_text(member, "name"), SLOTSHARE_BINDING_MAX);
        name_width = MAX(length, name_width);
    }

    print_node_summary(status);
    printf("%-*s %-10s %-8s %-8s %-8s %s\n", name_width, "MEMBER", "SILENT", "EPOCH", "DIGEST",
           "PROPOSES", "IS");
    json_array_foreach(json_object_get(status, "members"), i, member) {
        print_member(status, member, name_width, problems);
    }
}

/* Return the exit status for a monitoring system. The levels of problems have the values of
 * those statuses. `is_known` is false if nothing could be found out. */
static int monitoring_exit_status(const struct problem_list *problems, bool is_known) {
    return is_known ? (int)problem_worst_level(problems) : EXIT_UNKNOWN;
}

/* Keep the first few pauses of senders, and all others. Return how many were removed. */
static size_t shorten_pauses(json_t *pauses) {
    enum { SENDERS_SHOWN = 10 };
    size_t senders = 0;
    size_t i = 0;

    while (i < json_array_size(pauses)) {
        const char *counter = field_text(json_array_get(pauses, i), "counter");
        const bool is_of_sender = pause_name_of_counter(counter).kind == PAUSE_FROM;
        senders += is_of_sender;
        if (is_of_sender && senders > SENDERS_SHOWN) {
            (void)json_array_remove(pauses, i);
        } else {
            i++;
        }
    }
    return senders > SENDERS_SHOWN ? senders - SENDERS_SHOWN : 0;
}

/* Print the mail that an operator has stopped, and remove the notes of the pauses.
 * @return false: there is none */
static bool print_stopped_mail(const struct settings *settings, FILE *out,
                               struct problem_list *problems) {
    const struct bridge_client *client = &settings->client;
    struct stops stops;
    while (problem_list_find(problems, PROBLEM_PAUSE, NULL, NULL) != NULL) {
        problem_remove(problems, problem_list_find(problems, PROBLEM_PAUSE, NULL, NULL));
    }

    stops_read(client, &stops);
    const size_t left_out = settings->verbose ? 0 : shorten_pauses(stops.pauses);
    relays_set_gaps_of_pauses(client, stops.pauses);
    const bool has_pauses = stops_print_pauses(client, out, stops.pauses);
    if (left_out > 0) {
        fprintf(out, "  %zu more senders are paused. To see them, add --verbose.\n", left_out);
    }

    struct conf *conf = stops.stops.overrides > 0 ? config_read_in_force(client) : NULL;
    const bool may_be_bypassed =
        conf != NULL && override_may_miss_relay(client, conf, stops.stops.override);
    const bool has_stops = stops_print_summary(out, &stops, may_be_bypassed);
    conf_free(conf);
    stops_free(&stops);
    return has_pauses || has_stops;
}

/* The bridge's note of a pause knows no routes, so give it the verdict of the mail server. */
static void reword_notes_of_pauses(struct problem_list *problems, const json_t *pauses) {
    for (struct problem *note = problems->row; note < problems->row + problems->count; note++) {
        const struct pause_name name = pause_name_of_counter(note->about);
        const json_t *pause = pauses_find(pauses, &name);
        if (strcmp(note->kind, PROBLEM_PAUSE) == 0 && pause != NULL) {
            (void)snprintf(note->what, sizeof note->what, "%s%s", stops_verdict_on_pause(pause),
                           field_text(pause, "pause"));
        }
    }
}

static void print_status_as_text(const struct settings *settings, const json_t *status,
                                 const struct snapshot *snapshot, struct problem_list *problems,
                                 bool is_known) {
    const bool has_stopped_mail = print_stopped_mail(settings, stdout, problems);
    const bool has_free_server = stops_print_servers_that_are_off(stdout, "", snapshot);

    problems_use_titles(problems);
    status_print_brief(status, snapshot, problems,
                       /* may_be_ok = */ is_known && !has_stopped_mail && !has_free_server,
                       /* lists_all = */ settings->verbose);
    if (!settings->verbose) {
        return;
    }

    putchar('\n');
    if (snapshot->handle != NULL && settings->client.is_single_host) {
        print_line(stdout, "segment      %s, of a single host", field_text(status, "path"));
        print_bypass_status(status);
    } else {
        print_cluster_status(status, problems);
    }
}

/* Print what can be seen without the bridge, and return the exit status of the command.
 * @param ask_status   the exit status of the failed request to the bridge
 * @param read_result  the result of problems_read_segment() */
static int show_status_without_bridge(const struct settings *settings,
                                      const struct problem_list *problems, int ask_status,
                                      int read_result) {
    tables_print_problem_list(settings->check ? stdout : stderr, problems);

    if (ask_status == EX_UNAVAILABLE && problems->count == 0) {
        const bool lacks_segment =
            read_result == SLOTSHARE_ENOSEGMENT || read_result == SLOTSHARE_EGONE;
        const char *file = conf_find_usual_file();
        if (lacks_segment && file != NULL) {
            print_line(
                stderr,
                "%s: there is no segment yet. To put %s in force: sudo systemctl start "
                "slotshare-bridge; and once: sudo slotshare postfix on (or exim on, haraka on)",
                settings->client.program, file);
        } else if (lacks_segment) {
            print_line(stderr,
                       "%s: there is no segment yet, because slotshare does not run here. Write "
                       "/etc/slotshare/slotshare.ini, and then: sudo slotshare postfix on (or exim "
                       "on, haraka on)",
                       settings->client.program);
        }
    }
    return settings->check ? monitoring_exit_status(problems, problems->count > 0) : ask_status;
}

/* Ask the bridge, print the status in the form that the options select, and return the exit
 * status. `read_result` is that of problems_read_segment(). */
static int show_status(const struct settings *settings, struct snapshot *snapshot,
                       int read_result) {
    const struct bridge_client *client = &settings->client;
    const bool has_segment = read_result == SLOTSHARE_OK;
    const bool is_single_host = has_segment && client->is_single_host;
    struct problem_list problems;

    /* A single host need not have a bridge, so an object stands in for its answer. */
    json_t *status = NULL;
    int exit_status = EX_OK;
    if (is_single_host) {
        status = json_pack("{s:b, s:o}", "segment", true, "path",
                           text_to_json_string(snapshot->segment.stat.path));
    } else {
        exit_status = ask_bridge(
            client, json_pack("{s:s, s:b}", "command", "status", "reverts", true), &status);
    }

    bool is_answered = exit_status != EX_UNAVAILABLE;
    if (exit_status == EX_OK && has_segment) {
        json_t *quotas = NULL;
        is_answered = quota_fetch_breakdowns(client, &quotas);
        (void)json_object_set_new(status, "quotas", quotas);
    }
    snapshot->is_bridge_silent = !is_answered && bridge_client_may_ask(client);
    problems_collect(client, snapshot, read_result, exit_status == EX_OK ? status : NULL,
                     &problems);
    if (exit_status != EX_OK) {
        (void)print_stopped_mail(settings, settings->check ? stdout : stderr, &problems);
        problems_use_titles(&problems);
        return show_status_without_bridge(settings, &problems, exit_status, read_result);
    }

    const bool is_known = has_segment || problems.count > 0;
    if (settings->json) {
        relays_set_gaps_of_pauses(client, snapshot->pauses);
        reword_notes_of_pauses(&problems, snapshot->pauses);
        (void)json_object_set_new(status, "trouble", problems_json(&problems));
        (void)json_object_set(status, "pauses", snapshot->pauses);
        (void)json_object_set(status, "nodes", json_object_get(snapshot->status_file, "cluster"));
        (void)json_object_set(status, "mail", snapshot->mail);
        exit_status = command_print_json(client->program, status);
    } else {
        print_status_as_text(settings, status, snapshot, &problems, is_known);
        json_decref(status);
        exit_status = command_flush_stdout(client->program, EX_OK);
    }

    if (settings->check && exit_status == EX_OK) {
        return monitoring_exit_status(&problems, is_known);
    }
    return exit_status;
}

static int run_status(const struct command *self, int argc, char **argv) {
    struct settings settings = {0};
    struct snapshot snapshot = {0};
    int exit_status = command_parse(self, argc, argv, &settings, NULL);

    if (exit_status >= 0) { /* after --help or an error */
        const bool is_failed_check = exit_status != EX_OK && settings.check;
        return is_failed_check ? EXIT_UNKNOWN : exit_status;
    }

    bridge_client_init(&settings.client, self);
    struct segment_reader source = {.name = settings.client.name,
                                    .directory = settings.client.directory};
    const int read_result = problems_read_segment(&source, &snapshot);
    exit_status = show_status(&settings, &snapshot, read_result);

    snapshot_free(&snapshot);
    segment_reader_close(&source);
    return exit_status;
}

const struct command command_status = {
    .program = "slotshare status",
    .synopsis = "[OPTION]...",
    .summary = "show what is wrong, which mail waits, and until when",
    .examples = "slotshare status\n"
                "slotshare status --check",
    .details =
        "Begins with the pauses ('pauses' in JSON: pause, until, user, reason, and gaps as in\n"
        "'slotshare pause --help', if a relay of this host lets the mail leave). Then comes\n"
        "the list of what is wrong in the whole cluster: what, since when, what it costs, and\n"
        "what to type. Only root sees which programs of other users have connections\n"
        "without a slot. In JSON, the list is 'trouble', and 'nodes' is as 'cluster' in\n"
        "'shmstat --help'. Of the overrides, it lists those that hold mail, and a few others. If\n"
        "mail waits for a quota of which a part is only assumed or set aside, the lines 'quota'\n"
        "say how much, why and until when, for the five most used ones ('quotas' in JSON).\n"
        "\n"
        "The table of mail shows, for each limit, the messages that wait in the queues of\n"
        "all hosts, and when they will be gone. In JSON it is 'mail', as in 'shmstat --help'.\n"
        "\n"
        "With --verbose, also prints all pauses, overrides and such quotas, the configuration in\n"
        "force, the next one, and the coordinator. For each member, prints the epoch and\n"
        "digest that it has committed, and the digest of the file that it proposes. Members\n"
        "with the same digest have the same limits, members and timers.",
    .options = option_rows,
    .operands = "",
    .exits = "  0      printed; with --check, see there\n"
             "  64     wrong usage\n"
             "  69     no bridge answers\n"
             "  71     an error of the operating system",
    .run = run_status,
};
