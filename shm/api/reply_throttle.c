/* SPDX-License-Identifier: MIT */
/*
 * Throttle a counter because of the replies that are about it. A *throttle* is a temporary lower
 * limit. It is either *adaptive*, and learns how many connections the receiver accepts, or a
 * *penalty*, which allows a fixed percentage of the open connections.
 *
 * reply_record_and_throttle() takes these steps:
 *
 *   1. It ignores the reply if must_ignore_reply() says so.
 *   2. It completes the reply's *report*, and stores that in the ring (reply_ring.c).
 *   3. compute_lower_throttle() weighs the reports in the ring, and computes the new limit.
 *   4. apply_lower_throttle() stores and enforces that limit.
 */
#include "shm/api/reply_throttle.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "conf/backoff/classify_reply.h"
#include "shm/api/reply_ring.h"
#include "shm/limits/caps.h"
#include "shm/table/counter.h"
#include "shm/wait/wait.h"

bool back_off_apply(const struct segment *segment, uint32_t index,
                    const struct conf_override *throttle, bool received) {
    if (!throttle_store(segment, index, throttle, received)) {
        return false;
    }

    caps_apply_throttle(segment, index);
    doorbell_ring(segment->header);
    return true;
}

/* Return whether replies may lower this limit. They may not if back_off is off or an operator
 * has overridden it. Nor may they if it is 0, because a closed limit says nothing about what was
 * open before it closed. */
static bool replies_may_throttle(const struct ruleset_match *match) {
    return !match->overridden && match->limit != 0 && match->back_off.seconds != 0;
}

/* Add the cause and the wall-clock times to a throttle that back_off_lower_limit() has computed. */
static void note_cause_of_throttle(struct conf_override *throttle, const char *node,
                                   const struct report *report) {
    throttle->lowered.at = (uint64_t)time(NULL);
    throttle->until = throttle->lowered.at + back_off_step_ms(throttle) / 1000;
    (void)snprintf(throttle->lowered.node, sizeof throttle->lowered.node, "%.*s",
                   SLOTSHARE_BINDING_MAX, node);
    memcpy(throttle->lowered.reply, report->reply, sizeof report->reply);
}

/* What the stored throttle of a counter means for a new reply. */
struct throttle_status {
    bool is_in_force;
    /* It is in force and adaptive, and so is the configured back-off. Each reply changes it. */
    bool is_learning;
    uint64_t hold_down_end; /* earlier replies do not count; 0: all do */
};

/* Return whether a reply is neither recorded nor acted on.
 * @param stored  the counter's throttle, which is read only if it is in force */
static bool must_ignore_reply(const struct ruleset_match *match, const struct conf_override *stored,
                              const struct throttle_status *status, const struct report *report) {
    if (!replies_may_throttle(match)) {
        return true;
    }
    if (status->is_in_force && !conf_override_is_back_off(stored)) {
        return true; /* an operator has set it */
    }
    if (report->at < status->hold_down_end) {
        return true;
    }

    /* Only the node that got the reply lets its throttle learn from it. */
    return status->is_learning && report->node != FROM_WORKER;
}

/* Return the lower of a throttle's limit and the configured one. Either may be unlimited. */
static int32_t lower_of_limits(const struct conf_override *throttle,
                               const struct ruleset_match *match) {
    return cap_decode_limit(
        cap_min(cap_encode_limit(throttle->limit), cap_encode_limit(match->limit)));
}

/* Give a report and its refusal the higher of their two numbers of open connections. A report from
 * a bridge can know of more than this node does. */
static void merge_open_connections(struct report *report, struct back_off_refusal *refusal) {
    report->in_use = MAX(report->in_use, refusal->open);
    refusal->open = report->in_use;
}

/* Count this node's accepted connections for the refusal. The report gets that number only if it is
 * a worker's, about a shared counter whose back-off is adaptive. */
static void add_accepted_connections(const struct segment *segment, uint32_t index, int32_t limit,
                                     struct report *report, struct back_off_refusal *refusal) {
    refusal->accepted = reply_ring_count_accepted(segment, index, report, limit);
    if (refusal->shared && back_off_is_adaptive(refusal->by) && report->node == FROM_WORKER) {
        report->accepted = report_encode_optional(refusal->accepted);
    }
}

/* Return the time from which on the reports in the ring count towards a throttle. */
static uint64_t start_of_evidence(const struct throttle_status *status, uint64_t now) {
    if (now > status->hold_down_end + REFUSAL_LIFETIME_MS) {
        return now - REFUSAL_LIFETIME_MS;
    }
    return status->hold_down_end;
}

/* Compute the throttle that a recorded reply calls for. A learning throttle takes each reply as it
 * is. Any other needs enough reports in the ring, and starts from the most open connections that
 * one of them has seen.
 * @param throttle  the baseline; gets the new throttle
 * @return false: the limit stays as it is */
static bool compute_lower_throttle(const struct segment *segment, const struct report *report,
                                   const struct throttle_status *status, uint64_t now,
                                   struct back_off_refusal *refusal,
                                   struct conf_override *throttle) {
    bool has_evidence = true;
    if (!status->is_learning) {
        has_evidence = reply_ring_weigh_refusals(segment, report->counter,
                                                 start_of_evidence(status, now), &refusal->open);
    }
    refusal->open = cap_min(refusal->open, CONF_LIMIT_MAX);
    if (!has_evidence) {
        return false;
    }

    return back_off_lower_limit(throttle, refusal);
}

/* Store and enforce a throttle that compute_lower_throttle() has made. That of a limit which is
 * only observed is stored as over, so that it refuses nothing, but the log shows it. */
static void apply_lower_throttle(const struct segment *segment, const struct ruleset_match *match,
                                 uint32_t index, const char *node, const struct report *report,
                                 struct conf_override *throttle) {
    throttle->over = match->observed;
    throttle->lowered.goal = match->limit;
    note_cause_of_throttle(throttle, node, report);
    if (!back_off_apply(segment, index, throttle, /* received = */ false)) {
        caps_apply_throttle(segment, index);
    }
}

void reply_record_and_throttle(const struct segment *segment, const struct ruleset *rules,
                               const struct ruleset_match *match, uint32_t index, const char *node,
                               struct report *report) {
    struct conf_override throttle;
    const bool is_stored = throttle_read(segment, index, &throttle);
    struct throttle_status status = {.is_in_force = is_stored && !throttle.over};
    const uint64_t now = clock_boot();
    if (is_stored) {
        status.hold_down_end = reply_hold_down_end(&throttle, match->observed);
    }

    struct back_off_refusal refusal = {.by = match->back_off,
                                       .open = throttle_count_open_connections(segment, index),
                                       .shared = ruleset_summary(rules).clustered &&
                                                 !conf_is_per_node(match->option) &&
                                                 !match->observed,
                                       .now = now};
    status.is_learning = status.is_in_force && back_off_is_adaptive(throttle.lowered.by) &&
                         back_off_is_adaptive(refusal.by);

    if (must_ignore_reply(match, &throttle, &status, report)) {
        caps_apply_throttle(segment, index); /* the process that stored it may have died first */
        return;
    }

    /* From here on, `throttle` is the new one. It begins as the throttle in force, or else as the
     * configured limit. Even a failed read has set `last.version`. */
    if (!status.is_in_force) {
        throttle = (struct conf_override){.limit = match->limit, .last = throttle.last};
    }
    throttle.limit = lower_of_limits(&throttle, match);

    merge_open_connections(report, &refusal);
    report->counter = counter_unique_id(segment, index);
    add_accepted_connections(segment, index, throttle.limit, report, &refusal);
    reply_ring_store(segment, report, now);

    if (!compute_lower_throttle(segment, report, &status, now, &refusal, &throttle)) {
        caps_apply_throttle(segment, index); /* so that report->accepted takes effect */
        return;
    }
    apply_lower_throttle(segment, match, index, node, report, &throttle);
}

/* Return whether the configuration still lets a throttle that replies have caused lower this
 * limit. */
static bool config_allows_throttle(const struct ruleset_match *match,
                                   const struct conf_override *throttle) {
    if (match->overridden || match->observed || match->back_off.seconds == 0) {
        return false;
    }
    return back_off_applies_to_window(match->seconds, throttle->lowered.by);
}

/* Raise a first penalty that has just begun, if the other nodes had more connections open.
 * @param throttle  a copy of found->override, which this changes
 * @return whether a raised throttle was stored */
static bool raise_first_penalty(const struct segment *segment, const struct throttle_entry *found,
                                const struct ruleset_match *match, struct conf_override *throttle) {
    const bool is_first_penalty = throttle->lowered.times == 1 && throttle->lowered.bad == 0;
    if (!is_first_penalty ||
        (int64_t)clock_boot() >= back_off_step_began_ms(throttle) + BACK_OFF_SUM_MS) {
        return false;
    }

    const uint32_t open = cap_min(throttle_count_open_connections(segment, found->index),
                                  cap_encode_limit(match->limit));
    throttle->limit = (int32_t)((uint64_t)open * throttle->lowered.by.percent / 100);
    if (throttle->limit <= found->override.limit) {
        return false;
    }
    return back_off_apply(segment, found->index, throttle, /* received = */ false);
}

bool back_off_correct_throttle(const struct segment *segment, const struct throttle_entry *found) {
    struct conf_override throttle = found->override;
    struct ruleset_match match;
    uint64_t rules_generation;

    if (throttle.over || !conf_override_is_back_off(&throttle)) {
        return false;
    }

    /* End a throttle that the configuration no longer allows. */
    if (caps_resolve_counter(segment, throttle.counter, &match, &rules_generation) !=
            SLOTSHARE_OK ||
        !config_allows_throttle(&match, &throttle)) {
        throttle = (struct conf_override){.over = true, .last = throttle.last};
        return back_off_apply(segment, found->index, &throttle, /* received = */ false);
    }

    /* Let an adaptive throttle learn from the connections that are open now. */
    if (back_off_is_adaptive(throttle.lowered.by)) {
        const bool changed = throttle_note_open_connections(segment, found->index);
        if (changed) {
            caps_apply_throttle(segment, found->index);
        }
        return changed;
    }

    return raise_first_penalty(segment, found, &match, &throttle);
}

bool reply_is_answered_by_throttle(const struct ruleset_match *match, bool is_too_fast) {
    return !back_off_is_adaptive(match->back_off) ||
           (!is_too_fast && !conf_is_rate_limit(match->option));
}

void back_off_add_reported_reply(const struct segment *segment, uint32_t index, const char *node,
                                 const struct back_off_report *report) {
    const uint64_t now = clock_boot();
    const struct ruleset rules = segment_rules(segment, NULL);
    struct ruleset_match match;
    struct report stored = {.tag = report->connection,
                            .at = now > report->age_ms ? now - report->age_ms : 0,
                            .node = FROM_BRIDGE,
                            .in_use = report->in_use};

    back_off_sanitize_reply(stored.reply, report->reply);
    if (ruleset_resolve_counter(&rules, report->counter, &match) != SLOTSHARE_OK ||
        back_off_score_limit_to_throttle(&rules, &match, /* fast = */ true,
                                         /* is_relay = */ false) == 0) {
        return;
    }

    /* Only the beginning of the reply is known here. Unless that clearly means "too many", treat it
     * as "too fast". An adaptive throttle then ignores it, and the host that got it decides. */
    const enum reply_meaning meaning = reply_classify(&rules, stored.reply, NULL);
    if (reply_is_answered_by_throttle(&match, meaning != REPLY_TOO_MANY)) {
        reply_record_and_throttle(segment, &rules, &match, index, node, &stored);
    }
}
