/* SPDX-License-Identifier: MIT */
/*
 * Turn a receiver's complaints into throttles. A *throttle* is a temporary lower limit of one
 * counter. It is either *adaptive*, and learns how many connections the receiver accepts, or a
 * *penalty*, which allows a fixed percentage of the open connections. A *pace* spaces out the mail
 * to a receiver instead (pacing.h).
 *
 * A reply takes these steps:
 *
 *   1. report_reply() classifies it as "too many", "too fast", "blocked" or none of them.
 *   2. throttle_for_reply() chooses the limit that it is probably about, or else the pace.
 *   3. record_reply_and_throttle() stores it as a *report* in the segment's ring of REPORTS rows,
 *      and throttles the counter if the ring has enough recent reports about it.
 *
 * Any process writes the ring without a lock, so readers work on copies of its rows. In a report
 * (layout.h), `record` and `accepted` are stored plus 1, so that 0 can mean none. A report that
 * a bridge has added is not forwarded to other nodes again.
 */
#include "shm/api/report_reply.h"

#include <stdio.h>
#include <time.h>

#include "base/macros.h"
#include "conf/backoff/classify_reply.h"
#include "conf/base/name.h"
#include "shm/api/handle.h"
#include "shm/api/pacing.h"
#include "shm/api/report_blocked.h"
#include "shm/limits/caps.h"
#include "shm/limits/recount.h"
#include "shm/segment/atomic_copy.h"
#include "shm/table/counter.h"
#include "shm/table/slot.h"
#include "shm/wait/wait.h"

enum {
    REFUSALS_NEEDED = 3,        /* the refused connections that cause a throttle */
    REFUSALS_NEEDED_OF_FEW = 2, /* the same, if at most FEW_CONNECTIONS are open */
    FEW_CONNECTIONS = 5,
    REFUSAL_LIFETIME_MS = 300000, /* how long a refusal counts towards a throttle */
    HOLD_DOWN_MS = 60000,         /* the longest hold-down time, before it doubles */
    QUICK_PENALTIES = 4,          /* each further penalty in a row doubles the hold-down time */
    SLOWEST_PENALTY = 12,         /* the penalty in a row at which the doubling stops */
    STRIKES_OF_A_RATE = 4, /* refusals in a row that show a limit on the rate of connections */
};

/* The values of report.node. */
enum { FROM_WORKER = 0, FROM_BRIDGE = 1 };

/* report.record and report.accepted are stored plus 1, so that 0 can mean none. */
static inline uint32_t report_encode_optional(uint32_t value) {
    return value + 1;
}

/* Return the slot record of a report's connection; UINT32_MAX, which no held slot has: none. */
static uint32_t slot_record_of(const struct report *report) {
    return report->record - 1;
}

/* Return the index of the counter that a report is about. The lower half of counter_unique_id() is
 * that index plus 1. The counter may have been evicted since. */
static uint32_t counter_index_of(const struct report *report) {
    return (uint32_t)report->counter - 1;
}

/* ---- deciding ---- */

/* Go through the reports about a counter from the time `since` on.
 * @param counter_id  its counter_unique_id()
 * @param open        its open connections; raised to the highest number that a report has seen
 * @return whether enough different connections were refused for a throttle */
static bool reply_ring_weigh_refusals(const struct segment *segment, uint64_t counter_id,
                                      uint64_t since, uint32_t *open) {
    uint64_t refused_tags[REFUSALS_NEEDED];
    uint32_t refused = 0;

    for (uint32_t i = 0; i < REPORTS; i++) {
        struct report report;
        if (atomic_copy_load_row(&report, segment->reports[i].word, sizeof report) == 0 ||
            report.counter != counter_id || report.at < since) {
            continue;
        }

        *open = MAX(report.in_use, *open);

        /* Each connection counts once, however often it was refused. */
        bool is_repeat = false;
        for (uint32_t t = 0; t < refused; t++) {
            if (!is_repeat && refused_tags[t] == report.tag) {
                is_repeat = true;
            }
        }
        if (!is_repeat && refused < REFUSALS_NEEDED) {
            refused_tags[refused] = report.tag;
            refused++;
        }
    }

    /* A sender with few connections does not try often enough to get more refusals in time. */
    const uint32_t needed = *open <= FEW_CONNECTIONS ? REFUSALS_NEEDED_OF_FEW : REFUSALS_NEEDED;
    return refused >= needed;
}

/* Return how many of this node's open connections under a counter the receiver has not refused.
 * @param latest  the report that is being made, which is not in the ring yet
 * @param limit   the counter's limit in force, which may be SLOTSHARE_UNLIMITED */
static uint32_t reply_ring_count_accepted(const struct segment *segment, uint32_t index,
                                          const struct report *latest, int32_t limit) {
    uint32_t refused_records[REPORTS + 1] = {latest->record};
    uint32_t refused = latest->record != 0 ? 1 : 0;

    /* Collect the slot records of the refused connections that are still open, each only once. */
    for (uint32_t i = 0; i < REPORTS; i++) {
        struct report report;
        bool is_refused =
            atomic_copy_load_row(&report, segment->reports[i].word, sizeof report) != 0 &&
            report.counter == latest->counter && report.at + REFUSAL_LIFETIME_MS > latest->at &&
            slot_is_held(segment,
                         (slotshare_slot){.record = slot_record_of(&report), .tag = report.tag});
        for (uint32_t r = 0; r < refused; r++) {
            if (is_refused && refused_records[r] == report.record) {
                is_refused = false; /* it is in the list already */
            }
        }
        if (is_refused) {
            refused_records[refused] = report.record;
            refused++;
        }
    }

    /* The cast makes SLOTSHARE_UNLIMITED the highest number, which in_use never reaches. */
    const uint32_t in_use = (uint32_t)counter_in_use(segment, &segment->counters[index]);
    if (refused == 0 && in_use >= (uint32_t)limit) {
        refused = 1; /* the refused slot was released, and the next connection has taken it */
    }
    return in_use > refused ? cap_min(in_use - refused, CONF_LIMIT_MAX) : 0;
}

/* Return the time from which replies count again after this throttle, on clock_boot().
 * @param observed  the counter's limit is not enforced */
static uint64_t reply_hold_down_end(const struct conf_override *throttle, bool observed) {
    /* throttle->ms is the end of its present step, or of its tombstone. */
    const uint64_t step_ms =
        throttle->over ? throttle_tombstone_ms(throttle) : back_off_step_ms(throttle);
    const uint64_t began = throttle->ms > step_ms ? throttle->ms - step_ms : 0;

    if (throttle->over || back_off_state_of(throttle) == BACK_OFF_PROBING ||
        back_off_is_adaptive(throttle->lowered.by)) {
        return began + (observed ? HOLD_DOWN_MS : 0);
    }

    /* After a penalty, wait an eighth of its step, and longer if it is one of many in a row. */
    const uint32_t penalties = MIN(throttle->lowered.times, SLOWEST_PENALTY);
    const uint64_t hold_down_ms = MIN(step_ms / 8, HOLD_DOWN_MS);
    const uint32_t doublings = penalties > QUICK_PENALTIES ? penalties - QUICK_PENALTIES : 0;
    return began + (hold_down_ms << doublings);
}

/* Return whether the reply in a row of the ring can still lead to a throttle. */
static bool reply_can_still_throttle(const struct segment *segment, uint32_t row, uint64_t now) {
    struct report report;
    struct conf_override throttle;
    if (atomic_copy_load_row(&report, segment->reports[row].word, sizeof report) == 0 ||
        report.at + REFUSAL_LIFETIME_MS < now) {
        return false;
    }

    /* Its counter must still exist, and the reply must be later than any hold-down time. */
    const uint32_t index = counter_index_of(&report);
    return counter_at(segment, index) != NULL &&
           counter_unique_id(segment, index) == report.counter &&
           (!throttle_read(segment, index, &throttle) ||
            report.at > reply_hold_down_end(&throttle, /* observed = */ false));
}

uint32_t back_off_count_unexpired_replies(const struct segment *segment) {
    const uint64_t now = clock_boot();
    uint32_t count = 0;

    for (uint32_t row = 0; row < REPORTS; row++) {
        if (reply_can_still_throttle(segment, row, now)) {
            count++;
        }
    }
    return count;
}

/* Take the number of a new report, which also selects its row. Skip the rows whose replies can
 * still throttle, unless all can. */
static uint64_t claim_row_in_reply_ring(const struct segment *segment, uint64_t now) {
    uint64_t number = 0;

    for (uint32_t i = 0; i <= REPORTS; i++) {
        /* relaxed: any number that no other report has. Two processes write the same row only if
         * REPORTS numbers came in between. At worst, a connection counts for another counter. */
        number = atomic_fetch_add_explicit(&segment->header->reports, 1, memory_order_relaxed) + 1;
        if (!reply_can_still_throttle(segment, (uint32_t)(number % REPORTS), now)) {
            break;
        }
    }
    return number;
}

/* Store a complete report, and wake the bridge, which forwards it. */
static void reply_ring_store(const struct segment *segment, const struct report *report,
                             uint64_t now) {
    const uint64_t number = claim_row_in_reply_ring(segment, now);

    atomic_copy_store_row(segment->reports[number % REPORTS].word, number, report, sizeof *report);
    doorbell_ring(segment->header);
}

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

/* Ignore a reply to a counter, or record it, or record it and throttle the counter. In all three
 * cases, the counter's cap is brought up to date.
 * @param node    the member that got the reply
 * @param report  is completed here */
static void record_reply_and_throttle(const struct segment *segment, const struct ruleset *rules,
                                      const struct ruleset_match *match, uint32_t index,
                                      const char *node, struct report *report) {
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

/* ---- reporting ---- */

/* Set *has_limit if one of `matches` is a limit other than a quota. Otherwise leave it as it is. */
static void note_limit_other_than_quota(const struct ruleset_matches *matches, bool *has_limit) {
    for (uint32_t i = 0; i < matches->count; i++) {
        const struct ruleset_match *match = &matches->match[i];
        const bool is_quota = match->back_off.seconds != 0 &&
                              !back_off_applies_to_window(match->seconds, match->back_off);
        *has_limit = *has_limit || (match->limit >= 0 && !is_quota);
    }
}

/* Find the limit among `matches` that a reply fits best. Of rate limits that fit equally, that with
 * the shortest window wins.
 * @param has_limit  whether something other than a quota limits the mail, by these matches or those
 *                   of an earlier call. If not, a counter of open connections is a candidate even
 *                   without a limit
 * @param best       gets the limit, unless the result is 0
 * @return how well it fits, as back_off_score_limit_to_throttle(); 0: none fits */
static unsigned choose_limit_to_throttle(const struct ruleset *rules,
                                         const struct ruleset_matches *matches, bool is_too_fast,
                                         bool is_relay, bool *has_limit,
                                         const struct ruleset_match **best) {
    note_limit_other_than_quota(matches, has_limit);

    unsigned best_score = 0;
    for (uint32_t i = 0; i < matches->count; i++) {
        const struct ruleset_match *match = &matches->match[i];
        const bool is_candidate = match->limit >= 0 || (!*has_limit && match->option == CONF_OPEN);

        unsigned score = 0;
        if (is_candidate) {
            score = back_off_score_limit_to_throttle(rules, match, is_too_fast, is_relay);
        }

        const bool has_shorter_window =
            score == best_score && score > 0 && match->seconds < (*best)->seconds;
        if (score > best_score || has_shorter_window) {
            *best = match;
        }
        best_score = MAX(score, best_score);
    }
    return best_score;
}

/* Return whether a complaint about this limit leads to a throttle, and not to a pace. A penalty
 * answers every complaint. An adaptive throttle can learn only a number of open connections. */
static bool reply_is_answered_by_throttle(const struct ruleset_match *match, bool is_too_fast) {
    return !back_off_is_adaptive(match->back_off) ||
           (!is_too_fast && !conf_is_rate_limit(match->option));
}

/* Return whether a report is a *strike*: a temporary refusal under a counter that is or was
 * throttled, while the receiver accepts no connection at all.
 * @param in_use    this node's connections under the counter
 * @param throttle  gets the counter's throttle, if the result is true */
static bool is_strike(const struct segment *segment, uint32_t index, uint32_t in_use,
                      const struct report *report, struct conf_override *throttle) {
    const bool is_permanent = report->reply[0] == '5';
    if (is_permanent || !throttle_read(segment, index, throttle)) {
        return false;
    }

    const int32_t limit = throttle->over ? SLOTSHARE_UNLIMITED : throttle->limit;
    if (throttle_count_open_connections(segment, index) > in_use) {
        return false; /* other nodes have connections open */
    }
    return reply_ring_count_accepted(segment, index, report, limit) == 0;
}

/* Act on a reply about a counter whose back-off is adaptive, if it is a strike. Some receivers use
 * the same words for a limit on the rate of connections as for one on their number, so each strike
 * also counts against the pace. STRIKES_OF_A_RATE in a row show such a receiver. What the throttle
 * has learned is wrong then, so it is ended.
 * @param report  gets the counter's id
 * @return true: the pace alone answers the reply; false: the reply must go to the throttle */
static bool add_strike_if_none_is_accepted(const struct segment *segment,
                                           const struct slotshare_connection *connection,
                                           uint32_t index, struct pacing_reply full_reply,
                                           struct report *report) {
    struct conf_override throttle;
    const uint32_t in_use = (uint32_t)counter_in_use(segment, &segment->counters[index]);

    report->counter = counter_unique_id(segment, index);
    if (!is_strike(segment, index, in_use, report, &throttle)) {
        return false;
    }
    if (pacing_note_refusal(segment, connection, report, full_reply, /* is_block = */ false) <
        STRIKES_OF_A_RATE) {
        return false;
    }

    if (!throttle.over && back_off_is_adaptive(throttle.lowered.by)) {
        throttle = (struct conf_override){.over = true, .last = throttle.last};
        (void)back_off_apply(segment, index, &throttle, /* received = */ false);
    }
    return true;
}

/* The two sets of limits that a reply can be about. */
enum { OF_CONNECTION, OF_MESSAGE, LIMIT_SETS };

_Static_assert(OF_CONNECTION == 0 && LIMIT_SETS == 2, "OF_MESSAGE - set is the other set");

/* Answer a complaint. A set *takes* it if its best limit fits at least as well as that of the other
 * set, and reply_is_answered_by_throttle() holds. The first case that applies decides:
 *
 *   a set takes it                         the throttle of its best limit; both sets can take it
 *   it is "too fast", or some limit fits   the pace
 *   otherwise                              nothing
 *
 * @return SLOTSHARE_OK; as caps_resolve_connection() */
static int throttle_for_reply(const struct segment *segment,
                              const struct slotshare_connection *connection, bool is_too_fast,
                              struct pacing_reply full_reply, const struct report *report) {
    struct ruleset_matches matches[LIMIT_SETS];
    const struct ruleset_match *best[LIMIT_SETS] = {NULL, NULL};
    unsigned score[LIMIT_SETS];
    bool has_limit = false;
    struct ruleset rules; /* of the last lookup; the same for both, unless a reload intervenes */

    /* Find the best limit of each set. The message's come first, because whether they limit
     * anything decides if a connection's counter without a limit is a candidate. */
    for (int set = OF_MESSAGE; set >= OF_CONNECTION; set--) {
        uint64_t rules_generation;
        const int result = caps_resolve_connection(segment, connection, set != OF_CONNECTION,
                                                   &matches[set], &rules_generation);
        if (result != SLOTSHARE_OK) {
            return result;
        }

        rules = segment_rules_of_generation(segment, rules_generation);
        score[set] = choose_limit_to_throttle(&rules, &matches[set], is_too_fast,
                                              full_reply.is_relay, &has_limit, &best[set]);
    }

    /* Throttle the better of the two, or both. The pace is for a reply that no throttle answers. */
    bool needs_pace = is_too_fast || best[OF_CONNECTION] != NULL || best[OF_MESSAGE] != NULL;
    for (int set = 0; set < LIMIT_SETS; set++) {
        const int other_set = OF_MESSAGE - set;
        struct report own_report = *report;
        uint32_t index;
        uint32_t generation;
        if (best[set] == NULL || score[set] < score[other_set]) {
            continue;
        }
        if (!reply_is_answered_by_throttle(best[set], is_too_fast)) {
            continue;
        }

        /* A throttle answers this reply, even if there is no counter to store it against. */
        needs_pace = false;
        if (counter_find(segment, best[set]->counter, best[set]->length, &index, &generation) !=
            SLOTSHARE_OK) {
            continue;
        }

        /* A receiver that turns out to limit the rate of connections gets only a pace. */
        if (back_off_is_adaptive(best[set]->back_off) &&
            add_strike_if_none_is_accepted(segment, connection, index, full_reply, &own_report)) {
            continue;
        }
        record_reply_and_throttle(segment, &rules, best[set], index, ruleset_summary(&rules).node,
                                  &own_report);
    }

    if (needs_pace) {
        (void)pacing_note_refusal(segment, connection, report, full_reply, /* is_block = */ false);
    }
    return SLOTSHARE_OK;
}

/* Classify a reply, and act on it.
 * @param report  has only `tag` and `record`, which identify the connection
 * @return as slotshare_report_closed() */
static int report_reply(slotshare *handle, const struct slotshare_connection *connection,
                        struct report report, bool is_relay, const char *reply) {
    if (connection == NULL || reply == NULL) {
        return SLOTSHARE_EINVAL;
    }
    if (handle->segment.read_only) {
        return SLOTSHARE_EREADONLY;
    }

    const struct segment *segment = &handle->segment;
    const struct ruleset rules = segment_rules(segment, NULL);
    /* If two reloads replace this rule set meanwhile, one reply is misread. */
    const enum reply_meaning meaning = reply_classify(&rules, reply, NULL);
    const bool is_too_fast = meaning == REPLY_TOO_FAST;

    report.at = clock_boot();
    back_off_sanitize_reply(report.reply, reply);
    const struct pacing_reply full_reply = {.text = reply, .is_relay = is_relay};

    struct ruleset_matches unused;
    int result;
    if (is_too_fast || meaning == REPLY_TOO_MANY) {
        result = throttle_for_reply(segment, connection, is_too_fast, full_reply, &report);
    } else {
        /* Only check the connection's names, so that the errors are the same for all replies. */
        result =
            caps_resolve_connection(segment, connection, /* is_message = */ false, &unused, NULL);
    }
    if (result != SLOTSHARE_OK) {
        return result;
    }

    if (meaning == REPLY_BLOCKED) {
        blocking_receiver_record(segment, connection, reply);
        if (reply[0] == '4') { /* a temporary block also slows the mail */
            (void)pacing_note_refusal(segment, connection, &report, full_reply,
                                      /* is_block = */ true);
        }
    }

    if (is_too_fast) {
        return SLOTSHARE_REPLY_TOO_FAST;
    }
    return meaning == REPLY_TOO_MANY ? SLOTSHARE_REPLY_TOO_MANY : SLOTSHARE_REPLY_OTHER;
}

int slotshare_report_for(slotshare *handle, const slotshare_slot *slot,
                         const struct slotshare_connection *connection, unsigned flags,
                         const char *reply) {
    const unsigned known_flags = SLOTSHARE_REPORT_RELAY | SLOTSHARE_REPORT_ACCEPTED;
    if (handle == NULL || (flags & ~known_flags) != 0) {
        return SLOTSHARE_EINVAL;
    }
    if (slot != NULL && !slot_is_held(&handle->segment, *slot)) {
        return SLOTSHARE_ESTALE;
    }
    if ((flags & SLOTSHARE_REPORT_ACCEPTED) != 0) {
        return blocking_receiver_forget(&handle->segment, connection);
    }

    struct report report = {0};
    if (slot != NULL) {
        report.tag = slot->tag;
        report.record = report_encode_optional((uint32_t)slot->record);
    } else {
        /* Without a slot, the number of the latest report identifies the connection. Reports that
         * are made at the same moment can get the same one, and then count as one connection.
         * relaxed: no other data depends on it */
        report.tag = atomic_load_explicit(&handle->segment.header->reports, memory_order_relaxed);
    }
    return report_reply(handle, connection, report, (flags & SLOTSHARE_REPORT_RELAY) != 0, reply);
}

int slotshare_report(slotshare *handle, slotshare_slot slot, const char *reply) {
    char names[SLOTSHARE_NAMES_MAX + 3]; /* the room that connection_names_read() needs */
    struct slotshare_connection connection;

    if (handle == NULL) {
        return SLOTSHARE_EINVAL;
    }
    if (!connection_names_read(&handle->segment, slot, names, &connection)) {
        return SLOTSHARE_ESTALE;
    }
    return slotshare_report_for(handle, &slot, &connection, /* flags = */ 0, reply);
}

int slotshare_report_closed(slotshare *handle, const struct slotshare_connection *connection,
                            const char *reply) {
    return slotshare_report_for(handle, /* slot = */ NULL, connection, /* flags = */ 0, reply);
}

/* ---- in a cluster ---- */

/* Return whether the counter of a report still exists, and is one that the cluster shares.
 * @param name  gets the counter's name */
static bool read_shared_counter_name(const struct segment *segment, uint32_t index,
                                     const struct report *report, char *name) {
    if (counter_at(segment, index) == NULL || counter_name(segment, index, name) <= 0) {
        return false;
    }
    return counter_unique_id(segment, index) == report->counter && name_is_shared_counter(name);
}

void back_off_visit_new_replies(const struct segment *segment, uint64_t *seen,
                                back_off_visitor visit, void *arg) {
    /* relaxed: a report that is still being written is lost, like a message */
    const uint64_t last = atomic_load_explicit(&segment->header->reports, memory_order_relaxed);
    const uint64_t now = clock_boot();

    for (uint32_t i = 0; last != *seen && i < REPORTS; i++) {
        struct report report;
        char name[SLOTSHARE_COUNTER_MAX + 1];
        const uint64_t number =
            atomic_copy_load_row(&report, segment->reports[i].word, sizeof report);
        const uint32_t index = counter_index_of(&report);
        report.reply[CONF_REPLY_MAX] = '\0';

        /* Visit only new reports of this host's own workers. */
        if (number <= *seen || number > last || report.node != FROM_WORKER) {
            continue;
        }
        if (read_shared_counter_name(segment, index, &report, name)) {
            visit(&(struct back_off_report){.counter = name,
                                            .in_use = cap_min(report.in_use, CONF_LIMIT_MAX),
                                            .connection = report.tag,
                                            .age_ms = now > report.at ? now - report.at : 0,
                                            .reply = report.reply},
                  arg);
        }
    }
    *seen = last;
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
        record_reply_and_throttle(segment, &rules, &match, index, node, &stored);
    }
}
