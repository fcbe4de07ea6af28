/* SPDX-License-Identifier: MIT */
/*
 * Decide why a limit refuses, from the figures of an explanation. Several causes can hold at once,
 * as when a drained host has also used up a quota. Each function tests them in order, and the first
 * that applies is the one that the operator must remove first.
 *
 * A limit's `retry_ms` has two special values: UINT64_MAX if no time is known, and RATE_STORING_MS
 * if the bridge must first store a checkpoint.
 */
#include "shm/api/views/refusal.h"

#include <string.h>
#include <time.h>

#include "conf/overrides/pause_name.h"
#include "shm/api/find_counters.h"
#include "shm/api/pacing.h"
#include "shm/limits/written_names.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/wait/rate_claim.h"

void refusal_find_facts(const struct segment *segment, const struct ruleset_match *match,
                        const struct counter_setup *setup, uint32_t recipients,
                        struct decision_facts *out) {
    *out = (struct decision_facts){
        .is_shared = segment_is_clustered(segment) && !conf_is_per_node(match->option),
        .events = conf_counts_recipients(match->option) && recipients > 1 ? recipients : 1,
        .too_small = recipients_can_never_fit_limit(segment, match, recipients)};
    describe_closed_until(setup->opens_at, setup->utc_offset_min, time(NULL), out->closed);
}

bool refusal_limit_has_room(const struct slotshare_limit *limit, uint32_t events) {
    return limit->share == SLOTSHARE_UNLIMITED ||
           (limit->in_use + (int)events <= limit->share && limit->retry_ms == 0);
}

static bool is_claimed(const struct segment *segment, const char *written) {
    const struct counter_text stored = counter_as_stored(segment, written);
    uint32_t index;
    uint32_t generation;

    return counter_find(segment, stored.text, strlen(stored.text), &index, &generation) ==
               SLOTSHARE_OK &&
           rate_claim_capacity(&segment->counters[index]) > 0;
}

/* Return why a limit without room refuses, if it is neither closed nor too small. */
static enum slotshare_refusal decide_by_usage(const struct segment *segment, bool has_session,
                                              const struct slotshare_limit *limit,
                                              const struct decision_facts *facts) {
    const int events = (int)facts->events;
    const bool is_cut_off = facts->is_shared && !has_session;
    const bool is_share_used = limit->in_use > 0 && limit->in_use + events > limit->share;
    const bool is_time_known =
        limit->seconds != 0 && limit->retry_ms != 0 && limit->retry_ms != UINT64_MAX;

    if (is_cut_off && events > limit->share && events > limit->reserve) {
        return SLOTSHARE_REFUSAL_NO_SESSION;
    }
    if (!is_cut_off && limit->cluster_in_use + events > limit->limit) {
        return SLOTSHARE_REFUSAL_FULL;
    }

    /* A rate limit can refuse for a time although this host has not used its share. */
    if (is_time_known && !is_share_used) {
        if (limit->retry_ms == RATE_STORING_MS) {
            return SLOTSHARE_REFUSAL_NOT_STORED;
        }
        return is_claimed(segment, limit->counter) ? SLOTSHARE_REFUSAL_CLAIMED
                                                   : SLOTSHARE_REFUSAL_AFTER_START;
    }

    if (is_cut_off) {
        return SLOTSHARE_REFUSAL_NO_SESSION;
    }
    return facts->is_shared ? SLOTSHARE_REFUSAL_SHARE : SLOTSHARE_REFUSAL_FULL;
}

enum slotshare_refusal refusal_decide(const struct segment *segment,
                                      const struct slotshare_explanation *why,
                                      const struct slotshare_limit *limit,
                                      const struct decision_facts *facts) {
    if (facts->has_room) {
        return limit->would_admit ? SLOTSHARE_REFUSAL_NONE : SLOTSHARE_REFUSAL_TABLE_FULL;
    }
    if (!limit->would_admit && caps_node_is_drained(segment)) {
        return SLOTSHARE_REFUSAL_DRAINED;
    }
    if (limit->limit == SLOTSHARE_UNLIMITED) {
        return SLOTSHARE_REFUSAL_SHARE; /* a change of the rules has not given it one yet */
    }
    if (facts->closed[0] != '\0') {
        return SLOTSHARE_REFUSAL_HOURS;
    }
    if (limit->limit == 0) {
        return counter_is_of_pause(limit->counter) ? SLOTSHARE_REFUSAL_PAUSED
                                                   : SLOTSHARE_REFUSAL_CLOSED;
    }
    if (facts->too_small) {
        return SLOTSHARE_REFUSAL_RECIPIENTS;
    }
    return decide_by_usage(segment, why->session != 0, limit, facts);
}

enum slotshare_refusal refusal_of_explained_limit(const struct segment *segment,
                                                  const struct slotshare_explanation *why,
                                                  const struct slotshare_limit *limit,
                                                  uint32_t recipients) {
    struct ruleset_match match;
    struct counter_setup setup;
    struct decision_facts facts = {.events = 1}; /* if the limit has been removed since */

    if (pacing_find_by_name(segment, limit->counter) != NULL) {
        return SLOTSHARE_REFUSAL_PACE;
    }

    if (caps_get_setup_and_rule(segment, counter_as_stored(segment, limit->counter).text, &match,
                                &setup)) {
        refusal_find_facts(segment, &match, &setup, recipients, &facts);
    }
    facts.has_room = refusal_limit_has_room(limit, facts.events);
    return refusal_decide(segment, why, limit, &facts);
}
