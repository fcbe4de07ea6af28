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
#include "tools/slotshare/explain/overrides.h"
#include "tools/slotshare/explain/refusals.h"
#include "tools/slotshare/status/quota_breakdown.h"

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

static void write_slots_kept_for_down_nodes(FILE *line, const struct findings *facts,
                                            const struct slotshare_limit *limit) {
    char kept[PROBLEM_PART_MAX];
    problem_write_slots_of_down_nodes(facts->snapshot.status_file,
                                      limit->limit - limit->cluster_in_use, limit->reserve,
                                      limit->seconds, kept, sizeof kept);
    fputs(limit_is_per_node(limit) ? "" : kept, line);
}

/* Return whether any mail waits now, as opposed to mail that would wait if it arrived. */
static bool mail_is_waiting(const struct findings *facts, const struct slotshare_limit *limit) {
    if (limit->waiting > 0 || facts->queue != NULL ||
        problem_list_find(&facts->problems, PROBLEM_WAITS, NULL, limit->counter) != NULL) {
        return true;
    }
    return facts->snapshot.counters > 0 && facts->snapshot.counter[0].held_since != 0;
}

/* Write a cause such as `[limit "x"] is used up: 5 of 5 used within 1h`. */
static void write_used_rate(FILE *line, const struct findings *facts,
                            const struct slotshare_limit *limit) {
    const bool is_rest_elsewhere = explain_refusal_of(facts, limit) != SLOTSHARE_REFUSAL_FULL;
    const char *state = "is used up";
    if (limit->cluster_in_use < limit->limit) {
        state = is_rest_elsewhere ? "is used up here" : "has too little left";
    }

    fprintf(line, "%s %s: ", explain_name_of_limit(facts, limit), state);

    /* Only the hosts that have sent the mail know when it leaves the window. */
    const struct problem *of_sending_host =
        problem_list_find(&facts->problems, PROBLEM_WAITS, NULL, limit->counter);
    if (limit->in_use == 0 && of_sending_host != NULL) {
        fputs(of_sending_host->cost, line);
        return;
    }

    explain_write_usage(line, facts, limit);
    explain_write_slot_holders(line, facts);
    write_slots_kept_for_down_nodes(line, facts, limit);
    if (limit->in_use > 0 && limit->retry_ms < RETRY_MS_UNKNOWN) {
        problem_write_when_rate_admits(line, (int64_t)limit->retry_ms, is_rest_elsewhere);
    }
}

/* @return false: the library's sentence says it best, and nothing was written */
static bool write_cause(FILE *line, const struct findings *facts,
                        const struct slotshare_limit *limit) {
    const char *name = explain_name_of_limit(facts, limit);
    const enum slotshare_refusal refusal = explain_refusal_of(facts, limit);
    const bool is_used = refusal == SLOTSHARE_REFUSAL_FULL || refusal == SLOTSHARE_REFUSAL_SHARE;

    if (refusal == SLOTSHARE_REFUSAL_CLOSED || refusal == SLOTSHARE_REFUSAL_PAUSED) {
        fprintf(line, "%s is closed: its limit is 0", name);
    } else if (refusal == SLOTSHARE_REFUSAL_AFTER_START) {
        fprintf(line,
                "%s: this rate limit holds mail for one period after slotshare's start: the next "
                "can begin %s",
                name, text_time_from_now((int64_t)limit->retry_ms).text);
    } else if (refusal == SLOTSHARE_REFUSAL_SHARE && !explain_knows_usage(facts, limit)) {
        fprintf(line, "%s: this host does not know what the others have used of it", name);
    } else if (is_used && explain_is_rate_limit(limit)) {
        write_used_rate(line, facts, limit);
    } else if (refusal == SLOTSHARE_REFUSAL_FULL) {
        fprintf(line, "%s is full: %d of %d in use", name, limit->cluster_in_use, limit->limit);
        explain_write_slot_holders(line, facts);
    } else if (refusal == SLOTSHARE_REFUSAL_SHARE) {
        fprintf(line, "%s has %d of %d in use", name, limit->cluster_in_use, limit->limit);
        explain_write_slot_holders(line, facts);
        fputs(", and this host waits for its turn", line);
        write_slots_kept_for_down_nodes(line, facts, limit);
    } else {
        return false;
    }
    return true;
}

void explain_write_why_mail_waits(FILE *line, const struct findings *facts) {
    const struct slotshare_limit *limit = explain_decisive_limit(facts);
    const struct slotshare_detail *detail = explain_details_of_limit(facts, limit);
    const struct slotshare_counter_stat *stat =
        facts->snapshot.counters > 0 ? &facts->snapshot.counter[0].stat : NULL;

    fputs(facts->brief && !mail_is_waiting(facts, limit) ? "new mail would WAIT" : "mail WAITS",
          line);
    const bool has_wait_time = stat != NULL && stat->longest_wait_ms >= 0;
    if (has_wait_time && (!facts->brief || facts->queue == NULL)) {
        fprintf(line, " for %s", text_duration_ms(stat->longest_wait_ms).text);
    }
    fputs(CAUSE, line);

    if (explain_refusal_of(facts, limit) == SLOTSHARE_REFUSAL_DRAINED) {
        fputs("this host is drained, and gets no new slots", line);
        return;
    }
    if (explain_refusal_of(facts, limit) == SLOTSHARE_REFUSAL_HOURS) {
        char closed[DESCRIBE_CAUSE_TEXT];
        describe_why_limit_differs(detail, NULL, closed);
        fprintf(line, "%s is %s", explain_name_of_limit(facts, limit), closed);
        return;
    }

    if (!write_cause(line, facts, limit)) {
        fprintf(line, "%s: %s", explain_name_of_limit(facts, limit), facts->why.reason);
        explain_write_slot_holders(line, facts);
        write_slots_kept_for_down_nodes(line, facts, limit);
    } else if (limit->limit > 0 && (detail->flags & SLOTSHARE_DETAIL_GOES_FIRST) != 0) {
        fputs("\nthis binding goes first", line);
    }
    explain_write_override_clause(line, facts, limit);
    quota_write_breakdown(line, explain_quota_breakdown_of(facts, limit));
}
