/* SPDX-License-Identifier: MIT */
/*
 * Estimate the demand for a counter, which the bridge reports to the coordinator so that shares
 * go where they are needed. The demand is what is in use, plus the callers that want a slot:
 *
 * - Callers that wait are counted exactly, from their owner records.
 * - Callers that do not wait leave only a rising number of refusals. So the growth of that
 *   number between two readings stands for them, for as long as they can be expected to come
 *   back.
 * - At a rate limit, a message with many recipients needs capacity for all of them at once.
 *
 * Each *reading* first updates the counter's struct sample (sample.h), and then estimates from it.
 * sample.recent_refusals, the refused callers that are expected back, changes in this order:
 *
 *   becomes      when                                         in
 *   0            the entry has another counter                control_estimate_demand()
 *   the growth   the number of refusals has grown             note_new_refusals()
 *   0            it has not, for RECENT_MS + sample.poll_ms   expire_recent_refusals()
 *   0            a long wait has ended REJOIN_MS ago          forget_refusals_of_ended_wait()
 *
 * The estimate decides only how a limit is divided, so the loads in this file are relaxed.
 */
#include "shm/control/demand.h"

#include "base/macros.h"
#include "conf/base/hash.h"
#include "shm/api/readonly_view.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/wait/fairness.h"

enum {
    RECENT_MS = 1000,   /* a refused caller is expected to try again for so long */
    REJOIN_MS = 100,    /* after a long wait for a slot, the next caller is expected for so long */
    POLL_MS = 10000,    /* the longest pause of a caller that polls */
    COUNT_EVERY_MS = 5, /* the least time between two counts of the waiting threads */
    ASK_MS = 500,       /* the length of a turn to ask for all that a message needs */
};

/* Count the waiting owners of each counter, unless that was done just before. */
static void count_waiting_threads(struct control *control, uint64_t now) {
    const struct segment *segment = &control->handle->segment;
    if (control->round != 0 && now - control->counted < COUNT_EVERY_MS) {
        return;
    }

    control->round++;
    control->counted = now;

    for (uint32_t i = 1; i < owner_count(segment); i++) {
        uint32_t awaited = atomic_load_explicit(&segment->owners[i].waiting, memory_order_relaxed);
        /* That is the index + 1 of the counter at which the owner waits. */
        if (awaited != NONE && awaited <= segment->counter_max) {
            struct sample *sample = &control->sample[awaited - 1];
            /* A number from an earlier run is outdated, so the samples need not be cleared
             * first. */
            sample->waiting = sample->round == control->round ? sample->waiting + 1 : 1;
            sample->round = control->round;
        }
    }
}

/* Return whether a connection was refused recently that also needs a slot of this counter. */
static bool is_needed_by_refused_caller(const struct counter *counter) {
    /* relaxed: control_each_refused_counter() orders this. The subtraction is unsigned, because the
     * clock may wrap. */
    uint32_t needed = atomic_load_explicit(&counter->needed_at, memory_order_relaxed);
    return needed != 0 && (uint32_t)clock_coarse() - needed < RECENT_MS;
}

/* Note the refusals that are new since the last reading. If they come after a pause of more than
 * RECENT_MS and up to POLL_MS, a caller is taken to poll at that interval.
 * @param refusals  the counter's total
 * @param pause_ms  the time since that total last grew */
static void note_new_refusals(struct sample *sample, uint64_t refusals, int32_t in_use,
                              uint64_t pause_ms, uint64_t now) {
    const uint64_t growth = refusals > sample->refusals ? refusals - sample->refusals : 1;
    sample->recent_refusals = growth > COUNT_MAX ? COUNT_MAX : (uint32_t)growth;
    sample->refusals = refusals;
    sample->last_refusal = now;
    sample->in_use_at_refusal = in_use;

    if (pause_ms > RECENT_MS) {
        sample->poll_ms = pause_ms <= POLL_MS ? (uint32_t)pause_ms : 0;
    }
}

/* Forget the refused callers once they are no longer expected back. One that polls is expected
 * after the same pause as before, unless it has got a slot. */
static void expire_recent_refusals(struct sample *sample, int32_t in_use, uint64_t pause_ms) {
    const bool has_got_slot = in_use > sample->in_use_at_refusal;
    const uint32_t poll_ms = has_got_slot ? 0 : sample->poll_ms;

    if (pause_ms > RECENT_MS + poll_ms) {
        sample->recent_refusals = 0;
    }
}

static void update_recent_refusals(struct sample *sample, uint64_t refusals, int32_t in_use,
                                   bool has_waiters, uint64_t now) {
    const uint64_t pause_ms = now - sample->last_refusal;
    if (refusals != sample->refusals) {
        note_new_refusals(sample, refusals, in_use, pause_ms, now);
    } else {
        expire_recent_refusals(sample, in_use, pause_ms);
    }

    if (has_waiters) {
        sample->poll_ms = 0; /* the callers wait, and are counted as waiters */
    }
}

/* Waiters are refused again and again. If a long wait for a slot ends and no other one follows, the
 * work has run out, so these refusals must not keep an idle slot from other nodes for RECENT_MS.
 * Those of a short wait do, because its caller may have given up before a slot could arrive. */
static void forget_refusals_of_ended_wait(struct sample *sample, bool has_waiters, uint64_t now) {
    if (has_waiters) {
        if (!sample->was_waiting) {
            sample->waited_from = now;
        }
        sample->waited_until = now;
    } else {
        const bool are_of_long_wait = sample->last_refusal >= sample->waited_from + RECENT_MS &&
                                      sample->last_refusal <= sample->waited_until;
        if (are_of_long_wait && now - sample->waited_until > REJOIN_MS) {
            sample->recent_refusals = 0;
        }
    }

    sample->was_waiting = has_waiters;
}

/* ---- large messages at rate limits ---- */

/* A *shortage* begins when the share is too small for a waiting message that the limit has room
 * for. It ends when the share suffices, or when no caller wants anything. */
enum { NO_SHORTAGE = 0 }; /* in sample.short_since */

static void update_shortage(struct sample *sample, bool is_short, uint64_t now) {
    if (!is_short) {
        sample->short_since = NO_SHORTAGE;
        return;
    }
    sample->short_since = sample->short_since != NO_SHORTAGE ? sample->short_since : now;
}

static void end_shortage_if_idle(struct sample *sample, int32_t callers) {
    sample->short_since = callers == 0 ? NO_SHORTAGE : sample->short_since;
}

/* Return whether a node whose share is too small for a message asks for more now. It does in its
 * first two turns. After that, it asks in one turn out of as many as there are members. The
 * incarnation is random, so each node has other turns. */
static bool has_turn_to_ask(const struct segment *segment, const struct sample *sample,
                            const struct share_holders *members, uint64_t now) {
    if (now < sample->short_since + UINT64_C(2) * ASK_MS || members->count == 0) {
        return true;
    }
    return hash_pair(segment->header->incarnation, now / ASK_MS) % members->count == 0;
}

/* Return how many more events of a rate limit this node wants, if its callers want `extra_demand`.
 *
 * A message needs capacity for all its recipients at once. If several nodes ask for that, each can
 * get a part, and then none could ever send. So a node that gets too little asks only in some
 * turns, by chance, and leaves the capacity to the others in between.
 *
 * As for control_estimate_demand(), control->name must have the counter's name. */
static int32_t estimate_extra_rate_demand(struct control *control, uint32_t index, int32_t in_use,
                                          int32_t extra_demand, uint64_t now) {
    const struct segment *segment = &control->handle->segment;
    struct counter *counter = &segment->counters[index];
    struct sample *sample = &control->sample[index];
    const int32_t message_size = (int32_t)rate_waiting_message_size(counter);
    const int32_t claimed = (int32_t)rate_claim_capacity(counter);
    const uint32_t share = cap_share(atomic_load_explicit(&counter->cap, memory_order_relaxed));

    /* A message with a claim is overdue, so other nodes must leave capacity for it, too. */
    if (claimed > 1) {
        return MAX(claimed, extra_demand);
    }

    if (message_size <= 1 || extra_demand == 0) {
        end_shortage_if_idle(sample, extra_demand);
        return extra_demand;
    }

    if (readonly_cluster_in_use(counter, in_use) + message_size >
        control_counter_limit(control, control->name)) {
        return 0; /* no share would help, and smaller messages elsewhere can use the rest */
    }

    const bool is_short = (uint32_t)(in_use + message_size) > share;
    update_shortage(sample, is_short, now);

    const struct ruleset rules = segment_rules(segment, NULL);
    struct share_holders members;
    uint64_t self;
    (void)ruleset_members(&rules, &members, &self);

    if (is_short && !has_turn_to_ask(segment, sample, &members, now)) {
        return 0;
    }
    return MAX(message_size, extra_demand);
}

/* ---- the estimate ---- */

/* The result is the sum of two parts, and at most CONF_LIMIT_MAX:
 *
 *   served    what is in use, but under an observed limit at most the share
 *   unserved  the larger of what is in use above such a share (above_share), and of the callers
 *             that wait or were refused recently (extra_demand)
 *
 * This also updates the counter's sample, so each call is one reading. */
int32_t control_estimate_demand(struct control *control, uint32_t index, int32_t in_use) {
    const struct counter *counter = &control->handle->segment.counters[index];
    struct sample *sample = &control->sample[index];
    uint64_t now = clock_boot();
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_relaxed);
    uint64_t refusals = atomic_load_explicit(&counter->refusals, memory_order_relaxed) +
                        atomic_load_explicit(&counter->would_refuse, memory_order_relaxed);

    /* If an observed limit were enforced, the connections above the share would be refused, and
     * would try again. So they are taken out of in_use here, and count as unserved callers at the
     * end. */
    int32_t above_share = ((cap & CAP_OBSERVE) && in_use > (int32_t)cap_share(cap))
                              ? in_use - (int32_t)cap_share(cap)
                              : 0;
    in_use -= above_share;

    uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_relaxed);
    count_waiting_threads(control, now);

    /* Forget the refusals and the waiting of a former counter in this entry. The other fields of
     * the sample stay until they are next updated, so at worst they distort the estimate. */
    if (sample->generation != generation) {
        sample->generation = generation;
        sample->refusals = sample->last_refusal = sample->recent_refusals = 0;
        sample->was_waiting = false;
    }

    /* The count of waiters is valid only if the latest run has written it. */
    int32_t waiters = sample->round == control->round ? (int32_t)sample->waiting : 0;
    update_recent_refusals(sample, refusals, in_use, waiters > 0, now);
    if (!counter_is_rate(&control->handle->segment, counter)) {
        forget_refusals_of_ended_wait(sample, waiters > 0, now);
    }

    /* One caller that retries looks like many, so bound the refusals (demand.h). */
    int32_t max_refused = in_use + 2;
    int32_t refused = (int32_t)sample->recent_refusals < max_refused
                          ? (int32_t)sample->recent_refusals
                          : max_refused;

    /* Waiters are among the refused callers, so take the larger number and not the sum. If there
     * are none, one slot may still be needed by a caller that a later counter has refused. */
    int32_t extra_demand = waiters > refused ? waiters : refused;
    extra_demand = extra_demand == 0 && is_needed_by_refused_caller(counter) ? 1 : extra_demand;
    if (counter_is_rate(&control->handle->segment, counter)) {
        extra_demand = estimate_extra_rate_demand(control, index, in_use, extra_demand, now);
    }

    int32_t demand = in_use + (above_share > extra_demand ? above_share : extra_demand);
    return demand > CONF_LIMIT_MAX ? CONF_LIMIT_MAX : demand;
}

int32_t control_priority_demand(struct control *control, uint32_t index, int32_t in_use) {
    const struct segment *segment = &control->handle->segment;
    struct sample *sample = &control->sample[index];

    if (priority_caller_is_waiting(&segment->counters[index])) {
        const uint32_t waiting = fairness_count_priority_waiters(segment, index);
        sample->priority_slots = in_use + (waiting > 1 ? (int32_t)waiting : 1);
        sample->priority_seen = clock_boot();
    } else if (sample->priority_slots != 0) {
        const bool is_recent = clock_boot() - sample->priority_seen < RECENT_MS;
        const int32_t kept = is_recent ? in_use : 0;
        sample->priority_slots = MIN(kept, sample->priority_slots);
    }

    /* The claim of an overdue large message has priority, too. */
    const struct counter *counter = &segment->counters[index];
    if (counter_is_rate(segment, counter)) {
        const int32_t claimed = (int32_t)rate_claim_capacity(counter);
        if (claimed > 1 && claimed > sample->priority_slots) {
            return claimed;
        }
    }
    return sample->priority_slots;
}
