/* SPDX-License-Identifier: MIT */
/*
 * Run the health checks, and publish the status model (model.h): to the members as a health report,
 * to the sampler for the history, and to other processes as the status file
 * (shm/monitor/status_file.h).
 *
 * There are two lists of problems. status->local has those of this node, and goes into its report.
 * status->problems has those of the whole cluster, from all reports. A node that lists no members,
 * such as a single host, has its own problems in both.
 */
#include <string.h>

#include "bridge/daemon/base/members.h"
#include "bridge/daemon/overrides/pause_store.h"
#include "bridge/daemon/status/health_cluster.h"
#include "bridge/daemon/status/health_local.h"
#include "bridge/daemon/status/health_reports.h"
#include "bridge/daemon/status/publish.h"
#include "bridge/daemon/status/sampler.h"
#include "shm/monitor/health/mail_problems.h"

/* ---- the status file ---- */

static json_t *member_json(const struct status *status, const struct member_status *node) {
    static const char *const states[] = {[CONDITION_WORKS] = "works",
                                         [CONDITION_NO_SESSION] = "no session",
                                         [CONDITION_DRAINED] = "drained",
                                         [CONDITION_DOWN] = "down"};

    /* List the members from which it receives nothing. If it is down, the list stays empty. */
    json_t *unheard = json_array();
    for (size_t i = 0; node->condition != CONDITION_DOWN && i < status->listed_count; i++) {
        const struct member *other = status->listed[i]->member;
        if (health_reports_silence(node->member, other).lasts) {
            (void)json_array_append_new(unheard, text_to_json_string(other->name));
        }
    }

    /* clang-format off */
    return json_pack("{s:o, s:s, s:I, s:s, s:I, s:I, s:o}",
                     "name", text_to_json_string(node->member->name),
                     "state", states[node->condition],
                     "since", (json_int_t)node->silence.since,
                     "role", node->role,
                     "connections", (json_int_t)node->connections,
                     "wants", (json_int_t)node->wants,
                     "unheard", unheard);
    /* clang-format on */
}

/* Replace the status file if its contents have changed, or if the last attempt has failed.
 * @param mail  the table of mail, which stays the caller's; NULL: none */
static void write_status_file(struct daemon *daemon, json_t *mail) {
    const struct status *status = &daemon->status;
    json_t *nodes = status->listed_count > 0 ? json_array() : NULL;

    for (size_t i = 0; i < status->listed_count; i++) {
        (void)json_array_append_new(nodes, member_json(status, status->listed[i]));
    }

    /* With a '*', a key whose value is NULL is left out. */
    /* clang-format off */
    json_t *file = json_pack("{s:o, s:o*, s:O*}",
                             "trouble", problems_to_json_array(&status->problems,
                                                               /* with_text = */ false),
                             "cluster", nodes,
                             "mail", mail);
    /* clang-format on */

    if (!json_equal(file, daemon->published)) {
        const bool written = status_file_publish(control_segment_path(daemon->control), file,
                                                 &daemon->status_file_fd) == 0;
        json_decref(daemon->published);
        daemon->published = written ? json_incref(file) : NULL;
    }
    json_decref(file);
}

/* ---- problems ---- */

/* Give each new problem the present time, and each old one the time that it had in `before`.
 * Notes, problems of certificates, and those that have a time already stay as they are. */
static void set_problem_start_times(struct problem_list *problems,
                                    const struct problem_list *before) {
    for (struct problem *row = problems->row; row < problems->row + problems->count; row++) {
        if (row->since != 0 || row->level <= PROBLEM_NOTE ||
            strcmp(row->kind, "certificate") == 0) {
            continue;
        }

        const struct problem *old = problem_list_find(before, row->kind, row->node, row->about);
        if (old != NULL && old->since != 0) {
            row->since = old->since;
        } else {
            row->since = time(NULL);
        }
    }
}

/* Log each problem of a kind that the previous list of the cluster did not have. */
static void log_new_alarms(struct daemon *daemon, const struct problem_list *problems,
                           const char *kind, const char *event) {
    for (const struct problem *row = problems->row; row < problems->row + problems->count; row++) {
        if (strcmp(row->kind, kind) == 0 &&
            problem_list_find(&daemon->status.problems, row->kind, NULL, row->about) == NULL) {
            log_event(daemon->log, LOG_LEVEL_WARNING, event, "counter", row->about, "what",
                      row->what, "reason", row->cost, "note", row->command, NULL);
        }
    }
}

void status_publish(struct daemon *daemon) {
    struct status *status = &daemon->status;
    struct member *self = daemon_member(daemon, daemon->self);
    struct problem_list problems;

    status_refresh(daemon);
    health_check_local(daemon, &problems);
    daemon_pauses_add_problems(daemon, &problems);
    set_problem_start_times(&problems, &status->local);
    problem_list_copy(&status->local, &problems);

    /* This node's report needs its own problems, and the cluster's problems need all reports. */
    if (self != NULL && daemon->conf->clustered && daemon->serving) {
        health_reports_update(daemon, self);
        status_classify_members(daemon);
    }

    json_t *mail = health_reports_mail_table(status);
    if (status->listed_count > 0) {
        health_check_cluster(daemon, &problems);
        problems_detect_in_mail_table(mail, &problems);
    }
    log_new_alarms(daemon, &problems, PROBLEM_FLOOD, "sender_floods");
    log_new_alarms(daemon, &problems, PROBLEM_REJECTED, "sender_rejected");
    problem_list_copy(&status->problems, &problems);

    sampler_set_cluster_problems(daemon->sampler, &status->problems);
    write_status_file(daemon, mail);
}
