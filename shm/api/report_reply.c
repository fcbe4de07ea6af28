/* SPDX-License-Identifier: MIT */
/* Record receivers' complaints in the segment's ring of replies, choose the limit that each is
 * about, and throttle it when there are enough. The header has the rules. */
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
    REFUSALS_NEEDED = 3,        /* so many connections must be refused before a throttle */
    FEW_CONNECTIONS = 5,        /* but if at most so many are open, */
    REFUSALS_NEEDED_OF_FEW = 2, /* so many are enough */
    WITHIN_MS = 300000,         /* a refusal counts for so long */
    HOLD_DOWN_MS = 60000,       /* the longest hold-down time, before it doubles */
    QUICK_PENALTIES = 4,        /* each penalty in a row after so many doubles the hold-down time */
    SLOWEST_PENALTY = 12,       /* it stops doubling at this one */
    STRIKES_OF_A_RATE = 4,      /* see pace_if_none_is_accepted() */
};

/* ---- deciding ---- */

/* Return whether enough connections of this counter were refused since then.
 * @param open  the counter's open connections; raised to the most that a reply has seen */
static bool has_enough_refusals_to_throttle(const struct segment *segment, uint64_t counter,
                                            uint64_t since, uint32_t *open) {
    uint64_t tag[REFUSALS_NEEDED];
    uint32_t tags = 0;

    for (uint32_t i = 0; i < REPORTS; i++) {
        struct report note;
        if (atomic_copy_load_row(&note, segment->reports[i].word, sizeof note) == 0 ||
            note.counter != counter || note.at < since) {
            continue;
        }

        *open = MAX(note.in_use, *open);

        /* Each connection counts once, however often it was refused. */
        bool is_repeat = false;
        for (uint32_t t = 0; t < tags; t++) {
            is_repeat = is_repeat || tag[t] == note.tag;
        }
        if (!is_repeat && tags < REFUSALS_NEEDED) {
            tag[tags++] = note.tag;
        }
    }

    /* A sender with few connections does not try often enough to get more refusals in time. */
    return tags >= (*open <= FEW_CONNECTIONS ? REFUSALS_NEEDED_OF_FEW : REFUSALS_NEEDED);
}

/* Return how many of this node's connections to the counter the receiver has not refused. */
static uint32_t count_local_accepted_connections(const struct segment *segment, uint32_t index,
                                                 const struct report *latest, int32_t limit) {
    uint32_t record[REPORTS + 1] = {latest->record};
    uint32_t refused = latest->record != 0;

    /* Collect the slot records of the refused connections that are still open, each only once. */
    for (uint32_t i = 0; i < REPORTS; i++) {
        struct report note;
        bool is_refused =
            atomic_copy_load_row(&note, segment->reports[i].word, sizeof note) != 0 &&
            note.counter == latest->counter && note.at + WITHIN_MS > latest->at &&
            slot_is_held(segment, (slotshare_slot){.record = note.record - 1, .tag = note.tag});
        for (uint32_t r = 0; r < refused; r++) {
            is_refused = is_refused && record[r] != note.record;
        }
        if (is_refused) {
            record[refused++] = note.record;
        }
    }

    const uint32_t in_use = (uint32_t)counter_in_use(segment, &segment->counters[index]);
    if (refused == 0 && in_use >= (uint32_t)limit) {
        refused = 1; /* its slot was released, and the next connection has taken it */
    }
    return in_use > refused ? cap_min(in_use - refused, CONF_LIMIT_MAX) : 0;
}

/* Return the time from which replies count again after this throttle. */
static uint64_t end_of_throttle_hold_down(const struct conf_override *found, bool observed) {
    const uint64_t step = found->over ? throttle_tombstone_ms(found) : back_off_step_ms(found);
    const uint64_t began = found->ms > step ? found->ms - step : 0;

    if (found->over || back_off_state_of(found) == BACK_OFF_PROBING ||
        back_off_is_adaptive(found->lowered.by)) {
        return began + (observed ? HOLD_DOWN_MS : 0);
    }

    /* After a penalty, wait an eighth of its step, and longer if it is one of many in a row. */
    const uint32_t penalties = MIN(found->lowered.times, SLOWEST_PENALTY);
    const uint64_t hold_down_ms = MIN(step / 8, HOLD_DOWN_MS);
    const uint32_t doublings = penalties > QUICK_PENALTIES ? penalties - QUICK_PENALTIES : 0;
    return began + (hold_down_ms << doublings);
}

/* Return whether the reply in a row of the ring can still lead to a throttle. */
static bool reply_can_still_throttle(const struct segment *segment, uint32_t row, uint64_t now) {
    struct report note;
    struct conf_override throttle;
    if (atomic_copy_load_row(&note, segment->reports[row].word, sizeof note) == 0 ||
        note.at + WITHIN_MS < now) {
        return false;
    }

    /* Its counter must still exist, and the reply must be later than any hold-down time. */
    const uint32_t index = (uint32_t)note.counter - 1;
    return counter_at(segment, index) != NULL &&
           counter_unique_id(segment, index) == note.counter &&
           (!throttle_read(segment, index, &throttle) ||
            note.at > end_of_throttle_hold_down(&throttle, false));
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

bool back_off_apply(const struct segment *segment, uint32_t index,
                    const struct conf_override *throttle, bool received) {
    if (!throttle_store(segment, index, throttle, received)) {
        return false;
    }

    caps_apply_throttle(segment, index);
    doorbell_ring(segment->header);
    return true;
}

/* An operator's override is left alone. A closed limit says nothing about what was open before it
 * closed. */
static bool replies_may_throttle(const struct ruleset_match *match) {
    return !match->overridden && match->limit != 0 && match->back_off.seconds != 0;
}

/* Store a reply to a counter, and throttle that counter if there are enough. For a limit that is
 * only observed, store a throttle that is already over, so that the log shows it.
 * @param node  the member that got the reply */
static void record_reply_and_throttle(const struct segment *segment, const struct ruleset *rules,
                                      const struct ruleset_match *match, uint32_t index,
                                      const char *node, struct report *note) {
    struct conf_override next;
    const bool has_throttle = throttle_read(segment, index, &next);
    const bool is_throttled = has_throttle && !next.over;
    const uint64_t now = clock_boot();
    const uint64_t hold_down_end =
        has_throttle ? end_of_throttle_hold_down(&next, match->observed) : 0;
    struct back_off_refusal refusal = {.by = match->back_off,
                                       .open = throttle_count_open_connections(segment, index),
                                       .shared = ruleset_summary(rules).clustered &&
                                                 !conf_is_per_node(match->option) &&
                                                 !match->observed,
                                       .now = now};

    /* A throttle that learns needs no further proof, so only the node that gets a reply acts on
     * it. */
    const bool is_learning =
        is_throttled && back_off_is_adaptive(next.lowered.by) && back_off_is_adaptive(refusal.by);
    if (!replies_may_throttle(match) || (is_throttled && !conf_override_is_back_off(&next)) ||
        note->at < hold_down_end || (is_learning && note->node != 0)) {
        caps_apply_throttle(segment, index); /* in case its process has died before it did so */
        return;
    }

    /* Begin from the throttle in force, but never above the configured limit. */
    if (!is_throttled) {
        next = (struct conf_override){.limit = match->limit, .last = next.last};
    }
    next.limit =
        cap_decode_limit(cap_min(cap_encode_limit(next.limit), cap_encode_limit(match->limit)));

    /* Complete the reply, and put it into the ring. */
    refusal.open = note->in_use = MAX(note->in_use, refusal.open);
    note->counter = counter_unique_id(segment, index);
    refusal.accepted = count_local_accepted_connections(segment, index, note, next.limit);
    if (refusal.shared && back_off_is_adaptive(refusal.by) && note->node == 0) {
        note->accepted = refusal.accepted + 1;
    }
    const uint64_t number = claim_row_in_reply_ring(segment, now);
    atomic_copy_store_row(segment->reports[number % REPORTS].word, number, note, sizeof *note);
    doorbell_ring(segment->header);

    /* Decide, by the replies that are recent and came after the hold-down time. */
    const uint64_t since = now > hold_down_end + WITHIN_MS ? now - WITHIN_MS : hold_down_end;
    const bool is_proven = is_learning || has_enough_refusals_to_throttle(segment, note->counter,
                                                                          since, &refusal.open);
    refusal.open = cap_min(refusal.open, CONF_LIMIT_MAX);
    if (!is_proven || !back_off_lower_limit(&next, &refusal)) {
        caps_apply_throttle(segment, index); /* so that note->accepted takes effect */
        return;
    }

    next.over = match->observed;
    next.lowered.goal = match->limit;
    next.lowered.at = (uint64_t)time(NULL);
    next.until = next.lowered.at + back_off_step_ms(&next) / 1000;
    (void)snprintf(next.lowered.node, sizeof next.lowered.node, "%.*s", SLOTSHARE_BINDING_MAX,
                   node);
    memcpy(next.lowered.reply, note->reply, sizeof note->reply);
    if (!back_off_apply(segment, index, &next, false)) {
        caps_apply_throttle(segment, index);
    }
}

static bool config_allows_throttle(const struct ruleset_match *match,
                                   const struct conf_override *throttle) {
    if (match->overridden || match->observed || match->back_off.seconds == 0) {
        return false;
    }
    return back_off_applies_to_window(match->seconds, throttle->lowered.by);
}

bool back_off_correct_throttle(const struct segment *segment, const struct throttle_entry *found) {
    struct conf_override next = found->override;
    struct ruleset_match match;
    uint64_t rules;

    if (next.over || !conf_override_is_back_off(&next)) {
        return false;
    }

    if (caps_resolve_counter(segment, next.counter, &match, &rules) != SLOTSHARE_OK ||
        !config_allows_throttle(&match, &next)) {
        next = (struct conf_override){.over = true, .last = next.last};
        return back_off_apply(segment, found->index, &next, false);
    }

    if (back_off_is_adaptive(next.lowered.by)) {
        const bool changed = throttle_note_open_connections(segment, found->index);
        if (changed) {
            caps_apply_throttle(segment, found->index);
        }
        return changed;
    }

    /* Raise a first penalty that has just begun, if the other nodes had more connections open. */
    const bool is_first_penalty = next.lowered.times == 1 && next.lowered.bad == 0;
    if (!is_first_penalty ||
        (int64_t)clock_boot() >= back_off_step_began_ms(&next) + BACK_OFF_SUM_MS) {
        return false;
    }

    const uint32_t open = cap_min(throttle_count_open_connections(segment, found->index),
                                  cap_encode_limit(match.limit));
    next.limit = (int32_t)((uint64_t)open * next.lowered.by.percent / 100);
    if (next.limit <= found->override.limit) {
        return false;
    }
    return back_off_apply(segment, found->index, &next, false);
}

/* ---- reporting ---- */

/* Find the limit that a reply fits best. A counter without a limit comes last, and only if no
 * limit but a quota counts the connection. Of equal rate limits, that with the shortest window fits
 * best.
 * @param limited  set if a limit other than a quota counts the connection
 * @return its rank; 0: none fits */
static unsigned choose_limit_to_throttle(const struct ruleset *rules,
                                         const struct ruleset_matches *matches, bool is_too_fast,
                                         bool is_relay, bool *limited,
                                         const struct ruleset_match **best) {
    for (uint32_t i = 0; i < matches->count; i++) {
        const struct ruleset_match *match = &matches->match[i];
        const bool is_quota = match->back_off.seconds != 0 &&
                              !back_off_applies_to_window(match->seconds, match->back_off);
        *limited = *limited || (match->limit >= 0 && !is_quota);
    }

    unsigned best_rank = 0;
    for (uint32_t i = 0; i < matches->count; i++) {
        const struct ruleset_match *match = &matches->match[i];
        const bool is_candidate = match->limit >= 0 || (!*limited && match->option == CONF_OPEN);

        unsigned rank = 0;
        if (is_candidate) {
            rank = back_off_score_limit_to_throttle(rules, match, is_too_fast, is_relay);
        }

        const bool has_shorter_window =
            rank == best_rank && rank > 0 && match->seconds < (*best)->seconds;
        if (rank > best_rank || has_shorter_window) {
            *best = match;
        }
        best_rank = MAX(rank, best_rank);
    }
    return best_rank;
}

/* By default, a throttle learns a number of open connections, and a pace answers all else. */
static bool is_answered_by_throttle(const struct ruleset_match *match, bool is_too_fast) {
    return !back_off_is_adaptive(match->back_off) ||
           (!is_too_fast && !conf_is_rate_limit(match->option));
}

/* Some receivers use the same words for a limit on the rate of connections as for one on their
 * number. So if a throttle has not helped, a refusal while no connection is accepted counts for the
 * pace, too. Once even single probes are refused, what the throttle has learned is wrong.
 * @return true: the receiver limits the rate */
static bool pace_if_none_is_accepted(const struct segment *segment,
                                     const struct slotshare_connection *connection, uint32_t index,
                                     struct pacing_reply full_reply, struct report *note) {
    struct conf_override throttle;
    const uint32_t in_use = (uint32_t)counter_in_use(segment, &segment->counters[index]);

    note->counter = counter_unique_id(segment, index);
    if (note->reply[0] == '5' || !throttle_read(segment, index, &throttle)) {
        return false;
    }

    const int32_t limit = throttle.over ? SLOTSHARE_UNLIMITED : throttle.limit;
    if (throttle_count_open_connections(segment, index) > in_use ||
        count_local_accepted_connections(segment, index, note, limit) > 0) {
        return false;
    }
    if (pacing_note_refusal(segment, connection, note, full_reply, false) < STRIKES_OF_A_RATE) {
        return false;
    }

    if (!throttle.over && back_off_is_adaptive(throttle.lowered.by)) {
        throttle = (struct conf_override){.over = true, .last = throttle.last};
        (void)back_off_apply(segment, index, &throttle, false);
    }
    return true;
}

/* Throttle the counter that a reply is about, or else slow its receiver. If a rate limit of
 * connections and one of messages fit equally well, throttle both.
 * @return SLOTSHARE_OK; as caps_resolve_connection() */
static int throttle_for_reply(const struct segment *segment,
                              const struct slotshare_connection *connection, bool is_too_fast,
                              struct pacing_reply full_reply, const struct report *note) {
    /* In these arrays, 0 is for the limits of the connection, and 1 for those of a message. */
    struct ruleset_matches matches[2];
    const struct ruleset_match *best[2] = {NULL, NULL};
    unsigned rank[2];
    bool limited = false;
    struct ruleset rules;

    for (int message = 1; message >= 0; message--) {
        uint64_t generation;
        const int result = caps_resolve_connection(segment, connection, message != 0,
                                                   &matches[message], &generation);
        if (result != SLOTSHARE_OK) {
            return result;
        }

        rules = segment_rules_of_generation(segment, generation);
        rank[message] = choose_limit_to_throttle(&rules, &matches[message], is_too_fast,
                                                 full_reply.is_relay, &limited, &best[message]);
    }

    bool needs_pace = is_too_fast || best[0] != NULL || best[1] != NULL;
    for (int i = 0; i < 2; i++) {
        struct report copy = *note;
        uint32_t index;
        uint32_t generation;
        if (best[i] == NULL || rank[i] < rank[1 - i]) {
            continue;
        }
        if (!is_answered_by_throttle(best[i], is_too_fast)) {
            continue;
        }

        needs_pace = false;
        if (counter_find(segment, best[i]->counter, best[i]->length, &index, &generation) !=
            SLOTSHARE_OK) {
            continue;
        }

        if (back_off_is_adaptive(best[i]->back_off) &&
            pace_if_none_is_accepted(segment, connection, index, full_reply, &copy)) {
            continue;
        }
        record_reply_and_throttle(segment, &rules, best[i], index, ruleset_summary(&rules).node,
                                  &copy);
    }

    if (needs_pace) {
        (void)pacing_note_refusal(segment, connection, note, full_reply, false);
    }
    return SLOTSHARE_OK;
}

/* @param note  has the fields that tell connections apart
 * @return as slotshare_report_closed() */
static int report_reply(slotshare *handle, const struct slotshare_connection *connection,
                        struct report note, bool is_relay, const char *reply) {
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

    note.at = clock_boot();
    back_off_sanitize_reply(note.reply, reply);
    const struct pacing_reply full_reply = {reply, is_relay};

    struct ruleset_matches names; /* resolved only to check them */
    int result;
    if (is_too_fast || meaning == REPLY_TOO_MANY) {
        result = throttle_for_reply(segment, connection, is_too_fast, full_reply, &note);
    } else {
        result = caps_resolve_connection(segment, connection, false, &names, NULL);
    }
    if (result != SLOTSHARE_OK) {
        return result;
    }

    if (meaning == REPLY_BLOCKED) {
        blocking_receiver_record(segment, connection, reply);
        if (reply[0] == '4') {
            (void)pacing_note_refusal(segment, connection, &note, full_reply, true);
        }
    }

    if (is_too_fast) {
        return SLOTSHARE_REPLY_TOO_FAST;
    }
    return meaning == REPLY_TOO_MANY ? SLOTSHARE_REPLY_TOO_MANY : SLOTSHARE_REPLY_OTHER;
}

int slotshare_report_for(slotshare *handle, const slotshare_slot *slot,
                         const struct slotshare_connection *message, unsigned flags,
                         const char *reply) {
    const unsigned known_flags = SLOTSHARE_REPORT_RELAY | SLOTSHARE_REPORT_ACCEPTED;
    if (handle == NULL || (flags & ~known_flags) != 0) {
        return SLOTSHARE_EINVAL;
    }
    if (slot != NULL && !slot_is_held(&handle->segment, *slot)) {
        return SLOTSHARE_ESTALE;
    }
    if ((flags & SLOTSHARE_REPORT_ACCEPTED) != 0) {
        return blocking_receiver_forget(&handle->segment, message);
    }

    struct report note = {0};
    if (slot != NULL) {
        note.tag = slot->tag;
        note.record = (uint32_t)slot->record + 1;
    } else {
        /* relaxed: any number that no other report has */
        note.tag = atomic_load_explicit(&handle->segment.header->reports, memory_order_relaxed);
    }
    return report_reply(handle, message, note, (flags & SLOTSHARE_REPORT_RELAY) != 0, reply);
}

int slotshare_report(slotshare *handle, slotshare_slot slot, const char *reply) {
    char text[SLOTSHARE_NAMES_MAX + 3];
    struct slotshare_connection connection;

    if (handle == NULL) {
        return SLOTSHARE_EINVAL;
    }
    if (!read_connection_names(&handle->segment, slot, text, &connection)) {
        return SLOTSHARE_ESTALE;
    }
    return slotshare_report_for(handle, &slot, &connection, 0, reply);
}

int slotshare_report_closed(slotshare *handle, const struct slotshare_connection *connection,
                            const char *reply) {
    return slotshare_report_for(handle, NULL, connection, 0, reply);
}

/* ---- in a cluster ---- */

void back_off_visit_new_replies(const struct segment *segment, uint64_t *seen,
                                back_off_visitor visit, void *arg) {
    /* relaxed: a report that is still being written is lost, like a message */
    const uint64_t last = atomic_load_explicit(&segment->header->reports, memory_order_relaxed);
    const uint64_t now = clock_boot();

    for (uint32_t i = 0; last != *seen && i < REPORTS; i++) {
        struct report note;
        char name[SLOTSHARE_COUNTER_MAX + 1];
        const uint64_t number = atomic_copy_load_row(&note, segment->reports[i].word, sizeof note);
        const uint32_t index = (uint32_t)note.counter - 1;
        note.reply[CONF_REPLY_MAX] = '\0';

        /* Only new replies to this host's own workers, about counters that still exist and that the
         * cluster shares. */
        if (number > *seen && number <= last && note.node == 0 &&
            counter_at(segment, index) != NULL && counter_name(segment, index, name) > 0 &&
            counter_unique_id(segment, index) == note.counter && name_is_shared_counter(name)) {
            visit(&(struct back_off_report){.counter = name,
                                            .in_use = cap_min(note.in_use, CONF_LIMIT_MAX),
                                            .connection = note.tag,
                                            .age_ms = now > note.at ? now - note.at : 0,
                                            .reply = note.reply},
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
    struct report note = {.tag = report->connection,
                          .at = now > report->age_ms ? now - report->age_ms : 0,
                          .node = 1,
                          .in_use = report->in_use};

    back_off_sanitize_reply(note.reply, report->reply);
    if (ruleset_resolve_counter(&rules, report->counter, &match) != SLOTSHARE_OK ||
        back_off_score_limit_to_throttle(&rules, &match, true, false) == 0) {
        return;
    }

    /* Only the beginning of the reply is known here. If that does not tell "too many" from "too
     * fast", nothing is learned from it, and the host that got it decides. */
    const enum reply_meaning meaning = reply_classify(&rules, note.reply, NULL);
    if (is_answered_by_throttle(&match, meaning != REPLY_TOO_MANY)) {
        record_reply_and_throttle(segment, &rules, &match, index, node, &note);
    }
}
