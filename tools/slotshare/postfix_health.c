/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/postfix_health.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/health/host.h"
#include "tools/slotshare/subprocess.h"

/* @return NULL: the command has failed */
static json_t *run_mta_problems_subcommand(const char *server) {
    char self[PATH_MAX] = "";
    pid_t child;
    if (readlink("/proc/self/exe", self, sizeof self - 1) <= 0) {
        return NULL;
    }
    FILE *output = subprocess_open((const char *const[]){self, server, "__problems", NULL}, &child);
    if (output == NULL) {
        return NULL;
    }
    json_t *answer = json_loadf(output, 0, NULL);
    (void)subprocess_close(output, child);
    return answer;
}

/* The watcher's report has its warnings, too, unless it cannot open the segment. */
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

/* Without a segment, a mail server holds all mail, or sends it without limits. */
static void add_problems_of_mail_server(const char *server, bool lacks_segment,
                                        struct problem_list *out) {
    json_t *found = run_mta_problems_subcommand(server);
    bool is_added = false;
    json_t *entry;
    size_t i;
    const bool is_on = problem_list_find(out, server, out->node, PROBLEM_NOT_ON) == NULL;
    if (found != NULL && is_on &&
        geteuid() == 0) { /* it has asked the holder, and so knows better */
        problem_remove(out, problem_list_find(out, server, out->node, NULL));
    }

    json_array_foreach(found, i, entry) {
        const struct problem_facts facts = {
            .kind = field_is_true(entry, "is_stuck") ? "stuck" : server,
            .level = lacks_segment || field_is_true(entry, "is_critical") ? PROBLEM_CRITICAL
                                                                          : PROBLEM_WARNING,
            .about = field_text(entry, "about"),
            .cost = field_text(entry, "cost"),
            .advice = field_text(entry, "advice"),
            .command = field_text(entry, "command")};
        const bool has_known_cause =
            field_is_true(entry, "is_stuck") &&
            problem_list_find(out, "holder", out->node, "queue-runs") != NULL;
        if (!has_known_cause && !problem_is_already_reported(out, field_text(entry, "what"))) {
            problem_add(out, &facts, "%s", field_text(entry, "what"));
            is_added = true;
        }
    }
    if (is_added && strcmp(server, "postfix") == 0) { /* the watcher can only suspect this */
        problem_remove(out, problem_list_find(out, "holder", out->node, "presence"));
    }
    json_decref(found);
}

void postfix_health_add_problems(bool lacks_segment, struct problem_list *out) {
    if (out->directory != NULL || getenv("SLOTSHARE_DIR") != NULL) {
        return;
    }
    if (getenv("MAIL_CONFIG") != NULL || access("/etc/postfix", F_OK) == 0) {
        add_problems_of_mail_server("postfix", lacks_segment, out);
    }
    if (access("/etc/exim4", F_OK) == 0 || access("/etc/exim", F_OK) == 0) {
        add_problems_of_mail_server("exim", lacks_segment, out);
    }
}
