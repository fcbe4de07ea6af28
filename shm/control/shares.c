/* SPDX-License-Identifier: MIT */
/*
 * The bridge's access to single counters: read their usage and demand, write the shares that the
 * coordinator has granted, and iterate over the counters that need attention, such as those that
 * have refused a caller.
 */
#include "shm/control/private.h"

#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/hash.h"
#include "shm/api/readonly_view.h"
#include "shm/control/assumed_usage.h"
#include "shm/limits/caps.h"
#include "shm/limits/excess.h"
#include "shm/table/capacity.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/table/slot.h"
#include "shm/table/throttle.h"
#include "shm/wait/fairness.h"
#include "shm/wait/wait.h"

/* ---- finding and pinning --------------------------------------------------------------------- */

int control_find_or_create_any_counter(struct control *control, const char *name, bool local,
                                       uint32_t *index) {
    const struct segment *segment = &control->handle->segment;
    struct ruleset_match match;
    const struct ruleset rules = segment_rules(segment, NULL);
    int result = ruleset_resolve_counter(&rules, name, &match);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    if (!local && conf_is_per_node(match.option)) {
        return SLOTSHARE_ENAME;
    }

    uint32_t generation;
    uint32_t table_size;
    do {
        table_size = counter_count(segment);
        result = counter_insert(segment, control->me, match.counter, match.length,
                                match.seconds != 0, index, &generation);
    } while (result == SLOTSHARE_ECOUNTERS && capacity_grow_counter_table(segment, table_size));

    if (result == SLOTSHARE_OK) {
        caps_revalidate(segment, *index);
    }
    return result;
}

int control_counter_find_or_create(struct control *control, const char *name, uint32_t *index) {
    return control_find_or_create_any_counter(control, name, false, index);
}

int control_counter_lookup(struct control *control, const char *name, uint32_t *index) {
    uint32_t generation;
    const int result =
        counter_find(&control->handle->segment, name, strlen(name), index, &generation);
    return result == SLOTSHARE_FULL ? SLOTSHARE_EINVAL : result;
}

bool control_excess_time_left(const struct control *control, uint32_t index, int64_t *left_ms) {
    const struct segment *segment = &control->handle->segment;
    const struct counter *counter = counter_at(segment, index);
    if (counter == NULL) {
        return false;
    }

    caps_revalidate(segment, index);
    if (excess_connection_count(segment, counter) == 0) {
        return false;
    }

    const uint64_t deadline = excess_release_deadline(segment, counter);
    if (deadline == UINT64_MAX) {
        return false;
    }

    *left_ms = (int64_t)(deadline - clock_boot());
    return true;
}

void control_untrack_idle_counter(const struct segment *segment, uint32_t index) {
    const struct counter *counter = &segment->counters[index];
    if (!counter_has_grant(counter) &&
        atomic_load_explicit(&counter->pinned, memory_order_relaxed) == 0) {
        atomic_fetch_and_explicit(&segment->known[index / 64], ~(UINT64_C(1) << (index % 64)),
                                  memory_order_relaxed);
    }
}

bool control_pin_counter(struct control *control, uint32_t index, const char *name) {
    const struct segment *segment = &control->handle->segment;
    struct counter *counter = counter_at(segment, index);
    if (counter == NULL) {
        return false;
    }

    counter_bitmap_add(segment->known, index);
    /* Pin the counter, and then replace its word. A process that is evicting it either sees the
     * pin, or finds another word (capacity.c). That needs seq_cst. */
    atomic_store_explicit(&counter->pinned, 1, memory_order_seq_cst);

    /* It may have been evicted before the pin, and the entry may have another counter now. */
    if (slot_invalidate_acquires(segment, control->me, counter) == COUNT_EVICTED ||
        !counter_is_live(counter) || counter_name(segment, index, control->name) < 0 ||
        strcmp(control->name, name) != 0) {
        control_unpin_counter(control, index);
        return false;
    }
    return true;
}

void control_unpin_counter(struct control *control, uint32_t index) {
    struct counter *counter = counter_at(&control->handle->segment, index);
    if (counter != NULL) {
        atomic_store_explicit(&counter->pinned, 0, memory_order_release);
        control_untrack_idle_counter(&control->handle->segment, index);
    }
}

/* ---- estimating the demand ------------------------------------------------------------------- */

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
        uint32_t waiting = atomic_load_explicit(&segment->owners[i].waiting, memory_order_relaxed);
        if (waiting != NONE && waiting <= segment->counter_max) {
            struct sample *sample = &control->sample[waiting - 1];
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
    uint32_t needed = atomic_load_explicit(&counter->needed, memory_order_relaxed);
    return needed != 0 && (uint32_t)clock_coarse() - needed < RECENT_MS;
}

/* Note refusals that are new since the last reading. If they come after a pause, a caller polls. */
static void note_new_refusals(struct sample *sample, uint64_t refusals, int32_t in_use,
                              uint64_t pause_ms, uint64_t now) {
    const uint64_t growth = refusals > sample->refusals ? refusals - sample->refusals : 1;
    sample->recent = growth > COUNT_MAX ? COUNT_MAX : (uint32_t)growth;
    sample->refusals = refusals;
    sample->grown = now;
    sample->refused_at = in_use;

    if (pause_ms > RECENT_MS) {
        sample->pause = pause_ms <= POLL_MS ? (uint32_t)pause_ms : 0;
    }
}

/* Keep sample->recent for as long as the refused callers are expected back. One that polls is
 * expected after the same pause as before, unless it has got a slot. Callers that wait are counted
 * as waiters instead. */
static void track_new_refusals(struct sample *sample, uint64_t refusals, int32_t in_use,
                               bool waiting, uint64_t now) {
    const uint64_t pause_ms = now - sample->grown;
    if (refusals != sample->refusals) {
        note_new_refusals(sample, refusals, in_use, pause_ms, now);
    } else {
        const bool has_got_slot = in_use > sample->refused_at;
        const uint32_t poll_ms = has_got_slot ? 0 : sample->pause;
        if (pause_ms > RECENT_MS + poll_ms) {
            sample->recent = 0;
        }
    }

    if (waiting) {
        sample->pause = 0;
    }
}

/* Waiters are refused again and again. If a long wait for a slot ends and no other one follows, the
 * work has run out, so these refusals must not keep an idle slot from other nodes for RECENT_MS.
 * Those of a short wait do, because its caller may have given up before a slot could arrive. */
static void forget_refusals_of_ended_wait(struct sample *sample, bool waiting, uint64_t now) {
    if (waiting) {
        if (!sample->was_waiting) {
            sample->waited_from = now;
        }
        sample->waited_until = now;
    } else {
        const bool are_of_long_wait = sample->grown >= sample->waited_from + RECENT_MS &&
                                      sample->grown <= sample->waited_until;
        if (are_of_long_wait && now - sample->waited_until > REJOIN_MS) {
            sample->recent = 0;
        }
    }

    sample->was_waiting = waiting;
}

/* Return how many more events of a rate limit this node wants, if its callers want `extra_demand`.
 *
 * A message needs capacity for all its recipients at once. If several nodes ask for that, each can
 * get a part, and then none could ever send. So a node that gets too little asks only in some
 * turns, by chance, and leaves the capacity to the others in between. */
static int32_t rate_demand_of(struct control *control, uint32_t index, int32_t in_use,
                              int32_t extra_demand, uint64_t now) {
    const struct segment *segment = &control->handle->segment;
    struct counter *counter = &segment->counters[index];
    struct sample *sample = &control->sample[index];
    const int32_t message_size = (int32_t)rate_waiting_message_size(counter);
    const int32_t claimed = (int32_t)rate_claimed_capacity(counter);
    const uint32_t share = cap_share(atomic_load_explicit(&counter->cap, memory_order_relaxed));

    /* A message with a claim is overdue, so other nodes must leave capacity for it, too. */
    if (claimed > 1) {
        return claimed > extra_demand ? claimed : extra_demand;
    }

    /* No large message waits. */
    if (message_size <= 1 || extra_demand == 0) {
        sample->short_since = extra_demand == 0 ? 0 : sample->short_since;
        return extra_demand;
    }

    if (readonly_cluster_in_use(counter, in_use) + message_size >
        control_counter_limit(control, control->name)) {
        return 0; /* no share would help, and smaller messages elsewhere can use the rest */
    }

    /* Remember since when the share has been too small for the message. */
    const bool is_short = (uint32_t)(in_use + message_size) > share;
    sample->short_since = !is_short ? 0 : sample->short_since != 0 ? sample->short_since : now;

    const struct ruleset rules = segment_rules(segment, NULL);
    struct share_holders members;
    uint64_t self;
    (void)ruleset_members(&rules, &members, &self);

    /* A node that gets too little asks in its first two turns. After that, it asks in one turn out
     * of as many as there are members. */
    const bool has_turn =
        !is_short || now < sample->short_since + UINT64_C(2) * ASK_MS || members.count == 0 ||
        hash_pair(segment->header->incarnation, now / ASK_MS) % members.count == 0;
    return !has_turn ? 0 : message_size > extra_demand ? message_size : extra_demand;
}

/* Return what is in use, and the callers that wait or were refused recently. A single caller that
 * tries again and again looks like many. So refusals count for at most what is in use plus two.
 * That lets a host without slots double its share with each round trip. */
static int32_t estimate_counter_demand(struct control *control, uint32_t index, int32_t in_use) {
    const struct counter *counter = &control->handle->segment.counters[index];
    struct sample *sample = &control->sample[index];
    uint64_t now = clock_boot();
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_relaxed);
    uint64_t refusals = atomic_load_explicit(&counter->refusals, memory_order_relaxed) +
                        atomic_load_explicit(&counter->would_refuse, memory_order_relaxed);

    /* If an observed limit were enforced, the connections above the share would be refused, and
     * would try again. */
    int32_t above_share = cap & CAP_OBSERVE && in_use > (int32_t)cap_share(cap)
                              ? in_use - (int32_t)cap_share(cap)
                              : 0;
    in_use -= above_share;

    uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_relaxed);
    count_waiting_threads(control, now);

    /* Forget what is known about a former counter in this entry. */
    if (sample->generation != generation) {
        sample->generation = generation;
        sample->refusals = sample->grown = sample->recent = 0;
        sample->was_waiting = false;
    }

    int32_t waiting = sample->round == control->round ? (int32_t)sample->waiting : 0;
    track_new_refusals(sample, refusals, in_use, waiting > 0, now);
    if (!counter_is_rate(&control->handle->segment, counter)) {
        forget_refusals_of_ended_wait(sample, waiting > 0, now);
    }

    /* Waiters are among the refused callers, so take the larger number and not the sum. */
    int32_t max_refused = in_use + 2;
    int32_t refused = (int32_t)sample->recent < max_refused ? (int32_t)sample->recent : max_refused;
    int32_t extra_demand = waiting > refused ? waiting : refused;
    extra_demand = extra_demand == 0 && is_needed_by_refused_caller(counter) ? 1 : extra_demand;
    if (counter_is_rate(&control->handle->segment, counter)) {
        extra_demand = rate_demand_of(control, index, in_use, extra_demand, now);
    }

    int32_t demand = in_use + (above_share > extra_demand ? above_share : extra_demand);
    return demand > CONF_LIMIT_MAX ? CONF_LIMIT_MAX : demand;
}

/* Return the slots for priority callers. Which of the held slots are theirs is not known. So while
 * one of them waits, this is all that is in use, plus what they need. After that, they keep what
 * stays in use for RECENT_MS. */
static int32_t priority_demand_of(struct control *control, uint32_t index, int32_t in_use) {
    const struct segment *segment = &control->handle->segment;
    struct sample *sample = &control->sample[index];

    if (priority_caller_is_waiting(&segment->counters[index])) {
        const uint32_t waiting = fairness_count_priority_waiters(segment, index);
        sample->first = in_use + (waiting > 1 ? (int32_t)waiting : 1);
        sample->first_seen = clock_boot();
    } else if (sample->first != 0) {
        const bool is_recent = clock_boot() - sample->first_seen < RECENT_MS;
        const int32_t kept = is_recent ? in_use : 0;
        sample->first = MIN(kept, sample->first);
    }

    /* The claim of an overdue large message has priority, too. */
    const struct counter *counter = &segment->counters[index];
    if (counter_is_rate(segment, counter)) {
        const int32_t claimed = (int32_t)rate_claimed_capacity(counter);
        if (claimed > 1 && claimed > sample->first) {
            return claimed;
        }
    }
    return sample->first;
}

/* ---- reading and setting shares -------------------------------------------------------------- */

/* Return the usage of a counter. If that is above the share, other nodes may be waiting for the
 * slots, so ask for a wake-up at the next release. A rate limit has no releases. */
static int32_t read_usage_and_watch_excess(const struct segment *segment, struct counter *counter,
                                           uint64_t cap) {
    const int32_t in_use = counter_in_use(segment, counter);
    const bool exceeds_share =
        in_use > 0 && (uint32_t)in_use > counter_enforced_share(counter, cap);
    if (!exceeds_share || counter_is_rate(segment, counter)) {
        return in_use;
    }

    /* Read the usage again, because a release just before this call has woken nobody. */
    wait_register(counter, WAIT_BRIDGE);
    return counter_in_use(segment, counter);
}

int control_counter_read(struct control *control, uint32_t index, struct control_counter *out) {
    const struct segment *segment = &control->handle->segment;
    struct counter *counter = counter_at(segment, index);
    if (counter == NULL || !counter_is_live(counter) ||
        counter_name(segment, index, control->name) < 0) {
        return SLOTSHARE_EINVAL;
    }

    struct counter_setup setup;
    (void)caps_get_counter_setup(segment, control->name, &setup);
    caps_revalidate(segment, index);
    control_apply_assumed_usage(control, index, &setup);

    /* Ask the cap whether the limit is of this node alone, because the file may no longer have
     * it. */
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_acquire);
    if (cap & CAP_NODE) {
        return SLOTSHARE_EINVAL;
    }

    const bool has_grant = (cap & CAP_GRANTED) != 0;
    int32_t in_use = read_usage_and_watch_excess(segment, counter, cap);
    *out = (struct control_counter){
        .index = index,
        .name = control->name,
        .limit = setup.now.limit,
        .lowered = (int32_t)setup.lowered - 1,
        .base_share = setup.now.base_share,
        .reserve = cap_decode_limit(cap_reserve(cap)),
        .share = cap_decode_limit(cap_share(cap)),
        .record = has_grant,
        .grant = has_grant ? atomic_load_explicit(&counter->grant, memory_order_relaxed) : 0,
        .quota = setup.now.seconds > CONF_SECONDS_STORED,
        .in_use = in_use,
        .oldest_ms = control->sample[index].oldest,
        .first = priority_demand_of(control, index, in_use),
        .wants = estimate_counter_demand(control, index, in_use),
        .assumed = assumed_usage_sum(control, index, (uint32_t)in_use, ALL_CAUSES)};
    return SLOTSHARE_OK;
}

int32_t control_counter_throttled_limit(const struct control *control, uint32_t index) {
    const struct segment *segment = &control->handle->segment;
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct counter_setup setup;
    if (!throttle_exists(segment, index)) {
        return -1;
    }
    if (counter_name(segment, index, name) <= 0 || !caps_get_counter_setup(segment, name, &setup)) {
        return -1;
    }
    return (int32_t)setup.lowered - 1;
}

int32_t control_share_set(struct control *control, uint32_t index, int32_t share, uint64_t grant) {
    const struct segment *segment = &control->handle->segment;
    struct counter *counter = counter_at(segment, index);
    if (counter == NULL || !counter_is_live(counter) || share < 0 || share > CONF_LIMIT_MAX) {
        return SLOTSHARE_EINVAL;
    }

    caps_revalidate(segment, index);
    uint64_t old_cap = atomic_load_explicit(&counter->cap, memory_order_relaxed);
    uint64_t new_cap;
    counter_bitmap_add(segment->known, index);

    /* Rule 7 of slot.h: store the cap with release, and then make the acquires in progress fail. No
     * other process changes the cap of a revalidated counter.
     * The grant's number is stored last, so that the grant is confirmed only when it is in force.
     * But a grant that raises a cap beyond the pending base share is also stored first, because it
     * explains that cap to the next bridge. */
    do {
        new_cap = caps_compute_after_grant(segment, index, old_cap, (uint32_t)share, grant);
        if (cap_share(new_cap) > cap_share(old_cap) && limit_encoded_in_grant_number(grant) != 0) {
            atomic_store_explicit(&counter->grant, grant, memory_order_relaxed);
        }
    } while (!atomic_compare_exchange_weak_explicit(&counter->cap, &old_cap, new_cap,
                                                    memory_order_release, memory_order_relaxed));
    uint32_t count = slot_invalidate_acquires(segment, control->me, counter);
    atomic_store_explicit(&counter->grant, grant, memory_order_release);

    excess_on_cap_lowered(segment, counter, counter_enforced_share(counter, old_cap), new_cap);
    if (cap_share(new_cap) > cap_share(old_cap)) {
        wait_wake_all_of_counter(segment, counter);
    }
    return count == COUNT_EVICTED ? 0 : read_usage_and_watch_excess(segment, counter, new_cap);
}

void control_forget_grant(struct control *control, uint32_t index) {
    struct counter *counter = counter_at(&control->handle->segment, index);
    if (counter != NULL) {
        const uint64_t cap =
            atomic_fetch_and_explicit(&counter->cap, ~CAP_GRANTED, memory_order_release);

        /* An unlimited counter had a share only while it was throttled. */
        if (cap_reserve(cap) == CAP_UNLIMITED) {
            caps_invalidate(&control->handle->segment);
        }
        control_untrack_idle_counter(&control->handle->segment, index);
    }
}

int32_t control_counter_limit(const struct control *control, const char *name) {
    struct counter_setup setup;
    (void)caps_get_counter_setup(&control->handle->segment, name, &setup);
    return setup.now.limit;
}

bool control_counter_is_quota(const struct control *control, const char *name) {
    struct counter_setup setup;
    (void)caps_get_counter_setup(&control->handle->segment, name, &setup);
    return setup.now.seconds > CONF_SECONDS_STORED;
}

void control_set_cluster_in_use(struct control *control, uint32_t index, int32_t in_use) {
    struct counter *counter = counter_at(&control->handle->segment, index);
    if (counter != NULL) {
        atomic_store_explicit(&counter->cluster_in_use, in_use, memory_order_relaxed);
    }
}

void control_set_contended(struct control *control, uint32_t index, bool contended) {
    struct counter *counter = counter_at(&control->handle->segment, index);
    if (counter != NULL) {
        atomic_store_explicit(&counter->contended, contended, memory_order_relaxed);
    }
}

/* ---- visiting counters ----------------------------------------------------------------------- */

/* Relaxed reads (READ) are enough here, because the next visit sees what changes meanwhile. */

/* Add a counter to control->used, unless this walk has found it before. */
static void record_counter_in_use(struct control *control, uint32_t index, uint64_t held_ms) {
    struct sample *sample = &control->sample[index];
    const uint32_t age_ms = held_ms < UINT32_MAX ? (uint32_t)held_ms : UINT32_MAX;

    if (sample->walk != control->walk) {
        sample->walk = control->walk;
        sample->oldest = 0;
        control->used[control->used_count++] = index;
    }
    sample->oldest = MAX(age_ms, sample->oldest);
}

/* List the counters with slots in use. This reads slots, not counters, because there can be many
 * more counters. Rate limits have no slots, and are read in slices. */
static void list_counters_in_use(struct control *control) {
    const struct segment *segment = &control->handle->segment;
    const uint32_t table_size = counter_count(segment);
    const uint64_t now = clock_coarse();

    control->walk++;
    control->used_count = 0;

    for (uint32_t i = 0; i < slot_count(segment); i++) {
        const struct slot *slot = &segment->slots[i];
        const uint32_t index = READ(slot->counter);
        if (slot_state(READ(slot->word)) != SLOT_FREE && index < table_size) {
            const uint64_t since = clock_tick_ms(READ(slot->since));
            record_counter_in_use(control, index, now > since ? now - since : 1);
        }
    }

    /* A counter can also be in use by carried-over connections alone. */
    for (uint32_t i = 0; (i = counter_bitmap_next(segment, segment->carried_over, i)) != UINT32_MAX;
         i++) {
        if (counter_carried_over_connections(&segment->counters[i]) > 0) {
            record_counter_in_use(control, i, 0);
        }
    }
}

typedef bool (*counter_filter)(const struct segment *segment, uint32_t index);

/* Visit a counter if `filter` returns true, or is NULL. @return true: the visitor wants to stop */
static bool visit_counter_if(struct control *control, uint32_t index, counter_filter filter,
                             control_visitor visit, void *arg) {
    struct control_counter counter;
    if (filter != NULL && !filter(&control->handle->segment, index)) {
        return false;
    }
    if (control_counter_read(control, index, &counter) != SLOTSHARE_OK) {
        return false;
    }
    return visit(&counter, arg) != 0;
}

static void visit_counter_list(struct control *control, const uint32_t *list, uint32_t count,
                               counter_filter filter, control_visitor visit, void *arg) {
    for (uint32_t i = 0; i < count; i++) {
        if (visit_counter_if(control, list[i], filter, visit, arg)) {
            return;
        }
    }
}

static void visit_counter_set(struct control *control, const _Atomic uint64_t *set,
                              counter_filter filter, control_visitor visit, void *arg) {
    const struct segment *segment = &control->handle->segment;

    for (uint32_t i = 0;; i++) {
        i = counter_bitmap_next(segment, set, i);
        if (i == UINT32_MAX || visit_counter_if(control, i, filter, visit, arg)) {
            return;
        }
    }
}

static bool exceeds_pending_share(const struct segment *segment, uint32_t index) {
    const int32_t base_share = caps_pending_base_share(segment, index);
    return base_share >= 0 && counter_in_use(segment, &segment->counters[index]) > base_share;
}

static bool is_above_reserve(const struct segment *segment, uint32_t index) {
    const struct counter *counter = &segment->counters[index];
    caps_revalidate(segment, index);

    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_relaxed);
    int reserve = cap_decode_limit(cap_reserve(cap));
    return !(cap & CAP_OBSERVE) && reserve >= 0 && counter_in_use(segment, counter) > reserve;
}

/* Each counter is checked in two passes, because the second one finds acquires that were under way
 * during the first. */
enum { FIT_PASSES = 2 };

/* Check the next CONTROL_SLICE rate limits, from where the last call has stopped.
 * @return false: one of them does not fit, or *more are left */
static bool rates_fit_pending_config(struct control *control, uint32_t limits_gen, bool *more) {
    const struct segment *segment = &control->handle->segment;
    uint32_t checks_left = CONTROL_SLICE;

    if (control->fits.limits_gen != limits_gen || control->fits.pass == FIT_PASSES) {
        control->fits.limits_gen = limits_gen;
        control->fits.next = 0;
        control->fits.pass = 0;
    }

    while (control->fits.pass < FIT_PASSES) {
        for (uint32_t i = control->fits.next;; i++) {
            i = counter_bitmap_next(segment, segment->rated, i);
            if (i == UINT32_MAX) {
                break;
            }
            if (control->sample[i].fits == limits_gen) {
                continue;
            }

            control->fits.next = i;
            *more = checks_left == 0;
            if (*more || exceeds_pending_share(segment, i)) {
                return false;
            }
            checks_left--;
            control->sample[i].fits = limits_gen;
        }

        control->fits.pass++;
        control->fits.next = 0;
    }
    return true;
}

bool control_usage_fits_pending_config(struct control *control, bool *more) {
    enum { CHECKS_PER_CALL = 500 };
    const struct segment *segment = &control->handle->segment;
    const uint32_t limits_gen = (uint32_t)READ(segment->header->limits_gen);
    uint32_t checks_left = CHECKS_PER_CALL;
    *more = false;

    for (int pass = 0; pass < FIT_PASSES; pass++) {
        list_counters_in_use(control);
        for (uint32_t i = 0; i < control->used_count; i++) {
            struct sample *sample = &control->sample[control->used[i]];
            if (sample->fits == limits_gen) {
                continue; /* it still fits, because its cap is that low */
            }

            *more = checks_left-- == 0;
            if (*more || exceeds_pending_share(segment, control->used[i])) {
                return false;
            }
            sample->fits = limits_gen;
        }
    }

    return rates_fit_pending_config(control, limits_gen, more);
}

static bool counter_has_granted_share(const struct segment *segment, uint32_t index) {
    return counter_has_grant(&segment->counters[index]);
}

void control_each_granted_counter(struct control *control, control_visitor visit, void *arg) {
    visit_counter_set(control, control->handle->segment.known, counter_has_granted_share, visit,
                      arg);
}

/* Workers read the exact clock only once per tick (all_or_nothing.h), so some can use a session
 * that has ended until the next tick. Wait for that tick. Then those that acquire later see the
 * end, and those that have acquired before are in the counts. */
static void await_next_clock_tick(void) {
    const struct timespec pause = {.tv_nsec = 1000000}; /* 1 ms */
    const uint64_t tick = clock_tick();
    while (clock_tick() == tick) {
        (void)nanosleep(&pause, NULL);
    }
}

void control_each_counter_over_reserve(struct control *control, control_visitor visit, void *arg) {
    await_next_clock_tick();
    list_counters_in_use(control);
    visit_counter_list(control, control->used, control->used_count, is_above_reserve, visit, arg);
}

uint32_t control_each_rate_limit_over_reserve(struct control *control, uint32_t from,
                                              control_visitor visit, void *arg) {
    const struct segment *segment = &control->handle->segment;
    uint32_t visits_left = CONTROL_SLICE;

    for (uint32_t i = from;; i++) {
        i = counter_bitmap_next(segment, segment->rated, i);
        if (i == UINT32_MAX || visits_left == 0) {
            return i;
        }
        visits_left--;

        if (counter_in_use(segment, &segment->counters[i]) > 0) {
            (void)visit_counter_if(control, i, is_above_reserve, visit, arg);
        }
    }
}

void control_each_counter_over_pending_share(struct control *control, control_visitor visit,
                                             void *arg) {
    list_counters_in_use(control);
    visit_counter_list(control, control->used, control->used_count, exceeds_pending_share, visit,
                       arg);
}

/* Begin a new list of busy counters, with those that have slots in use or are contended. */
static void list_busy_counters(struct control *control) {
    const struct segment *segment = &control->handle->segment;
    list_counters_in_use(control);
    for (uint32_t i = 0; (i = counter_bitmap_next(segment, segment->known, i)) != UINT32_MAX; i++) {
        if (READ(segment->counters[i].contended) && control->sample[i].walk != control->walk) {
            record_counter_in_use(control, i, 0);
        }
    }

    /* Swap the two arrays, because other walks overwrite `used` while this list is being
     * visited. */
    uint32_t *list = control->used;
    control->used = control->busy;
    control->busy = list;
    control->busy_count = control->used_count;
    control->used_count = control->busy_at = 0;
    control->busy_rates = (struct busy_rates){.listing = true, .shift = control->busy_rates.shift};
}

/* Add the next rate limits that are in use to the list of busy counters. If there are too many, the
 * next list begins at twice the usage, so that the sums of the cluster are there for the quotas
 * that are nearly full. Throttled rate limits are always listed, because the members divide a
 * throttle by usage. */
static void list_rate_limits_in_use(struct control *control) {
    const struct segment *segment = &control->handle->segment;
    struct busy_rates *rates = &control->busy_rates;
    uint32_t visits_left = CONTROL_SLICE;
    uint32_t i = rates->next;

    for (; (i = counter_bitmap_next(segment, segment->rated, i)) != UINT32_MAX && visits_left-- > 0;
         i++) {
        const uint32_t in_use = (uint32_t)counter_in_use(segment, &segment->counters[i]);
        rates->half += 2 * in_use >> rates->shift > 0;
        rates->used += in_use > 0 && !READ(segment->counters[i].contended);

        const bool is_throttled = in_use > 0 && READ(segment->counters[i].throttle) != 0;
        if (!READ(segment->counters[i].contended) && control->busy_count < segment->counter_max &&
            (is_throttled || (in_use >> rates->shift > 0 && rates->above++ < CONTROL_BUSY_RATES))) {
            control->sample[i].oldest = 0;
            control->busy[control->busy_count++] = i;
        }
    }

    rates->next = i;
    rates->listing = i != UINT32_MAX;
    control->rates_used = rates->listing ? control->rates_used : rates->used;

    /* After a complete search, adjust the threshold for the next one. */
    if (!rates->listing && rates->above > CONTROL_BUSY_RATES) {
        rates->shift++;
    } else if (!rates->listing && rates->half <= CONTROL_BUSY_RATES && rates->shift > 0) {
        rates->shift--;
    }
}

uint32_t control_count_rate_limits_in_use(const struct control *control) {
    return control->rates_used;
}

bool control_each_busy_counter(struct control *control, control_visitor visit, void *arg) {
    enum { VISITS_PER_CALL = 1000 };

    if (control->busy_at == control->busy_count && !control->busy_rates.listing) {
        list_busy_counters(control);
    }
    if (control->busy_rates.listing) {
        list_rate_limits_in_use(control);
        if (control->busy_rates.listing || control->busy_count > VISITS_PER_CALL) {
            return true; /* the search was enough for one call */
        }
    }

    const uint32_t unvisited = control->busy_count - control->busy_at;
    const uint32_t count = MIN(unvisited, VISITS_PER_CALL);
    control->busy_at += count;
    visit_counter_list(control, control->busy + control->busy_at - count, count, NULL, visit, arg);
    return count < unvisited;
}

/* A filter that accepts every counter, and clears its bit in the set of wanted counters.
 * acquire: the refusals that were counted before the bit was set are visible */
static bool fetch_and_clear_demand_bits(const struct segment *segment, uint32_t index) {
    atomic_fetch_and_explicit(&segment->wanted[index / 64], ~(UINT64_C(1) << index % 64),
                              memory_order_acq_rel);
    return true;
}

void control_each_refused_counter(struct control *control, control_visitor visit, void *arg) {
    visit_counter_set(control, control->handle->segment.wanted, fetch_and_clear_demand_bits, visit,
                      arg);
}
