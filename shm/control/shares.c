/* SPDX-License-Identifier: MIT */
/*
 * The bridge's access to single counters: read their usage and demand, write the shares that the
 * coordinator has granted, and iterate over the counters that need attention, such as those that
 * have refused a caller.
 */
#include "shm/control/sample.h"

#include <string.h>
#include <time.h>

#include "conf/base/hash.h"
#include "shm/api/readonly_view.h"
#include "shm/limits/caps.h"
#include "shm/limits/excess.h"
#include "shm/table/capacity.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/table/slot.h"
#include "shm/table/throttle.h"
#include "shm/wait/fairness.h"
#include "shm/wait/wait.h"

enum {
    RECENT_MS = 1000, /* a refused caller is expected to try again for so long */
    REJOIN_MS = 100,  /* after a long wait for a slot, the next caller is expected for so long */
    POLL_MS = 10000,  /* longest pause of a caller that polls */
    COUNT_EVERY_MS = 5,
    ASK_MS = 500, /* a turn to ask for all that a message needs */
};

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
    uint32_t room;
    do {
        room = counter_count(segment);
        result = counter_insert(segment, control->me, match.counter, match.length,
                                match.seconds != 0, index, &generation);
    } while (result == SLOTSHARE_ECOUNTERS && capacity_grow_counter_table(segment, room));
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
    int result = counter_find(&control->handle->segment, name, strlen(name), index, &generation);
    return result == SLOTSHARE_FULL ? SLOTSHARE_EINVAL : result;
}

bool control_excess_time_left(const struct control *control, uint32_t index, int64_t *left_ms) {
    const struct segment *segment = &control->handle->segment;
    const struct counter *counter = counter_at(segment, index);
    if (counter == NULL) {
        return false;
    }
    caps_revalidate(segment, index);
    const uint64_t deadline = excess_connection_count(segment, counter) > 0
                                  ? excess_release_deadline(segment, counter)
                                  : UINT64_MAX;
    if (deadline != UINT64_MAX) {
        *left_ms = (int64_t)(deadline - clock_boot());
    }
    return deadline != UINT64_MAX;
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
    /* seq_cst: before the touch, so that a process that retires it finds another word: capacity.c
     */
    atomic_store_explicit(&counter->pinned, 1, memory_order_seq_cst);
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
            sample->waiting = sample->round == control->round ? sample->waiting + 1 : 1;
            sample->round = control->round;
        }
    }
}

/* Was a connection refused recently that also needs a slot of this counter? */
static bool is_needed_by_refused_caller(const struct counter *counter) {
    /* relaxed: control_each_refused_counter() orders it. Unsigned: the clock may wrap. */
    uint32_t needed = atomic_load_explicit(&counter->needed, memory_order_relaxed);
    return needed != 0 && (uint32_t)clock_coarse() - needed < RECENT_MS;
}

/* Note new refusals. If they come again after a pause, a caller polls. It is expected back after
 * the same pause, unless it has got a slot. Callers that wait are counted as such. */
static void track_new_refusals(struct sample *sample, uint64_t refusals, int32_t in_use,
                               bool waiting, uint64_t now) {
    const uint64_t pause = now - sample->grown;
    if (refusals != sample->refusals) {
        uint64_t growth = refusals > sample->refusals ? refusals - sample->refusals : 1;
        sample->recent = growth > COUNT_MAX ? COUNT_MAX : (uint32_t)growth;
        sample->refusals = refusals;
        sample->grown = now;
        sample->refused_at = in_use;
        if (pause > RECENT_MS) {
            sample->pause = pause <= POLL_MS ? (uint32_t)pause : 0;
        }
    } else if (pause > RECENT_MS + (in_use > sample->refused_at ? 0 : sample->pause)) {
        sample->recent = 0;
    }
    sample->pause = waiting ? 0 : sample->pause;
}

/* Waiters are refused again and again. If a long wait for a slot ends and no other one follows, the
 * work has run out, so these refusals must not keep an idle slot from other nodes for RECENT_MS.
 * Those of a short wait do, because its caller may have given up before a slot could arrive. */
static void forget_refusals_of_ended_wait(struct sample *sample, bool waiting, uint64_t now) {
    if (waiting) {
        sample->waited_from = sample->was_waiting ? sample->waited_from : now;
        sample->waited_until = now;
    } else if (sample->grown >= sample->waited_from + RECENT_MS &&
               sample->grown <= sample->waited_until && now - sample->waited_until > REJOIN_MS) {
        sample->recent = 0;
    }
    sample->was_waiting = waiting;
}

/* Return how many more events of a rate limit this node wants, if its callers want `more`.
 *
 * A message needs capacity for all its recipients at once. If several nodes ask for that, each can
 * get a part, and then none could ever send. So a node that gets too little asks only in some
 * turns, by chance, and leaves the capacity to the others in between. */
static int32_t rate_demand_of(struct control *control, uint32_t index, int32_t in_use, int32_t more,
                              uint64_t now) {
    const struct segment *segment = &control->handle->segment;
    struct counter *counter = &segment->counters[index];
    struct sample *sample = &control->sample[index];
    const int32_t demand = (int32_t)rate_waiting_message_size(counter);
    const int32_t claimed = (int32_t)rate_claimed_capacity(counter);
    const uint32_t share = cap_share(atomic_load_explicit(&counter->cap, memory_order_relaxed));
    if (claimed > 1) { /* the message is overdue, so other nodes must leave capacity for it, too */
        return claimed > more ? claimed : more;
    }
    if (demand <= 1 || more == 0) {
        sample->short_since = more == 0 ? 0 : sample->short_since;
        return more;
    }
    if (readonly_cluster_in_use(counter, in_use) + demand >
        control_counter_limit(control, control->name)) {
        return 0; /* no share would help, and smaller messages elsewhere can use the rest */
    }
    const bool is_short = (uint32_t)(in_use + demand) > share;
    sample->short_since = !is_short ? 0 : sample->short_since != 0 ? sample->short_since : now;
    const struct ruleset rules = segment_rules(segment, NULL);
    struct share_holders members;
    uint64_t self;
    (void)ruleset_members(&rules, &members, &self);
    const bool asks = !is_short || now < sample->short_since + UINT64_C(2) * ASK_MS ||
                      members.count == 0 ||
                      hash_pair(segment->header->incarnation, now / ASK_MS) % members.count == 0;
    return !asks ? 0 : demand > more ? demand : more;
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
    /* If the limit were enforced, these connections would be refused, and try again. */
    int32_t beyond = cap & CAP_OBSERVE && in_use > (int32_t)cap_share(cap)
                         ? in_use - (int32_t)cap_share(cap)
                         : 0;
    in_use -= beyond;
    uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_relaxed);
    count_waiting_threads(control, now);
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
    int32_t most = in_use + 2;
    int32_t tried = (int32_t)sample->recent < most ? (int32_t)sample->recent : most;
    int32_t more = waiting > tried ? waiting : tried;
    more = more == 0 && is_needed_by_refused_caller(counter) ? 1 : more;
    if (counter_is_rate(&control->handle->segment, counter)) {
        more = rate_demand_of(control, index, in_use, more, now);
    }
    int32_t sum = in_use + (beyond > more ? beyond : more);
    return sum > CONF_LIMIT_MAX ? CONF_LIMIT_MAX : sum;
}

/* Return the slots for priority callers. Which of the held slots are theirs is not known. So
 * while one waits, this is all that is in use, and what they need more. After that, they keep it
 * for a second. */
static int32_t priority_demand_of(struct control *control, uint32_t index, int32_t in_use) {
    const struct segment *segment = &control->handle->segment;
    struct sample *sample = &control->sample[index];
    if (priority_caller_is_waiting(&segment->counters[index])) {
        const uint32_t waiting = fairness_count_priority_waiters(segment, index);
        sample->first = in_use + (waiting > 1 ? (int32_t)waiting : 1);
        sample->first_seen = clock_boot();
    } else if (sample->first != 0) {
        const int32_t kept = clock_boot() - sample->first_seen < RECENT_MS ? in_use : 0;
        sample->first = kept < sample->first ? kept : sample->first;
    }
    const struct counter *counter = &segment->counters[index];
    const int32_t claimed =
        counter_is_rate(segment, counter) ? (int32_t)rate_claimed_capacity(counter) : 0;
    return claimed > 1 && claimed > sample->first ? claimed : sample->first;
}

/* If more is in use than the share, other nodes may wait for it. So ask for a wake-up at the next
 * release. Slots of a rate limit are never released. */
static int32_t read_usage_and_watch_excess(const struct segment *segment, struct counter *counter,
                                           uint64_t cap) {
    int32_t in_use = counter_in_use(segment, counter);
    if (in_use > 0 && (uint32_t)in_use > counter_enforced_share(counter, cap) &&
        !counter_is_rate(segment, counter)) {
        wait_register(counter, WAIT_BRIDGE);
        in_use = counter_in_use(segment, counter);
    }
    return in_use;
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
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_acquire);
    if (cap & CAP_NODE) { /* also if the file no longer has the limit */
        return SLOTSHARE_EINVAL;
    }
    const bool record = (cap & CAP_GRANTED) != 0;
    int32_t in_use = read_usage_and_watch_excess(segment, counter, cap);
    *out = (struct control_counter){
        .index = index,
        .name = control->name,
        .limit = setup.now.limit,
        .lowered = (int32_t)setup.lowered - 1,
        .base_share = setup.now.base_share,
        .reserve = cap_decode_limit(cap_reserve(cap)),
        .share = cap_decode_limit(cap_share(cap)),
        .record = record,
        .grant = record ? atomic_load_explicit(&counter->grant, memory_order_relaxed) : 0,
        .quota = setup.now.seconds > CONF_SECONDS_STORED,
        .in_use = in_use,
        .oldest_ms = control->sample[index].oldest,
        .first = priority_demand_of(control, index, in_use),
        .wants = estimate_counter_demand(control, index, in_use),
        .assumed = assumed_usage_sum(control, index, (uint32_t)in_use, UINT32_MAX)};
    return SLOTSHARE_OK;
}

int32_t control_counter_throttled_limit(const struct control *control, uint32_t index) {
    const struct segment *segment = &control->handle->segment;
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct counter_setup setup;
    return throttle_exists(segment, index) && counter_name(segment, index, name) > 0 &&
                   caps_get_counter_setup(segment, name, &setup)
               ? (int32_t)setup.lowered - 1
               : -1;
}

int32_t control_share_set(struct control *control, uint32_t index, int32_t share, uint64_t grant) {
    const struct segment *segment = &control->handle->segment;
    struct counter *counter = counter_at(segment, index);
    if (counter == NULL || !counter_is_live(counter) || share < 0 || share > CONF_LIMIT_MAX) {
        return SLOTSHARE_EINVAL;
    }
    caps_revalidate(segment, index);
    uint64_t before = atomic_load_explicit(&counter->cap, memory_order_relaxed);
    uint64_t after;
    counter_bitmap_add(segment->known, index);
    /* release, and then the touch: slot.h, rule 7. The grant comes last, so that it is confirmed
     * only when it is in force. No other process changes the cap of a revalidated counter.
     * A grant that raises a cap beyond the pending base share comes first, because it explains that
     * cap to the next bridge. */
    do {
        after = caps_compute_after_grant(segment, index, before, (uint32_t)share, grant);
        if (cap_share(after) > cap_share(before) && limit_encoded_in_grant_number(grant) != 0) {
            atomic_store_explicit(&counter->grant, grant, memory_order_relaxed);
        }
    } while (!atomic_compare_exchange_weak_explicit(&counter->cap, &before, after,
                                                    memory_order_release, memory_order_relaxed));
    uint32_t count = slot_invalidate_acquires(segment, control->me, counter);
    atomic_store_explicit(&counter->grant, grant, memory_order_release);
    excess_on_cap_lowered(segment, counter, counter_enforced_share(counter, before), after);
    if (cap_share(after) > cap_share(before)) {
        wait_wake_all_of_counter(segment, counter);
    }
    return count == COUNT_EVICTED ? 0 : read_usage_and_watch_excess(segment, counter, after);
}

void control_forget_grant(struct control *control, uint32_t index) {
    struct counter *counter = counter_at(&control->handle->segment, index);
    if (counter != NULL) {
        const uint64_t cap =
            atomic_fetch_and_explicit(&counter->cap, ~CAP_GRANTED, memory_order_release);
        if (cap_reserve(cap) == CAP_UNLIMITED) { /* it had a share only while it was throttled */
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

/* relaxed: the next visit sees what changes meanwhile */
#define READ(place) atomic_load_explicit(&(place), memory_order_relaxed)

static void record_counter_in_use(struct control *control, uint32_t index, uint64_t held_ms) {
    struct sample *sample = &control->sample[index];
    const uint32_t oldest = held_ms < UINT32_MAX ? (uint32_t)held_ms : UINT32_MAX;
    if (sample->walk != control->walk) {
        sample->walk = control->walk;
        sample->oldest = 0;
        control->used[control->used_count++] = index;
    }
    sample->oldest = oldest > sample->oldest ? oldest : sample->oldest;
}

/* List the counters with slots in use. This reads slots, not counters, because there can be many
 * more counters. Rate limits have no slots, and are read in slices. */
static void list_counters_in_use(struct control *control) {
    const struct segment *segment = &control->handle->segment;
    const uint32_t count = counter_count(segment);
    const uint64_t now = clock_coarse();
    control->walk++;
    control->used_count = 0;
    for (uint32_t i = 0; i < slot_count(segment); i++) {
        const struct slot *slot = &segment->slots[i];
        const uint32_t index = READ(slot->counter);
        if (slot_state(READ(slot->word)) != SLOT_FREE && index < count) {
            const uint64_t since = clock_tick_ms(READ(slot->since));
            record_counter_in_use(control, index, now > since ? now - since : 1);
        }
    }
    for (uint32_t i = 0; (i = counter_bitmap_next(segment, segment->carried_over, i)) != UINT32_MAX;
         i++) {
        if (counter_carried_over_connections(&segment->counters[i]) > 0) {
            record_counter_in_use(control, i, 0);
        }
    }
}

typedef bool (*wanted_entry)(const struct segment *segment, uint32_t index);

/* Visit a counter if `wanted` returns true, or is NULL. @return true: the visitor wants to stop */
static bool visit_counter_if(struct control *control, uint32_t index, wanted_entry wanted,
                             control_visitor visit, void *arg) {
    struct control_counter counter;
    return (wanted == NULL || wanted(&control->handle->segment, index)) &&
           control_counter_read(control, index, &counter) == SLOTSHARE_OK &&
           visit(&counter, arg) != 0;
}

static void visit_counter_list(struct control *control, const uint32_t *list, uint32_t count,
                               wanted_entry wanted, control_visitor visit, void *arg) {
    for (uint32_t i = 0; i < count && !visit_counter_if(control, list[i], wanted, visit, arg);
         i++) {
    }
}

static void visit_counter_set(struct control *control, const _Atomic uint64_t *set,
                              wanted_entry wanted, control_visitor visit, void *arg) {
    const struct segment *segment = &control->handle->segment;
    uint32_t i = 0;
    while ((i = counter_bitmap_next(segment, set, i)) != UINT32_MAX &&
           !visit_counter_if(control, i, wanted, visit, arg)) {
        i++;
    }
}

static bool exceeds_pending_share(const struct segment *segment, uint32_t index) {
    int32_t base_share = caps_pending_base_share(segment, index);
    return base_share >= 0 && counter_in_use(segment, &segment->counters[index]) > base_share;
}

static bool is_above_reserve(const struct segment *segment, uint32_t index) {
    const struct counter *counter = &segment->counters[index];
    caps_revalidate(segment, index);
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_relaxed);
    int reserve = cap_decode_limit(cap_reserve(cap));
    return !(cap & CAP_OBSERVE) && reserve >= 0 && counter_in_use(segment, counter) > reserve;
}

/* Check the next rate limits, in two passes as below. @return false: more are left, or one is unfit
 */
static bool rates_fit_pending_config(struct control *control, uint32_t limits_gen, bool *more) {
    const struct segment *segment = &control->handle->segment;
    uint32_t left = CONTROL_SLICE;
    if (control->fits.limits_gen != limits_gen || control->fits.pass == 2) {
        control->fits.limits_gen = limits_gen;
        control->fits.pass = control->fits.next = 0;
    }
    for (; control->fits.pass < 2; control->fits.pass++, control->fits.next = 0) {
        for (uint32_t i = control->fits.next;
             (i = counter_bitmap_next(segment, segment->rated, i)) != UINT32_MAX; i++) {
            if (control->sample[i].fits == limits_gen) {
                continue;
            }
            control->fits.next = i;
            *more = left-- == 0;
            if (*more || exceeds_pending_share(segment, i)) {
                return false;
            }
            control->sample[i].fits = limits_gen;
        }
    }
    return true;
}

bool control_usage_fits_pending_config(struct control *control, bool *more) {
    enum { CHECKS_PER_CALL = 500 };
    const struct segment *segment = &control->handle->segment;
    const uint32_t limits_gen = (uint32_t)READ(segment->header->limits_gen);
    uint32_t left = CHECKS_PER_CALL;
    *more = false;
    /* Twice, because the second pass finds acquires that were under way during the first. */
    for (int pass = 0; pass < 2; pass++) {
        list_counters_in_use(control);
        for (uint32_t i = 0; i < control->used_count; i++) {
            struct sample *sample = &control->sample[control->used[i]];
            if (sample->fits == limits_gen) {
                continue; /* It still fits, because its cap is as low. */
            }
            *more = left-- == 0;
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

/* Workers read the exact clock once per tick (all_or_nothing.h). So some can use a session that has
 * ended until the next tick. Those that acquire later see the end, and those that acquired before
 * are counted.
 */
static void await_next_clock_tick(void) {
    const struct timespec pause = {.tv_nsec = 1000000};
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
    uint32_t left = CONTROL_SLICE;
    for (uint32_t i = from; (i = counter_bitmap_next(segment, segment->rated, i)) != UINT32_MAX;
         i++) {
        if (left-- == 0) {
            return i;
        }
        if (counter_in_use(segment, &segment->counters[i]) > 0) {
            (void)visit_counter_if(control, i, is_above_reserve, visit, arg);
        }
    }
    return UINT32_MAX;
}

void control_each_counter_over_pending_share(struct control *control, control_visitor visit,
                                             void *arg) {
    list_counters_in_use(control);
    visit_counter_list(control, control->used, control->used_count, exceeds_pending_share, visit,
                       arg);
}

static void list_busy_counters(struct control *control) {
    const struct segment *segment = &control->handle->segment;
    list_counters_in_use(control);
    for (uint32_t i = 0; (i = counter_bitmap_next(segment, segment->known, i)) != UINT32_MAX; i++) {
        if (READ(segment->counters[i].contended) && control->sample[i].walk != control->walk) {
            record_counter_in_use(control, i, 0);
        }
    }
    uint32_t *list = control->used;
    control->used = control->busy;
    control->busy = list;
    control->busy_count = control->used_count;
    control->used_count = control->busy_at = 0;
    control->busy_rates = (struct busy_rates){.listing = true, .shift = control->busy_rates.shift};
}

/* Add the next rate limits that are in use to that list. If there are too many, the next list
 * begins at twice the usage, so that the sums of the cluster are there for the quotas that are
 * nearly full. Throttled ones are always listed, because the members divide a throttle by usage. */
static void list_rate_limits_in_use(struct control *control) {
    const struct segment *segment = &control->handle->segment;
    struct busy_rates *rates = &control->busy_rates;
    uint32_t left = CONTROL_SLICE;
    uint32_t i = rates->next;
    for (; (i = counter_bitmap_next(segment, segment->rated, i)) != UINT32_MAX && left-- > 0; i++) {
        const uint32_t in_use = (uint32_t)counter_in_use(segment, &segment->counters[i]);
        rates->half += 2 * in_use >> rates->shift > 0;
        rates->used += in_use > 0 && !READ(segment->counters[i].contended);
        const bool throttled = in_use > 0 && READ(segment->counters[i].throttle) != 0;
        if (!READ(segment->counters[i].contended) && control->busy_count < segment->counter_max &&
            (throttled || (in_use >> rates->shift > 0 && rates->above++ < CONTROL_BUSY_RATES))) {
            control->sample[i].oldest = 0;
            control->busy[control->busy_count++] = i;
        }
    }
    rates->next = i;
    rates->listing = i != UINT32_MAX;
    control->rates_used = rates->listing ? control->rates_used : rates->used;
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
    enum { VISITS = 1000 };
    if (control->busy_at == control->busy_count && !control->busy_rates.listing) {
        list_busy_counters(control);
    }
    if (control->busy_rates.listing) {
        list_rate_limits_in_use(control);
        if (control->busy_rates.listing || control->busy_count > VISITS) {
            return true; /* The search was enough for one call. */
        }
    }
    const uint32_t left = control->busy_count - control->busy_at;
    const uint32_t count = left < VISITS ? left : VISITS;
    control->busy_at += count;
    visit_counter_list(control, control->busy + control->busy_at - count, count, NULL, visit, arg);
    return count < left;
}

/* acquire: also read the refusals that were counted before the bit was set */
static bool fetch_and_clear_demand_bits(const struct segment *segment, uint32_t index) {
    atomic_fetch_and_explicit(&segment->wanted[index / 64], ~(UINT64_C(1) << index % 64),
                              memory_order_acq_rel);
    return true;
}

void control_each_refused_counter(struct control *control, control_visitor visit, void *arg) {
    visit_counter_set(control, control->handle->segment.wanted, fetch_and_clear_demand_bits, visit,
                      arg);
}
