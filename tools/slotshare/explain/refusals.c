/* SPDX-License-Identifier: MIT */
/* slotshare explain: find the cause of each limit's refusal, and whether it lasts (refusals.h). */
#include "tools/slotshare/explain/refusals.h"

#include <string.h>

#include "shm/monitor/bridge_reply.h"
#include "tools/slotshare/quota_breakdown.h"

static bool is_shared_quota(const struct findings *facts, const struct slotshare_limit *limit) {
    return facts->why.clustered && limit->seconds > CONF_SECONDS_STORED &&
           !limit_is_per_node(limit);
}

/* Return whether the part of a quota that is neither used nor set aside fits the message. */
static bool quota_has_room(const struct findings *facts, const struct slotshare_limit *limit) {
    const json_t *quota = explain_quota_breakdown_of(facts, limit);
    const bool counts_each =
        explain_details_of_limit(facts, limit)->unit == SLOTSHARE_UNIT_RECIPIENTS;
    const int64_t left = limit->limit - limit->cluster_in_use - field_number(quota, "set_aside");

    return quota != NULL && !field_is_true(quota, "lacks_coordinator") &&
           left >= (counts_each ? facts->recipients : 1);
}

/* Return whether a limit refuses for longer than it takes to ask for a share. */
static bool refusal_lasts(const struct findings *facts, const struct slotshare_limit *limit) {
    if (explain_refusal_of(facts, limit) != SLOTSHARE_REFUSAL_SHARE) {
        return !limit->would_admit;
    }
    return is_shared_quota(facts, limit) && !quota_has_room(facts, limit);
}

/* The library does not know all usage, so it can have named a limit whose share would come. */
static void choose_decisive_limit(slotshare *handle, struct findings *facts) {
    struct slotshare_explanation *why = &facts->why;
    struct slotshare_explanation of_counter;

    for (uint32_t i = 0; i < why->count; i++) {
        if (!refusal_lasts(facts, explain_decisive_limit(facts)) &&
            refusal_lasts(facts, &why->counter[i]) &&
            slotshare_explain_counter(handle, why->counter[i].counter, &of_counter) ==
                SLOTSHARE_OK) {
            why->decisive = i;
            memcpy(why->reason, of_counter.reason, sizeof why->reason);
        }
    }

    const struct slotshare_limit *limit = explain_decisive_limit(facts);
    if (is_shared_quota(facts, limit) &&
        explain_refusal_of(facts, limit) == SLOTSHARE_REFUSAL_FULL) {
        (void)snprintf(why->reason, sizeof why->reason, "%d of %d used in the cluster within %u s",
                       limit->cluster_in_use, limit->limit, limit->seconds);
    }
}

void explain_find_refusals(slotshare *handle, struct findings *facts) {
    /* A member has a breakdown of each rate limit, and a single host only of its quotas. */
    const unsigned shortest_window = facts->why.clustered ? 0 : CONF_SECONDS_STORED;
    bool bridge_answers = true;

    for (uint32_t i = 0; i < facts->why.count; i++) {
        struct slotshare_limit *limit = &facts->why.counter[i];
        if (bridge_answers && limit->seconds > shortest_window) {
            bridge_answers = quota_fetch_breakdown(facts->client, limit->counter, &facts->quota[i]);
        }

        const json_t *quota = facts->quota[i];
        if (quota != NULL && is_shared_quota(facts, limit)) {
            limit->cluster_in_use = (int)quota_used(quota);
        }
        facts->refusal[i] = slotshare_explain_refusal(handle, &facts->why, i, facts->recipients);
    }
    choose_decisive_limit(handle, facts);
}

/* Return whether this host has asked in vain for more of a limit, or a member that is down may hold
 * the rest. A short rate or a slot is soon used again, so the bridge's sum would not show that. */
static bool share_is_contended(const struct findings *facts, const struct slotshare_limit *limit) {
    if (limit->waiting > 0 || (limit->in_use > 0 && facts->local_mail.queued > 0)) {
        return true;
    }
    return problem_list_find(&facts->problems, PROBLEM_WAITS, NULL, limit->counter) != NULL ||
           problem_list_find(&facts->problems, "down", NULL, NULL) != NULL;
}

bool explain_cluster_has_room(const struct findings *facts) {
    for (uint32_t i = 0; facts->file == NULL && i < facts->why.count; i++) {
        const struct slotshare_limit *limit = &facts->why.counter[i];
        if (refusal_lasts(facts, limit)) {
            return false;
        }
        if (!limit->would_admit && !is_shared_quota(facts, limit) &&
            share_is_contended(facts, limit)) {
            return false;
        }
    }
    return facts->file == NULL;
}

bool explain_knows_usage(const struct findings *facts, const struct slotshare_limit *limit) {
    const json_t *quota = explain_quota_breakdown_of(facts, limit);
    return !is_shared_quota(facts, limit) ||
           (quota != NULL && !field_is_true(quota, "awaits_reports"));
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
