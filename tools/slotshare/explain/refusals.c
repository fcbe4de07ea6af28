/* SPDX-License-Identifier: MIT */
/* slotshare explain: collect the evidence on each limit, and have it judged (refusals.h). */
#include "tools/slotshare/explain/refusals.h"

#include <string.h>

#include "base/macros.h"
#include "shm/monitor/bridge_reply.h"
#include "tools/slotshare/status/quota_breakdown.h"

static bool mail_waits_for(const struct findings *facts, const struct slotshare_limit *limit) {
    return (limit->in_use > 0 && facts->local_mail.queued > 0) ||
           problem_list_find(&facts->problems, PROBLEM_WAITS, NULL, limit->counter) != NULL;
}

void explain_judge_limits(slotshare *handle, struct findings *facts) {
    struct slotshare_segment_stat stat;
    const bool bridge_runs =
        slotshare_stat_segment(handle, &stat) == SLOTSHARE_OK && stat.bridge_alive;
    json_t *status = status_file_read(facts->client->path);

    facts->state = LIMIT_HAS_ROOM;
    for (uint32_t i = 0; i < facts->why.count; i++) {
        const struct limit_evidence evidence = {
            .recipients = facts->recipients,
            .bridge_answers = bridge_runs && !facts->is_bridge_silent,
            .status = status,
            .breakdown = facts->quota[i],
            .mail_waits = mail_waits_for(facts, &facts->why.counter[i])};

        facts->verdict[i] = limit_judge(handle, &facts->why, i, &evidence);
        facts->state = MAX(facts->verdict[i].state, facts->state);
    }
    json_decref(status);
}

/* The library does not know all usage, so it can have named a limit whose share would come. */
static void choose_decisive_limit(slotshare *handle, struct findings *facts) {
    struct slotshare_explanation *why = &facts->why;
    struct slotshare_explanation of_counter;

    for (uint32_t i = 0; i < why->count; i++) {
        const enum limit_state chosen = facts->verdict[why->decisive].state;
        if (!limit_state_holds_mail(chosen) && facts->verdict[i].state > chosen &&
            slotshare_explain_counter(handle, why->counter[i].counter, &of_counter) ==
                SLOTSHARE_OK) {
            why->decisive = i;
            memcpy(why->reason, of_counter.reason, sizeof why->reason);
        }
    }

    const struct slotshare_limit *limit = explain_decisive_limit(facts);
    if (why->clustered && limit->seconds > CONF_SECONDS_STORED && !limit_is_per_node(limit) &&
        explain_refusal_of(facts, limit) == SLOTSHARE_REFUSAL_FULL) {
        (void)snprintf(why->reason, sizeof why->reason, "%d of %d used in the cluster within %u s",
                       limit->cluster_in_use, limit->limit, limit->seconds);
    }
}

void explain_find_refusals(slotshare *handle, struct findings *facts) {
    /* A member has a breakdown of each rate limit, and a single host only of its quotas. */
    const unsigned shortest_window = facts->why.clustered ? 0 : CONF_SECONDS_STORED;

    for (uint32_t i = 0; i < facts->why.count && !facts->is_bridge_silent; i++) {
        const struct slotshare_limit *limit = &facts->why.counter[i];
        if (limit->seconds > shortest_window &&
            !quota_fetch_breakdown(facts->client, limit->counter, &facts->quota[i])) {
            facts->is_bridge_silent = bridge_client_may_ask(facts->client);
        }
    }
    explain_judge_limits(handle, facts);
    choose_decisive_limit(handle, facts);
}

void explain_write_usage(FILE *line, const struct findings *facts,
                         const struct slotshare_limit *limit) {
    const bool is_assumed = field_number(explain_quota_breakdown_of(facts, limit), "assumed") > 0;

    fprintf(line, "%s%d of %d ", explain_knows_usage(facts, limit) ? "" : "at least ",
            limit->cluster_in_use, limit->limit);
    if (explain_is_rate_limit(limit)) {
        fprintf(line, "%s within %s", is_assumed ? "counted" : "used",
                text_duration_seconds(limit->seconds).text);
    } else {
        fputs("in use", line);
    }
}
