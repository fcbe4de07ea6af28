/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: put into words why the decisive limit refuses mail, and who holds its
 * slots. An example:
 *
 *   mail WAITS: [limit "google"] is full: 5 of 5 in use (mta1 3, mta2 2, mta3 down)
 *
 * A limit counts open connections, unless it is a rate limit. Its fields `limit`
 * and `cluster_in_use` are figures of the whole cluster, and `share` and `in_use` are those of
 * this host. The snapshot has no other counter than the decisive one. explain.h describes the
 * control characters in the text.
 */
#include "tools/slotshare/explain/full_limit.h"

#include <stdlib.h>
#include <string.h>

#include "shm/monitor/health/list.h"
#include "tools/slotshare/explain/advice.h"
#include "tools/slotshare/explain/overrides.h"
#include "tools/slotshare/quota_breakdown.h"

enum { HOLDERS_NAMED = 4 }; /* any further holders are "others" */

/* ---- the holders of slots: nodes, or on a single host commands ---- */

struct holder {
    const char *name; /* NULL: the end of the list */
    int slots;
};

static int compare_most_slots_first(const void *left, const void *right) {
    const struct holder *a = left;
    const struct holder *b = right;
    return (a->slots < b->slots) - (a->slots > b->slots);
}

/* Add slots to the holder of this name, which is appended if it is new. Holders without slots
 * are left out, and so are those for which the list has no room. */
static void add_slots_to_holder(struct holder holder[CONF_MEMBERS_MAX], const char *name,
                                int slots) {
    if (slots <= 0) {
        return;
    }

    for (size_t i = 0; i < CONF_MEMBERS_MAX; i++) {
        if (holder[i].name == NULL || strcmp(holder[i].name, name) == 0) {
            holder[i].name = name;
            holder[i].slots += slots;
            return;
        }
    }
}

/* Return the name to show for a process. The kernel keeps only 15 bytes of a command, so
 * restore the names of our own services. The short form names Postfix, for which the watcher
 * holds slots. */
static const char *name_of_program(const char *command, bool is_brief) {
    if (strcmp(command, "slotshare-watch") == 0) {
        return is_brief ? "Postfix" : "slotshare-watcher";
    }
    return strcmp(command, "slotshare-socke") == 0 ? "slotshare-socket" : command;
}

/* Add up the slots of each node, or without nodes, of each program. The most come first. */
static void count_slots_by_holder(const struct findings *facts,
                                  struct holder holder[CONF_MEMBERS_MAX]) {
    const struct snapshot *snapshot = &facts->snapshot;

    for (size_t i = 0; i < snapshot->nodes; i++) {
        add_slots_to_holder(holder, field_text(snapshot->node[i], "name"),
                            (int)field_number(snapshot->node[i], "in_use"));
    }
    for (size_t i = 0; snapshot->nodes == 0 && i < snapshot->slots; i++) {
        add_slots_to_holder(holder, name_of_program(snapshot->slot[i].command, facts->brief),
                            /* slots = */ 1);
    }
    qsort(holder, CONF_MEMBERS_MAX, sizeof *holder, compare_most_slots_first);
}

/* Return the words for a node that this host cannot reach.
 * @param state  the node's state, as this host's bridge sees it
 * @param cluster_state  its state in the status file, which is the cluster's view; "": unknown */
static const char *describe_unreachable_node(const char *state, const char *cluster_state) {
    if (*cluster_state == '\0') {
        return state;
    }
    return strcmp(cluster_state, "down") == 0 ? "down" : "behind a cut link";
}

void explain_write_slot_holders(FILE *line, const struct findings *facts) {
    const struct snapshot *snapshot = &facts->snapshot;
    struct holder holder[CONF_MEMBERS_MAX] = {{0}};
    count_slots_by_holder(facts, holder);

    for (size_t i = 0; i < HOLDERS_NAMED && holder[i].name != NULL; i++) {
        fprintf(line, "%s%s %d", i == 0 ? " (" : ", ", holder[i].name, holder[i].slots);
    }
    bool in_parentheses = holder[0].name != NULL;
    const bool has_more = in_parentheses && holder[HOLDERS_NAMED].name != NULL;
    fprintf(line, "%s", has_more ? " and others" : "");

    for (size_t i = 0; i < snapshot->nodes; i++) {
        const char *name = field_text(snapshot->node[i], "name");
        const char *state = field_text(snapshot->node[i], "state");
        const char *cluster_state =
            field_text(status_file_find_node(snapshot->status_file, name), "state");
        if (node_is_unreachable(snapshot->node[i]) &&
            !field_equals(snapshot->node[i], "role", "witness")) {
            fprintf(line, "%s%s %s", in_parentheses ? ", " : " (", name,
                    describe_unreachable_node(state, cluster_state));
            in_parentheses = true;
        }
    }
    fprintf(line, "%s", in_parentheses ? ")" : "");
}

/* ---- the reason ---- */

static bool share_is_used_up(const struct slotshare_limit *limit) {
    return limit->in_use > 0 && limit->in_use >= limit->share;
}

/* Return whether this is an exhausted rate limit, and it is known when it will admit the
 * message. */
static bool has_retry_time(const struct findings *facts, const struct slotshare_limit *limit,
                           const struct slotshare_detail *detail) {
    const bool counts_as_one = detail->unit != SLOTSHARE_UNIT_RECIPIENTS || facts->recipients <= 1;
    if (!explain_is_rate_limit(limit) || limit->limit <= 0 || !counts_as_one) {
        return false;
    }
    if (limit->retry_ms == 0 || limit->retry_ms >= RETRY_MS_UNKNOWN) {
        return false;
    }
    return !facts->snapshot.segment.stat.drained;
}

/* Without a session, a member keeps to its reserve of the connections that the cluster shares. */
static bool is_limited_to_reserve(const struct findings *facts,
                                  const struct slotshare_limit *limit) {
    if (!facts->why.clustered || facts->why.session) {
        return false;
    }
    return !explain_is_rate_limit(limit) && limit->limit > 0 && !limit_is_per_node(limit);
}

void explain_format_reason(const struct findings *facts, char *out, size_t size) {
    const struct slotshare_limit *limit = explain_decisive_limit(facts);
    const struct slotshare_detail *detail = explain_details_of_limit(facts, limit);
    const bool is_timed = has_retry_time(facts, limit, detail);

    if ((detail->flags & SLOTSHARE_DETAIL_PACE) != 0) {
        (void)snprintf(out, size, "%s", limit->source);
    } else if (is_timed && share_is_used_up(limit)) {
        const char *prefix =
            limit->observed ? "only observed (enforce = no), so nothing is refused: " : "";
        (void)snprintf(out, size, "%s%d of %d used on this host within %u s: the next can begin %s",
                       prefix, limit->in_use, limit->share, limit->seconds,
                       text_time_from_now((int64_t)limit->retry_ms).text);
    } else if (is_timed && !limit->observed && (detail->flags & SLOTSHARE_DETAIL_NOT_STORED) == 0) {
        (void)snprintf(out, size,
                       "this rate limit holds mail for one period after slotshare's start: the "
                       "next can begin %s",
                       text_time_from_now((int64_t)limit->retry_ms).text);
    } else if (facts->brief && is_limited_to_reserve(facts, limit)) {
        const char *condition =
            limit->share < limit->reserve ? ", as soon as the others have surely stopped" : "";
        (void)snprintf(out, size,
                       "this host cannot reach the cluster, so it sends with %d connection%s%s",
                       limit->reserve, limit->reserve == 1 ? "" : "s", condition);
    } else {
        (void)snprintf(out, size, "%s", facts->why.reason);
    }
}

const char *verb_for_rate_limit_usage(const struct findings *facts,
                                      const struct slotshare_limit *limit) {
    const int64_t assumed = field_number(explain_quota_breakdown_of(facts, limit), "assumed");
    return assumed > 0 ? "counted" : "used";
}

static void write_slots_kept_for_down_nodes(FILE *line, const struct findings *facts,
                                            const struct slotshare_limit *limit) {
    char kept[PROBLEM_PART_MAX];
    problem_write_slots_of_down_nodes(facts->snapshot.status_file,
                                      limit->limit - limit->cluster_in_use, limit->reserve,
                                      limit->seconds, kept, sizeof kept);
    fputs(limit_is_per_node(limit) ? "" : kept, line);
}

/* Return whether any mail waits now, as opposed to mail that would wait if it arrived.
 * @param stat  the figures of the decisive counter; NULL: that counter does not exist
 * @param wait_problem  the problem which reports that mail waits for this limit; NULL: none */
static bool mail_is_waiting(const struct findings *facts, const struct slotshare_limit *limit,
                            const struct slotshare_counter_stat *stat,
                            const struct problem *wait_problem) {
    if (limit->waiting > 0 || wait_problem != NULL || facts->queue != NULL) {
        return true;
    }
    return stat != NULL && facts->snapshot.counter[0].held_since != 0;
}

static bool all_connections_are_in_use(const struct slotshare_limit *limit) {
    return !explain_is_rate_limit(limit) && limit->limit > 0 &&
           limit->cluster_in_use >= limit->limit;
}

static bool rate_has_no_share_here(const struct slotshare_limit *limit) {
    return explain_is_rate_limit(limit) && limit->retry_ms == UINT64_MAX && limit->share == 0;
}

static void write_when_rate_admits(FILE *line, const struct findings *facts,
                                   const struct slotshare_limit *limit) {
    const bool is_rest_elsewhere = facts->why.clustered && limit->cluster_in_use < limit->limit;
    if (limit->retry_ms < RETRY_MS_UNKNOWN) {
        problem_write_when_rate_admits(line, (int64_t)limit->retry_ms, is_rest_elsewhere);
    }
}

void explain_write_why_mail_waits(FILE *line, const struct findings *facts) {
    const struct slotshare_limit *limit = explain_decisive_limit(facts);
    const struct slotshare_counter_stat *stat =
        facts->snapshot.counters > 0 ? &facts->snapshot.counter[0].stat : NULL;
    const bool is_drained = facts->snapshot.segment.stat.drained != 0;
    const struct slotshare_detail *detail = explain_details_of_limit(facts, limit);
    bool adds_priority_clause =
        limit->limit > 0 && (detail->flags & SLOTSHARE_DETAIL_GOES_FIRST) != 0;
    const struct problem *wait_problem =
        problem_list_find(&facts->problems, PROBLEM_WAITS, NULL, limit->counter);

    const bool is_waiting = mail_is_waiting(facts, limit, stat, wait_problem);
    fputs(facts->brief && !is_waiting ? "new mail would WAIT" : "mail WAITS", line);
    const bool has_wait_time = stat != NULL && stat->longest_wait_ms >= 0;
    if (has_wait_time && (!facts->brief || facts->queue == NULL)) {
        fprintf(line, " for %s", text_duration_ms(stat->longest_wait_ms).text);
    }

    /* The cause follows. The first case that applies is chosen. */
    if (is_drained) {
        fprintf(line, CAUSE "this host is drained, and gets no new slots");
    } else if (detail->cause == SLOTSHARE_CAUSE_HOURS) {
        char closed[DESCRIBE_CAUSE_TEXT];
        describe_why_limit_differs(detail, NULL, closed);
        fprintf(line, CAUSE "%s is %s", explain_name_of_limit(facts, limit), closed);
        return;
    } else if (limit->limit == 0) {
        fprintf(line, CAUSE "%s is closed: its limit is 0", explain_name_of_limit(facts, limit));
    } else if (all_connections_are_in_use(limit)) {
        fprintf(line, CAUSE "%s is full: %d of %d in use", explain_name_of_limit(facts, limit),
                limit->cluster_in_use, limit->limit);
        explain_write_slot_holders(line, facts);
    } else if (explain_is_rate_limit(limit) && share_is_used_up(limit)) {
        const char *name = explain_name_of_limit(facts, limit);
        const char *where = limit->cluster_in_use < limit->limit ? " here" : "";
        fprintf(line, CAUSE "%s is used up%s: %d of %d %s within %s", name, where,
                limit->cluster_in_use, limit->limit, verb_for_rate_limit_usage(facts, limit),
                text_duration_seconds(limit->seconds).text);
        explain_write_slot_holders(line, facts);
        write_slots_kept_for_down_nodes(line, facts, limit);
        write_when_rate_admits(line, facts, limit);
    } else if (rate_has_no_share_here(limit) && wait_problem != NULL) {
        /* Only the nodes that have sent the mail know when it leaves the window. */
        fprintf(line, CAUSE "%s is exhausted here: %s", explain_name_of_limit(facts, limit),
                wait_problem->cost);
    } else {
        char reason[PROBLEM_PART_MAX];
        explain_format_reason(facts, reason, sizeof reason);
        fprintf(line, CAUSE "%s: %s", explain_name_of_limit(facts, limit), reason);
        explain_write_slot_holders(line, facts);
        write_slots_kept_for_down_nodes(line, facts, limit);
        adds_priority_clause = false; /* the reason includes the priority already */
    }

    fputs(adds_priority_clause ? "\nthis binding goes first" : "", line);
    if (!is_drained) {
        explain_write_override_clause(line, facts, limit);
    }
    quota_write_breakdown(line, explain_quota_breakdown_of(facts, limit));
}

void explain_write_remedy_for_full_limit(FILE *line, const struct findings *facts) {
    const struct slotshare_limit *limit = explain_decisive_limit(facts);
    if (facts->snapshot.segment.stat.drained) {
        explain_write_suggested_command(line, facts, limit, /* override = */ NULL);
        return;
    }
    if (explain_details_of_limit(facts, limit)->cause == SLOTSHARE_CAUSE_HOURS) {
        return;
    }

    quota_write_command_suggestion(line, explain_quota_breakdown_of(facts, limit), '\t');
    explain_write_suggested_command(line, facts, limit,
                                    explain_find_override_of_limit(facts, limit));
}
