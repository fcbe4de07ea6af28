/* SPDX-License-Identifier: MIT */
/*
 * Run `slotshare postfix __problems` and `slotshare exim __problems`, and merge their findings
 * into the list of problems.
 *
 * Each prints a JSON array of entries with the texts "what", "about", "cost", "advice" and
 * "command", and the flags "is_critical", "is_stuck" and "is_unanswered". The list may have the
 * same problem already from the holder, which is the service that holds slots for the mail server
 * (for Postfix, the watcher). So duplicates and vaguer reports are dropped.
 */
#include "tools/slotshare/postfix_health.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/health/host.h"
#include "tools/slotshare/server_query.h"
#include "tools/slotshare/subprocess.h"

/* Return whether the list has this warning of the watcher. The watcher reports its warnings itself,
 * unless it cannot open the segment. */
static bool problem_is_already_reported(const struct problem_list *problems, const char *warning) {
    for (size_t i = 0; i < problems->count; i++) {
        const struct problem *row = &problems->row[i];
        if (strcmp(row->node, problems->node) == 0 &&
            strncmp(row->cost, warning, sizeof row->cost - 1) == 0) {
            return true;
        }
    }
    return false;
}

/* Without a segment, a mail server delays all mail, or sends it without limits. */
static enum problem_level level_of_entry(const json_t *entry, bool lacks_segment) {
    if (lacks_segment || field_is_true(entry, "is_critical")) {
        return PROBLEM_CRITICAL;
    }
    return PROBLEM_WARNING;
}

/* Return whether the list has the problem of this entry, or its cause. */
static bool is_redundant(const json_t *entry, const struct problem_list *problems) {
    const bool has_known_cause =
        field_is_true(entry, "is_stuck") &&
        problem_list_find(problems, "holder", problems->node, "queue-runs") != NULL;
    return has_known_cause || problem_is_already_reported(problems, field_text(entry, "what"));
}

static void add_problems_of_mail_server(const char *server, bool lacks_segment,
                                        struct problem_list *out) {
    if (server_query_has_given_up()) {
        return;
    }

    json_t *entries = subprocess_ask_own_command(server, "__problems");
    if (field_is_true(json_array_get(entries, 0), "is_unanswered")) {
        server_query_give_up();
    }

    /* As root, the subcommand has asked the holder, so its answer replaces the one in the list. */
    const bool is_on = problem_list_find(out, server, out->node, PROBLEM_NOT_ON) == NULL;
    if (entries != NULL && is_on && geteuid() == 0) {
        problem_remove(out, problem_list_find(out, server, out->node, NULL));
    }

    bool has_added = false;
    size_t i;
    json_t *entry;
    json_array_foreach(entries, i, entry) {
        const char *kind = field_is_true(entry, "is_stuck") ? "stuck" : server;
        const struct problem_facts facts = {.kind = kind,
                                            .level = level_of_entry(entry, lacks_segment),
                                            .about = field_text(entry, "about"),
                                            .cost = field_text(entry, "cost"),
                                            .advice = field_text(entry, "advice"),
                                            .command = field_text(entry, "command")};
        if (!is_redundant(entry, out)) {
            problem_add(out, &facts, "%s", field_text(entry, "what"));
            has_added = true;
        }
    }

    /* The watcher's problem "presence" is only a suspicion, which these problems replace. */
    if (has_added && strcmp(server, "postfix") == 0) {
        problem_remove(out, problem_list_find(out, "holder", out->node, "presence"));
    }
    json_decref(entries);
}

/* Mail servers use the usual directory of segments. */
static bool is_usual_directory(const char *directory) {
    return (directory == NULL || directory[0] == '\0') && getenv("SLOTSHARE_DIR") == NULL;
}

static bool has_postfix(void) {
    return getenv("MAIL_CONFIG") != NULL || access("/etc/postfix", F_OK) == 0;
}

static bool has_exim(void) {
    return access("/etc/exim4", F_OK) == 0 || access("/etc/exim", F_OK) == 0;
}

void postfix_health_add_problems(bool lacks_segment, struct problem_list *out) {
    if (!is_usual_directory(out->directory)) {
        return;
    }

    if (has_postfix()) {
        add_problems_of_mail_server("postfix", lacks_segment, out);
    }
    if (has_exim()) {
        add_problems_of_mail_server("exim", lacks_segment, out);
    }
}

/* Run a subcommand that prints a JSON array of lines for the operator, and show them. */
static void print_lines_of(const char *server, const char *subcommand) {
    json_t *lines = subprocess_ask_own_command(server, subcommand);
    size_t i;
    json_t *line;

    json_array_foreach(lines, i, line) {
        if (json_is_string(line)) {
            fprintf(stderr, "%s\n", json_string_value(line));
        }
    }
    json_decref(lines);
}

void mail_servers_follow_limits(const char *directory) {
    if (!is_usual_directory(directory)) {
        return;
    }

    if (has_postfix()) {
        print_lines_of("postfix", "__follow");
    }
    if (has_exim()) {
        print_lines_of("exim", "__follow");
    }
}

void postfix_warn_of_lost_logins(const char *directory) {
    if (is_usual_directory(directory) && has_postfix()) {
        print_lines_of("postfix", "__lost_logins");
    }
}
