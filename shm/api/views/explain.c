/* SPDX-License-Identifier: MIT */
/*
 * slotshare_explain() and its relatives: say whether a connection would get a slot now, which
 * limits apply to it, and which of them is in the way.
 *
 * An explanation is built in three steps:
 *
 *   1. explain_limit() fills in a struct slotshare_limit for each limit, and collects the further
 *      facts that its cause depends on in a struct decision_facts.
 *   2. add_limit_to_explanation() keeps the *decisive* limit, which best explains the answer.
 *   3. finish_explanation() puts the cause of that limit's decision (refusal.h) into words
 *      (explain_reason.h).
 *
 * Nothing is acquired, so a read-only handle is enough, and the answer can be out of date at
 * once. The segment may be damaged, so each index that is read from it is checked.
 */
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "conf/ruleset/describe.h"
#include "include/private/detail.h"
#include "shm/api/find_counters.h"
#include "shm/api/handle.h"
#include "shm/api/readonly_view.h"
#include "shm/api/views/explain_pace.h"
#include "shm/api/views/explain_reason.h"
#include "shm/limits/caps.h"
#include "shm/limits/written_names.h"
#include "shm/segment/liveness.h"
#include "shm/table/capacity.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/wait/priority.h"

/* An explanation reclaims the slots of dead processes at most once in this time. That is longer
 * than the interval of a bridge or a waiter, so it costs nothing while one of them runs. */
enum { RECLAIM_MS = 1000 };

/* A time to wait that is not known. */
#define WAIT_UNKNOWN_MS UINT64_MAX

/* ---- full tables ---- */

/* Return whether this process could get a slot record from a chunk. A chunk belongs to one
 * process, and its state is 0 while it is free. The chunks of a dead process count as available,
 * because a full table reclaims them. */
static bool slot_chunk_is_available(const struct segment *segment, uint32_t chunk) {
    const uint64_t state = READ(segment->chunks[chunk]);
    const uint32_t leader = owner_leader(state);
    if (state == 0 || leader >= owner_count(segment)) {
        return state == 0;
    }

    bool is_available = liveness_seems_dead(segment, leader);
    const bool is_this_process = (pid_t)READ(segment->owners[leader].pid) == getpid();
    for (uint32_t i = 0; is_this_process && !is_available && i < SLOTS_PER_CHUNK; i++) {
        is_available =
            slot_state(READ(segment->slots[chunk * SLOTS_PER_CHUNK + i].word)) == SLOT_FREE;
    }
    return is_available;
}

/* Return whether a new counter could get this entry of the table. An idle counter is evicted
 * when the table is full. */
static bool counter_entry_is_available(const struct segment *segment, uint32_t index) {
    const struct counter *counter = &segment->counters[index];
    return !counter_is_live(counter) || (counter_in_use(segment, counter) == 0 &&
                                         READ(counter->pinned) == 0 && !counter_has_grant(counter));
}

/* Check that there is a slot record for a connection, and an entry for its counter. A table is read
 * only if it cannot grow.
 * @param has_counter  the counter exists already
 * @return NULL: there are; otherwise the option of [node] whose table is full */
static const char *find_full_table(const struct segment *segment, bool has_counter) {
    const bool can_grow = readonly_table_growth_errno(segment) == 0;
    bool has_slot = can_grow && chunk_count(segment) < segment->chunk_max;
    bool has_entry = has_counter || (can_grow && counter_count(segment) < segment->counter_max) ||
                     readonly_counters_used(segment) < counter_count(segment);

    for (uint32_t i = 0; !has_slot && i < chunk_count(segment); i++) {
        has_slot = slot_chunk_is_available(segment, i);
    }
    for (uint32_t i = 0; !has_entry && i < counter_count(segment); i++) {
        has_entry = counter_entry_is_available(segment, i);
    }

    if (!has_slot) {
        return "slots";
    }
    return has_entry ? NULL : "counters_max";
}

/* ---- one limit ---- */

/* A connection or a counter that is being explained. */
struct question {
    struct readonly_view view;
    uint64_t rules_generation;      /* of the rule set in which the present matches were found */
    uint32_t recipients;            /* of the message */
    const char *binding;            /* "": none */
    bool yields;                    /* the next slot of some limit is for a binding with priority */
    struct decision_facts decisive; /* of the decisive limit so far */
    uint64_t decisive_rank;         /* its rank_of_limit() */
};

/* Return whether the next slot of this counter is reserved for another binding, which has
 * priority. */
static bool yields_to_priority(const struct segment *segment, const struct ruleset_match *match,
                               uint32_t index, const char *binding) {
    return match->seconds == 0 &&
           priority_whose_turn(&segment->counters[index]) == PRIORITY_LISTED &&
           !priority_lists_binding(segment, index, binding);
}

/* Return how long a message must leave the capacity of a rate limit to a larger one that has
 * claimed it (rate_claim.h). */
static uint64_t delay_behind_large_message_ms(const struct segment *segment, uint32_t index,
                                              uint32_t events) {
    const uint32_t claimed = rate_claim_capacity(&segment->counters[index]);
    uint32_t in_use; /* not needed */
    if (claimed == 0 || claimed == events) {
        return 0;
    }

    const uint64_t claimant_ms = rate_peek_wait_ms(segment, index, claimed, clock_boot(), &in_use);
    const uint64_t both_ms =
        rate_peek_wait_ms(segment, index, claimed + events, clock_boot(), &in_use);
    if (claimant_ms == WAIT_UNKNOWN_MS) {
        return 0;
    }
    return MIN(both_ms, claimant_ms + RATE_CLAIM_MS);
}

/* Describe a limit, its counter, and whether it has a free slot. Also set question->yields if its
 * next slot is for a binding with priority. For out->retry_ms, the first line that applies decides:
 *
 *     the message exceeds the share, and either can      WAIT_UNKNOWN_MS: the share or the
 *         never fit or gets 0 from the lines below       limit must change first
 *     its hours have closed the limit                    the time until they open
 *     a rate limit with a counter                        the wait of step 3
 *     a rate limit without one                           rate_wait_ms_of_new_counter()
 *     a limit of connections                             0
 */
static int explain_limit(struct question *question, const struct ruleset_match *match,
                         struct slotshare_limit *out, struct decision_facts *facts) {
    const struct readonly_view *view = &question->view;
    const uint32_t recipients = question->recipients;
    const struct segment *segment = &view->segment;
    struct counter_setup setup;
    struct slotshare_detail detail;
    uint32_t index;
    uint32_t generation;

    int result = caps_get_setup_from_match(segment, match, question->rules_generation, &setup);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    /* 1. What the configuration says. */
    *out = (struct slotshare_limit){.option = conf_option_name(match->option),
                                    .scope = match->scope,
                                    .seconds = match->seconds,
                                    .limit = caps_effective_limit(&setup)};
    (void)stpcpy(out->counter, counter_as_written(segment, match->counter).text);
    const struct ruleset rules = segment_rules_of_generation(segment, question->rules_generation);
    ruleset_format_section_header(&rules, match, out->section);
    readonly_get_limit_details(segment, match, &setup, &detail);
    describe_limit_source(&detail, out->source, sizeof out->source);

    /* 2. What refuses apart from the count: full tables, a message that is too large, and hours. */
    result = counter_find(segment, match->counter, match->length, &index, &generation);
    uint64_t cap = caps_compute_base_cap(&setup); /* of a new counter; step 3 may replace it */
    refusal_find_facts(segment, match, &setup, recipients, facts);
    facts->full_table = find_full_table(segment, result == SLOTSHARE_OK);
    if (result != SLOTSHARE_OK && counter_is_of_sender(match->counter) &&
        capacity_room_for_senders(segment) == 0) {
        facts->full_table = "counters_max";
    }

    /* 3. The usage of the counter. SLOTSHARE_FULL from counter_find() means that it does not exist
     * yet, so nothing is in use. */
    if (result == SLOTSHARE_OK) {
        const struct counter *counter = &segment->counters[index];
        cap = readonly_counter_cap(view, counter, match->counter, &setup);
        if (counter_is_rate(segment, counter)) {
            uint32_t in_use;
            out->retry_ms = rate_preview_wait_ms(segment, index, cap, match->seconds, facts->events,
                                                 clock_boot(), &in_use);
            out->in_use = (int)in_use;

            /* The bridge extends its checkpoint for a large message only when one asks for it. So
             * until then, it waits no longer than a single event. That still waits if the bridge
             * stores nothing. */
            if (out->retry_ms == RATE_STORING_MS && facts->events > 1 &&
                rate_waiting_message_size(counter) < facts->events) {
                out->retry_ms = rate_preview_wait_ms(segment, index, cap, match->seconds,
                                                     /* count = */ 1, clock_boot(), &in_use);
            }

            const uint64_t claim_ms = delay_behind_large_message_ms(segment, index, facts->events);
            out->retry_ms = MAX(claim_ms, out->retry_ms);
        } else {
            out->in_use = counter_in_use(segment, counter);
        }

        question->yields |= yields_to_priority(segment, match, index, question->binding);
        out->cluster_in_use = readonly_cluster_in_use(counter, out->in_use);

        /* Owner records begin at 1, and name the counter that they wait for by its index plus 1. */
        for (uint32_t i = 1; i < owner_count(segment); i++) {
            out->waiting += READ(segment->owners[i].waiting) == index + 1;
        }
    } else if (result != SLOTSHARE_FULL) {
        return result;
    } else if (match->seconds != 0) {
        out->retry_ms = rate_wait_ms_of_new_counter(segment, match->seconds, clock_boot());
    }

    /* A limit that its hours have closed admits again when they open. `opens_at` is in minutes. */
    if (setup.opens_at != 0) {
        const int64_t left_s = 60 * (int64_t)setup.opens_at - time(NULL);
        out->retry_ms = 1000 * (uint64_t)MAX(left_s, 1);
    }

    /* 4. This host's share. If the message is larger than that, no time is known at which it could
     * go, because the share or the limit must change first. */
    out->share = readonly_share(view, cap, &setup);
    out->reserve = cap_decode_limit(cap_reserve(cap));
    out->observed = (cap & CAP_OBSERVE) != 0;
    if (facts->events > 1 && out->share != SLOTSHARE_UNLIMITED && (int)facts->events > out->share &&
        (out->retry_ms == 0 || facts->too_small)) {
        out->retry_ms = WAIT_UNKNOWN_MS;
    }

    /* 5. The verdict. A limit that is only observed admits even without room. */
    facts->has_room = refusal_limit_has_room(out, facts->events);
    out->would_admit = (facts->has_room || out->observed) && facts->full_table == NULL;
    return SLOTSHARE_OK;
}

/* ---- whole explanations ---- */

/* Return whether a counter counts one MX host, and not several. */
static bool counter_is_for_one_mx_host(const struct ruleset_match *match,
                                       const struct slotshare_limit *limit) {
    return (match->parts & CONF_PART_HOST) && strstr(limit->counter, "host:*.") == NULL;
}

/* Begin an explanation without limits. It admits, until a limit that is added refuses. */
static void begin_explanation(const struct readonly_view *view, struct slotshare_explanation *out) {
    memset(out, 0, sizeof *out);
    out->clustered = segment_is_clustered(&view->segment);
    out->session = readonly_in_session(view);
    out->would_admit = 1;
    out->another_host = 1;
}

/* Return how well a limit explains the answer, which is about for how many milliseconds it refuses.
 * A connection can end at any time, so a full limit of them must not hide a quota that is used up.
 */
static uint64_t rank_of_limit(const struct segment *segment,
                              const struct slotshare_explanation *why,
                              const struct slotshare_limit *limit,
                              const struct decision_facts *facts) {
    enum { HAS_ROOM, ONLY_OBSERVED, BRIEF_MS = 1000 };

    if (facts->too_small) {
        return UINT64_MAX;
    }
    if (limit->would_admit) {
        return facts->has_room ? HAS_ROOM : ONLY_OBSERVED;
    }
    if (limit->limit == 0) {
        return UINT64_MAX - 1;
    }
    if (refusal_decide(segment, why, limit, facts) != SLOTSHARE_REFUSAL_FULL) {
        return BRIEF_MS;
    }

    const uint64_t wait_ms = MIN(limit->retry_ms, UINT64_C(1000) * limit->seconds);
    return MAX(wait_ms, BRIEF_MS);
}

static int add_limit_to_explanation(struct question *question, const struct ruleset_match *match,
                                    struct slotshare_explanation *out) {
    struct slotshare_limit *limit = &out->counter[out->count];
    struct decision_facts facts;
    const int result = explain_limit(question, match, limit, &facts);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    const uint64_t rank = rank_of_limit(&question->view.segment, out, limit, &facts);
    if (out->count == 0 || rank > question->decisive_rank) {
        out->decisive = out->count;
        question->decisive = facts;
        question->decisive_rank = rank;
    }

    /* All limits must admit. Another MX host can help only if each limit that refuses counts just
     * this one. */
    out->would_admit = out->would_admit && limit->would_admit;
    out->another_host =
        out->another_host && (limit->would_admit || counter_is_for_one_mx_host(match, limit));
    out->count++;
    return SLOTSHARE_OK;
}

/* Write the reason, after all limits were added. @param facts  of the decisive limit */
static void finish_explanation(const struct readonly_view *view, const struct decision_facts *facts,
                               struct slotshare_explanation *out) {
    out->another_host = out->another_host && !out->would_admit;
    explain_format_reason(&view->segment, &out->counter[out->decisive], facts, out);
}

/* If the caller must wait, add to the reason that its binding has priority, or that another one
 * has. */
static void add_priority_note(const struct question *question, struct slotshare_explanation *out) {
    const struct ruleset rules = segment_rules(&question->view.segment, NULL);
    const struct slotshare_limit *limit = &out->counter[out->decisive];
    const size_t used = strlen(out->reason);
    if (out->would_admit) {
        return;
    }

    const struct counter_text stored = counter_as_stored(&question->view.segment, limit->counter);
    const bool goes_first = limit->limit > 0 && *question->binding != '\0' &&
                            ruleset_binding_has_priority(&rules, stored.text, question->binding);
    (void)snprintf(out->reason + used, sizeof out->reason - used, "%s%s",
                   question->yields ? "; a binding that goes first is waiting" : "",
                   goes_first ? "; this binding goes first" : "");
}

/* Add the limits of a connection, and then those of its message.
 * @param matches  room for the limits; its content is of no use afterwards */
static int add_limits_of_connection(struct question *question,
                                    const struct slotshare_connection *connection,
                                    struct ruleset_matches *matches,
                                    struct slotshare_explanation *out) {
    int result = SLOTSHARE_OK;

    for (int of_message = 0; result == SLOTSHARE_OK && of_message <= 1; of_message++) {
        result = caps_resolve_connection(&question->view.segment, connection, of_message != 0,
                                         matches, &question->rules_generation);
        for (uint32_t i = 0; result == SLOTSHARE_OK && i < matches->count; i++) {
            result = add_limit_to_explanation(question, &matches->match[i], out);
        }
    }
    return result;
}

int slotshare_explain_for(slotshare *handle, const struct slotshare_connection *connection,
                          unsigned recipients, struct slotshare_explanation *out) {
    struct ruleset_matches matches;
    struct question question = {.recipients = recipients};

    if (handle == NULL || connection == NULL || out == NULL || !rate_count_is_valid(recipients)) {
        return SLOTSHARE_EINVAL;
    }

    if (segment_is_closed(&handle->segment)) {
        return SLOTSHARE_EGONE;
    }

    question.binding = connection->binding != NULL ? connection->binding : "";

    /* Reclaim here, because a caller that gets the answer "full" may never try to acquire. */
    if (!handle->segment.read_only) {
        (void)handle_reap_dead_processes(handle, RECLAIM_MS);
    }

    readonly_open(handle, &question.view);
    begin_explanation(&question.view, out);

    const int result = add_limits_of_connection(&question, connection, &matches, out);
    if (result == SLOTSHARE_OK) {
        finish_explanation(&question.view, &question.decisive, out);
        add_priority_note(&question, out);
    }
    if (result == SLOTSHARE_OK && !question.decisive.too_small) {
        /* `matches` is no longer needed, and serves as room for the limit of the pace. */
        const struct segment *segment = &question.view.segment;
        (void)explain_add_pace(segment, pacing_find(segment, connection, matches.match), out);
    }

    readonly_close(&question.view);
    return result;
}

int slotshare_explain(slotshare *handle, const struct slotshare_connection *connection,
                      struct slotshare_explanation *out) {
    return slotshare_explain_for(handle, connection, /* recipients = */ 1, out);
}

/* Write an explanation that has only this pace. @return false: it has ended, or delays no mail */
static bool explain_pace_alone(slotshare *handle, struct pace_hold pace,
                               struct slotshare_explanation *out) {
    struct readonly_view view;

    readonly_open(handle, &view);
    begin_explanation(&view, out);
    out->another_host = 0;
    const bool exists = explain_add_pace(&view.segment, pace, out);
    readonly_close(&view);
    return exists;
}

/* As slotshare_explain_counter(), for a message with these recipients. */
static int explain_counter(slotshare *handle, const char *counter, uint32_t recipients,
                           struct slotshare_explanation *out) {
    struct ruleset_match match;
    struct question question = {.recipients = recipients, .binding = ""};

    if (handle == NULL || counter == NULL || out == NULL) {
        return SLOTSHARE_EINVAL;
    }
    if (segment_is_closed(&handle->segment)) {
        return SLOTSHARE_EGONE;
    }

    const struct pace_hold pace = {.row = pacing_find_by_name(&handle->segment, counter)};
    if (pace.row != NULL) {
        return explain_pace_alone(handle, pace, out) ? SLOTSHARE_OK : SLOTSHARE_ENAME;
    }

    readonly_open(handle, &question.view);
    const struct segment *segment = &question.view.segment;
    int result = caps_resolve_counter(segment, counter_as_stored(segment, counter).text, &match,
                                      &question.rules_generation);
    if (result == SLOTSHARE_OK) {
        begin_explanation(&question.view, out);
        result = add_limit_to_explanation(&question, &match, out);
        finish_explanation(&question.view, &question.decisive, out);
        out->another_host = counter_is_for_one_mx_host(&match, &out->counter[0]);
    }
    readonly_close(&question.view);
    return result;
}

int slotshare_explain_counter(slotshare *handle, const char *counter,
                              struct slotshare_explanation *out) {
    return explain_counter(handle, counter, /* recipients = */ 1, out);
}

/* ---- details, refusals and steps ---- */

enum slotshare_refusal slotshare_explain_refusal(slotshare *handle,
                                                 const struct slotshare_explanation *why,
                                                 uint32_t index, unsigned recipients) {
    struct readonly_view view;

    if (handle == NULL || why == NULL || index >= MIN(why->count, SLOTSHARE_LIMITS_MAX) ||
        !rate_count_is_valid(recipients) || why->counter[index].would_admit) {
        return SLOTSHARE_REFUSAL_NONE;
    }

    readonly_open(handle, &view);
    const enum slotshare_refusal refusal =
        refusal_of_explained_limit(&view.segment, why, &why->counter[index], recipients);
    readonly_close(&view);
    return refusal;
}

/* As slotshare_explain_detail(). @param binding  "": none */
static int look_up_limit_details(const struct segment *segment, const char *counter,
                                 const char *binding, struct slotshare_detail *out) {
    struct ruleset_match match;
    struct counter_setup setup;
    uint64_t rules_generation;
    uint32_t index;
    uint32_t generation;
    uint32_t in_use;

    struct pace_row *pace = pacing_find_by_name(segment, counter);
    if (pace != NULL) {
        return explain_get_pace_details(segment, pace, out);
    }

    int result = caps_resolve_counter(segment, counter_as_stored(segment, counter).text, &match,
                                      &rules_generation);
    if (result == SLOTSHARE_OK) {
        result = caps_get_setup_from_match(segment, &match, rules_generation, &setup);
    }
    if (result != SLOTSHARE_OK) {
        return result;
    }

    const struct ruleset rules = segment_rules_of_generation(segment, rules_generation);
    readonly_get_limit_details(segment, &match, &setup, out);
    if (*binding != '\0' && ruleset_binding_has_priority(&rules, match.counter, binding)) {
        out->flags |= SLOTSHARE_DETAIL_GOES_FIRST;
    }

    const bool exists =
        counter_find(segment, match.counter, match.length, &index, &generation) == SLOTSHARE_OK;
    if (exists && yields_to_priority(segment, &match, index, binding)) {
        out->flags |= SLOTSHARE_DETAIL_YIELDS;
    }

    if (match.seconds == 0) {
        return SLOTSHARE_OK;
    }

    /* A rate limit can also wait for the bridge's checkpoint, or be claimed by a larger message.
     * Unlike explain_limit(), this knows no message, and asks for a single event. */
    const uint64_t wait_ms =
        exists ? rate_peek_wait_ms(segment, index, /* count = */ 1, clock_boot(), &in_use)
               : rate_wait_ms_of_new_counter(segment, match.seconds, clock_boot());
    if (wait_ms == RATE_STORING_MS) {
        out->flags |= SLOTSHARE_DETAIL_NOT_STORED;
    }
    if (wait_ms <= RATE_STORING_MS && exists &&
        rate_claim_capacity(&segment->counters[index]) > 0) {
        out->flags |= DETAIL_CLAIMED;
    }
    return SLOTSHARE_OK;
}

int slotshare_explain_detail(slotshare *handle, const char *counter, const char *binding,
                             struct slotshare_detail *out, size_t size) {
    struct slotshare_detail detail;
    struct readonly_view view;

    if (handle == NULL || counter == NULL || out == NULL || size == 0) {
        return SLOTSHARE_EINVAL;
    }
    if (segment_is_closed(&handle->segment)) {
        return SLOTSHARE_EGONE;
    }

    readonly_open(handle, &view);
    const int result =
        look_up_limit_details(&view.segment, counter, binding != NULL ? binding : "", &detail);
    readonly_close(&view);

    /* The caller's structure can be of another version, and so shorter or longer. */
    memset(out, 0, size);
    if (result == SLOTSHARE_OK) {
        memcpy(out, &detail, MIN(size, sizeof detail));
    }
    return result;
}

int slotshare_refused(slotshare *handle, struct slotshare_explanation *out) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct thread *self;

    if (handle == NULL || out == NULL) {
        return SLOTSHARE_EINVAL;
    }

    int result = handle_get_thread_state(handle, &self);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    if (self->full_pace.row != NULL) {
        return explain_pace_alone(handle, self->full_pace, out) ? SLOTSHARE_OK : SLOTSHARE_ESTALE;
    }

    /* self->full is the index of the counter that refused, plus 1. Read its generation after its
     * name: if the generation is unchanged, the name is still that counter's. */
    if (self->full == NONE || counter_name(&handle->segment, self->full - 1, name) < 0 ||
        READ(handle->segment.counters[self->full - 1].generation) != self->full_generation) {
        return SLOTSHARE_ESTALE;
    }

    result = explain_counter(handle, counter_as_written(&handle->segment, name).text,
                             self->full_recipients, out);
    return result == SLOTSHARE_ENAME ? SLOTSHARE_ESTALE : result;
}

int slotshare_explain_steps(slotshare *handle, const struct slotshare_connection *connection,
                            struct slotshare_step step[SLOTSHARE_STEPS]) {
    struct ruleset_step found[SLOTSHARE_STEPS];

    if (handle == NULL || connection == NULL || step == NULL) {
        return SLOTSHARE_EINVAL;
    }
    if (segment_is_closed(&handle->segment)) {
        return SLOTSHARE_EGONE;
    }

    struct readonly_view view;
    readonly_open(handle, &view);
    const struct ruleset rules = segment_rules(&view.segment, NULL);
    const int result = ruleset_trace_scope_lookup(&rules, connection, found);
    if (result != SLOTSHARE_OK) {
        readonly_close(&view);
        return result;
    }

    for (int i = 0; i < SLOTSHARE_STEPS; i++) {
        struct slotshare_detail detail = {.cause = found[i].until != 0 ? SLOTSHARE_CAUSE_OVERRIDE
                                                                       : SLOTSHARE_CAUSE_FILE,
                                          .until = (int64_t)found[i].until};
        ruleset_find_file_and_line(&rules, found[i].line, &detail);
        step[i] = found[i].shown;
        describe_limit_source(&detail, step[i].source, sizeof step[i].source);
    }

    readonly_close(&view);
    return SLOTSHARE_OK;
}
