/* SPDX-License-Identifier: MIT */
/*
 * Word the problems of limits: that one delays mail, or is overridden. The `cost` of such a problem
 * says how much of the limit is used and where the rest is, as in "5 of 5 in use, override until
 * 07:38". In struct problem_facts, `.node = ""` marks a problem of the whole cluster.
 */
#include "shm/monitor/health/limit_problems.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/macros.h"
#include "conf/ruleset/describe.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/status_file.h"
#include "shm/monitor/suggested_command.h"
#include "shm/util/text.h"

int problem_compare_counters_by_urgency(const void *one, const void *other) {
    const struct counter_row *a = one;
    const struct counter_row *b = other;

    if (a->stat.longest_wait_ms != b->stat.longest_wait_ms) {
        return a->stat.longest_wait_ms > b->stat.longest_wait_ms ? -1 : 1;
    }
    if (a->refusals_rate != b->refusals_rate && (a->refusals_rate > 0 || b->refusals_rate > 0)) {
        return a->refusals_rate > b->refusals_rate ? -1 : 1;
    }
    if (a->overridden != b->overridden) {
        return a->overridden ? -1 : 1;
    }
    return snapshot_compare_by_usage(one, other);
}

void problem_write_slots_of_down_nodes(const json_t *status_file, int unused, int reserve,
                                       unsigned window_s, char *out, size_t size) {
    const char *first_name = "";
    int64_t nodes_down = 0;
    size_t i;
    json_t *node;

    json_array_foreach(json_object_get(status_file, "cluster"), i, node) {
        if (field_equals(node, "state", "down") && !field_equals(node, "role", "witness")) {
            if (nodes_down == 0) {
                first_name = field_text(node, "name");
            }
            nodes_down++;
        }
    }

    const int64_t kept = MIN(unused, nodes_down * reserve);
    const char *which = nodes_down > 1 ? " and others that are down" : ", which is down";
    const bool is_rate = window_s != 0;

    out[0] = '\0';
    if (nodes_down > 0 && unused > 0 && is_rate) {
        /* Nobody knows what a node sent just before it went down. */
        (void)snprintf(out, size, "; %s%s, may have used some of the rest", first_name, which);
    } else if (kept > 0) {
        const char *verb = kept == 1 ? "is" : "are";
        (void)snprintf(out, size, "; %" PRId64 " %s kept for %s%s", kept, verb, first_name, which);
    }
}

void problem_write_when_rate_admits(FILE *out, int64_t retry_ms, bool is_rest_elsewhere) {
    fprintf(out, "; the next can begin %s%s", text_time_from_now(retry_ms).text,
            is_rest_elsewhere ? ", unless another host has some left" : "");
}

/* Return whether a limit on connections is merely busy. The few slots that are on their way between
 * hosts are then of no interest to the operator. */
static bool is_full_only_from_normal_load(const struct snapshot *snapshot,
                                          const struct counter_row *row) {
    if (row->stat.seconds != 0 || row->stat.limit <= 0) {
        return false;
    }

    const bool is_mostly_in_use = 2 * row->stat.cluster_in_use > row->stat.limit;
    if (!is_mostly_in_use || row->overridden || row->closed) {
        return false;
    }
    if (row->refusal == SLOTSHARE_REFUSAL_DRAINED || row->refusal == SLOTSHARE_REFUSAL_NO_SESSION) {
        return false;
    }
    return status_file_find_problem(snapshot->status_file, "down", /* about = */ NULL) == NULL;
}

/* Write why this node cannot use what is left of a limit. */
static void write_refusal(FILE *out, const struct slotshare_segment_stat *segment,
                          const struct counter_row *row) {
    const char *node = segment->clustered ? segment->node : "this host";

    switch (row->refusal) {
    case SLOTSHARE_REFUSAL_DRAINED:
        fprintf(out, ", and %s is drained", node);
        break;
    case SLOTSHARE_REFUSAL_NO_SESSION:
        fprintf(out, ", and %s is cut off from the cluster", node);
        break;
    case SLOTSHARE_REFUSAL_AFTER_START:
        fprintf(out, ", and %s does not know what was sent before its start", node);
        break;
    case SLOTSHARE_REFUSAL_SHARE:
        fprintf(out, ", and %s waits for its turn", node);
        break;
    default:
        break;
    }
}

/* Write where the rest of a limit is, and when a rate limit admits again. */
static void write_why_mail_waits(FILE *out, const struct snapshot *snapshot,
                                 const struct counter_row *row) {
    const struct slotshare_counter_stat *stat = &row->stat;
    char kept_text[PROBLEM_PART_MAX];

    problem_write_slots_of_down_nodes(snapshot->status_file, stat->limit - stat->cluster_in_use,
                                      stat->reserve, stat->seconds, kept_text, sizeof kept_text);
    fputs(kept_text, out);

    const bool is_rest_elsewhere =
        snapshot->segment.stat.clustered && stat->cluster_in_use < stat->limit;
    if (kept_text[0] == '\0' && stat->cluster_in_use < stat->limit) {
        write_refusal(out, &snapshot->segment.stat, row);
    }

    if (row->retry_ms > 0) {
        problem_write_when_rate_admits(out, row->retry_ms, is_rest_elsewhere);
    }
}

/* Write "5 of 5 in use, override until 07:38". */
static void write_limit_usage(FILE *out, const struct snapshot *snapshot,
                              const struct counter_row *row) {
    const struct slotshare_counter_stat *stat = &row->stat;

    if (stat->cluster_in_use < stat->limit && stat->lowered && !row->overridden) {
        fputs("it is paced, because the receiver has asked for less mail", out);
        return;
    }
    if (stat->cluster_in_use < stat->limit && is_full_only_from_normal_load(snapshot, row)) {
        fputs("full", out);
        return;
    }

    if (row->closed) {
        fputs(row->cause_text, out);
    } else if (stat->limit == 0) {
        fputs("closed by the limit 0", out);
    } else if (stat->limit < 0) {
        fprintf(out, "%d in use, no limit", stat->cluster_in_use);
    } else if (stat->seconds != 0) {
        fprintf(out, "%d of %d used within %s", stat->cluster_in_use, stat->limit,
                text_duration_seconds(stat->seconds).text);
    } else {
        fprintf(out, "%d of %d in use", stat->cluster_in_use, stat->limit);
    }

    if (row->overridden && !row->closed) {
        fprintf(out, ", %s", row->cause_text);
    }
    if (row->held_since != 0 && stat->limit > 0) {
        write_why_mail_waits(out, snapshot, row);
    }
}

void problem_add_counter_override_note(struct problem_list *out, const char *counter,
                                       const char *cost) {
    const struct problem_facts facts = {.kind = PROBLEM_OVERRIDE,
                                        .node = "",
                                        .about = counter,
                                        .cost = cost,
                                        .advice = "who",
                                        .command = "slotshare override list"};
    problem_add(out, &facts, "%s has another limit than in the file", counter);
}

void problem_add_low_quota_note(const struct slotshare_counter_stat *stat,
                                struct problem_list *out) {
    char cost[PROBLEM_PART_MAX];
    char command[2 * PROBLEM_PART_MAX]; /* so that problem_add() sees if it is too long */
    const struct problem_facts facts = {.kind = PROBLEM_QUOTA_LOW,
                                        .node = "",
                                        .about = stat->name,
                                        .cost = cost,
                                        .advice = "why",
                                        .command = command};

    (void)snprintf(cost, sizeof cost, "%d of %d used within %s", stat->cluster_in_use, stat->limit,
                   text_duration_seconds(stat->seconds).text);
    suggested_command_format(command, sizeof command, "slotshare explain", stat->name);
    problem_add(out, &facts, "%s: nine tenths of the quota are used", stat->name);
}

void problem_add_for_limit(const struct snapshot *snapshot, const struct counter_row *row,
                           int64_t warn_after_ms, struct problem_list *out) {
    const char *name = row->stat.name;
    char cost[PROBLEM_PART_MAX] = "";
    char command[2 * PROBLEM_PART_MAX] = ""; /* so that problem_add() sees if it is too long */
    struct problem_facts facts = {.node = "", .about = name, .cost = cost, .command = command};

    FILE *text = fmemopen(cost, sizeof cost - 1, "w");
    if (text != NULL) {
        write_limit_usage(text, snapshot, row);
        (void)fclose(text);
    }

    if (row->held_since == 0) {
        problem_add_counter_override_note(out, name, cost);
        return;
    }

    suggested_command_format(command, sizeof command, "slotshare explain", name);
    facts.advice = "why";
    facts.kind = PROBLEM_WAITS;
    facts.since = row->held_since;
    facts.closed = row->closed;

    /* A wait for the hours of a limit is no reason for a warning. */
    const bool wait_counts = row->stat.longest_wait_ms > 0 && !row->closed;
    facts.wait_ms = wait_counts ? row->stat.longest_wait_ms : 0;
    facts.level = facts.wait_ms > warn_after_ms ? PROBLEM_WARNING : PROBLEM_NOTE;
    problem_add(out, &facts, "%s: mail waits", name);
}
