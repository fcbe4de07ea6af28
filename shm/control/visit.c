/* SPDX-License-Identifier: MIT */
/*
 * Visit the counters that need the bridge's attention, such as those that are in use or have
 * refused a caller. There can be a million counters, and the bridge must keep sending
 * heartbeats. So no walk reads the whole table. Instead:
 *
 * - Limits of connections that are in use are found through the slot records, and listed in
 *   control->used. Each such walk has a number, which marks the counters that it has found.
 * - Other counters are found through the segment's bitmaps: `known` (pinned, or with a grant),
 *   `wanted` (has refused a caller), `carried_over`, and `rated` (rate limits).
 * - Rate limits can be too many even so. They are read in slices, and the next call continues.
 */
#include "shm/control/private.h"

#include <time.h>

#include "base/macros.h"
#include "shm/api/readonly_view.h"
#include "shm/limits/caps.h"
#include "shm/table/counter.h"

/* Relaxed reads (READ) are enough here, because the next visit sees what changes meanwhile. */

/* Add a counter to control->used, unless this walk has found it before. */
static void record_counter_in_use(struct control *control, uint32_t index, uint64_t held_ms) {
    struct sample *sample = &control->sample[index];
    const uint32_t age_ms = held_ms < UINT32_MAX ? (uint32_t)held_ms : UINT32_MAX;

    if (sample->walk != control->walk) {
        sample->walk = control->walk;
        sample->oldest_ms = 0;
        control->used[control->used_count++] = index;
    }
    sample->oldest_ms = MAX(age_ms, sample->oldest_ms);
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
            /* The time is at least 1, because 0 means that no slot is held. */
            record_counter_in_use(control, index, now > since ? now - since : 1);
        }
    }

    /* A counter can also be in use by carried-over connections alone. */
    for (uint32_t i = 0;; i++) {
        i = counter_bitmap_next(segment, segment->carried_over, i);
        if (i == COUNTER_BITMAP_END) {
            break;
        }
        if (counter_carried_over_connections(&segment->counters[i]) > 0) {
            record_counter_in_use(control, i, /* held_ms = */ 0);
        }
    }
}

/* Runs before a counter is read, and may update it. @return whether to visit it */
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
        if (i == COUNTER_BITMAP_END || visit_counter_if(control, i, filter, visit, arg)) {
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

/* Begin the check of the rate limits again if the limits have changed, or if it was complete. */
static void restart_rate_check_if_due(struct control *control, uint32_t limits_gen) {
    if (control->fits.limits_gen != limits_gen || control->fits.pass == FIT_PASSES) {
        control->fits.limits_gen = limits_gen;
        control->fits.next = 0;
        control->fits.pass = 0;
    }
}

/* Check the next CONTROL_SLICE rate limits, from where the last call has stopped.
 * @return as control_usage_fits_pending_config() */
static bool rates_fit_pending_config(struct control *control, uint32_t limits_gen, bool *more) {
    const struct segment *segment = &control->handle->segment;
    uint32_t checks_left = CONTROL_SLICE;

    restart_rate_check_if_due(control, limits_gen);
    while (control->fits.pass < FIT_PASSES) {
        for (uint32_t i = control->fits.next;; i++) {
            i = counter_bitmap_next(segment, segment->rated, i);
            if (i == COUNTER_BITMAP_END) {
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

/* Check the limits of connections that are in use. A call continues the work of the last one,
 * because it skips the counters that are marked as fitting.
 * @return as control_usage_fits_pending_config() */
static bool connections_fit_pending_config(struct control *control, const struct segment *segment,
                                           uint32_t limits_gen, bool *more) {
    enum { CHECKS_PER_CALL = 500 };
    uint32_t checks_left = CHECKS_PER_CALL;

    for (int pass = 0; pass < FIT_PASSES; pass++) {
        list_counters_in_use(control);
        for (uint32_t i = 0; i < control->used_count; i++) {
            struct sample *sample = &control->sample[control->used[i]];
            if (sample->fits == limits_gen) {
                continue; /* it still fits, because its cap is that low */
            }

            *more = checks_left == 0;
            if (*more || exceeds_pending_share(segment, control->used[i])) {
                return false;
            }
            checks_left--;
            sample->fits = limits_gen;
        }
    }
    return true;
}

/* There are three outcomes:
 *
 *   result   *more
 *   true     false   all usage fits
 *   false    false   a counter is above its pending share
 *   false    true    not known yet, because this call has used up its checks */
bool control_usage_fits_pending_config(struct control *control, bool *more) {
    const struct segment *segment = &control->handle->segment;
    const uint32_t limits_gen = (uint32_t)READ(segment->header->limits_gen);

    *more = false;
    if (!connections_fit_pending_config(control, segment, limits_gen, more)) {
        return false;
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
        if (i == COUNTER_BITMAP_END || visits_left == 0) {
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

/* control_each_busy_counter() works in rounds. Each phase can take several calls:
 *
 *   phase      while                  ended by
 *   listing    busy_rates.listing     list_rate_limits_in_use(), after the last rate limit
 *   visiting   busy_at < busy_count   visit_next_busy_counters(), after the last counter
 *   finished   neither                begin_busy_round() */
static bool is_listing(const struct control *control) {
    return control->busy_rates.listing;
}

static bool round_is_finished(const struct control *control) {
    return control->busy_at == control->busy_count && !is_listing(control);
}

/* Add the contended counters to control->used, unless this walk has found them in use. */
static void add_contended_counters(struct control *control, const struct segment *segment) {
    for (uint32_t i = 0;; i++) {
        i = counter_bitmap_next(segment, segment->known, i);
        if (i == COUNTER_BITMAP_END) {
            return;
        }
        if (READ(segment->counters[i].contended) && control->sample[i].walk != control->walk) {
            record_counter_in_use(control, i, /* held_ms = */ 0);
        }
    }
}

/* Make control->used the busy list, and give it the former list's array. Other walks overwrite
 * `used` while the busy list is being visited. */
static void take_used_list_as_busy(struct control *control) {
    uint32_t *list = control->used;

    control->used = control->busy;
    control->busy = list;
    control->busy_count = control->used_count;
    control->busy_at = 0;
    control->used_count = 0;
}

/* Begin a new busy list with the counters that have slots in use or are contended, and start the
 * search for rate limits. Only its threshold is kept from the last round. */
static void begin_busy_round(struct control *control) {
    const struct segment *segment = &control->handle->segment;

    list_counters_in_use(control);
    add_contended_counters(control, segment);
    take_used_list_as_busy(control);
    control->busy_rates = (struct busy_rates){.listing = true, .shift = control->busy_rates.shift};
}

/* After a complete search, double the threshold if too many rate limits have reached it, and halve
 * it if the list has room for all that would qualify then. */
static void adapt_threshold(struct busy_rates *rates) {
    if (rates->above > CONTROL_BUSY_RATES) {
        rates->shift++;
    } else if (rates->half <= CONTROL_BUSY_RATES && rates->shift > 0) {
        rates->shift--;
    }
}

static bool reaches_threshold(const struct busy_rates *rates, uint32_t usage) {
    return (usage >> rates->shift) > 0;
}

/* Count a rate limit in the two totals of the search that do not depend on the list. */
static void count_rate_limit(struct busy_rates *rates, const struct segment *segment,
                             uint32_t index, uint32_t in_use) {
    const bool reaches_half = reaches_threshold(rates, 2 * in_use);
    rates->half += reaches_half;

    const bool is_used = in_use > 0 && !READ(segment->counters[index].contended);
    rates->used += is_used;
}

/* Give a rate limit one of the CONTROL_BUSY_RATES places, if it reaches the threshold. The
 * candidates are counted even when no place is left, which shows that the threshold is too low.
 * @return whether it has got a place */
static bool compete_for_place(struct busy_rates *rates, uint32_t in_use) {
    if (!reaches_threshold(rates, in_use)) {
        return false;
    }

    const uint32_t earlier_candidates = rates->above;
    rates->above++;
    return earlier_candidates < CONTROL_BUSY_RATES;
}

/* Add a rate limit to the busy list if it is throttled, because the members divide a throttle by
 * usage, or if it gets a place by its usage. */
static void list_rate_limit_if_busy(struct control *control, const struct segment *segment,
                                    uint32_t index, uint32_t in_use) {
    const bool is_throttled = in_use > 0 && READ(segment->counters[index].throttle) != 0;
    if (READ(segment->counters[index].contended)) {
        return; /* begin_busy_round() has added it */
    }
    if (control->busy_count >= segment->counter_max) {
        return;
    }
    if (!is_throttled && !compete_for_place(&control->busy_rates, in_use)) {
        return;
    }

    control->sample[index].oldest_ms = 0;
    control->busy[control->busy_count++] = index;
}

/* Search the next CONTROL_SLICE rate limits for those that belong in the busy list.
 *
 * The list should have the most used ones, so that the sums of the cluster are there for the quotas
 * that are nearly full. So only a usage of at least 2^shift qualifies, and that threshold adapts
 * from one search to the next. */
static void list_rate_limits_in_use(struct control *control) {
    const struct segment *segment = &control->handle->segment;
    struct busy_rates *rates = &control->busy_rates;
    uint32_t visits_left = CONTROL_SLICE;
    uint32_t i = rates->next;

    for (;; i++) {
        i = counter_bitmap_next(segment, segment->rated, i);
        if (i == COUNTER_BITMAP_END || visits_left == 0) {
            break;
        }
        visits_left--;

        const uint32_t in_use = (uint32_t)counter_in_use(segment, &segment->counters[i]);
        count_rate_limit(rates, segment, i, in_use);
        list_rate_limit_if_busy(control, segment, i, in_use);
    }

    rates->next = i;
    rates->listing = i != COUNTER_BITMAP_END;
    control->rates_used = rates->listing ? control->rates_used : rates->used;

    if (!rates->listing) {
        adapt_threshold(rates);
    }
}

uint32_t control_count_rate_limits_in_use(const struct control *control) {
    return control->rates_used;
}

enum { VISITS_PER_CALL = 1000 };

/* Visit the next VISITS_PER_CALL counters of the busy list. @return whether more are left */
static bool visit_next_busy_counters(struct control *control, control_visitor visit, void *arg) {
    const uint32_t unvisited = control->busy_count - control->busy_at;
    const uint32_t count = MIN(unvisited, VISITS_PER_CALL);

    control->busy_at += count; /* so the slice to visit ends at busy_at */
    visit_counter_list(control, control->busy + control->busy_at - count, count,
                       /* filter = */ NULL, visit, arg);
    return count < unvisited;
}

bool control_each_busy_counter(struct control *control, control_visitor visit, void *arg) {
    if (round_is_finished(control)) {
        begin_busy_round(control);
    }
    if (is_listing(control)) {
        list_rate_limits_in_use(control);
        if (is_listing(control) || control->busy_count > VISITS_PER_CALL) {
            return true; /* the search was enough for one call */
        }
    }

    return visit_next_busy_counters(control, visit, arg);
}

/* A filter that accepts every counter, and clears its bit in the set of wanted counters.
 * acquire: the refusals that were counted before the bit was set are visible */
static bool clear_wanted_bit(const struct segment *segment, uint32_t index) {
    atomic_fetch_and_explicit(&segment->wanted[index / COUNTER_BITMAP_BITS],
                              ~(UINT64_C(1) << index % COUNTER_BITMAP_BITS), memory_order_acq_rel);
    return true;
}

void control_each_refused_counter(struct control *control, control_visitor visit, void *arg) {
    visit_counter_set(control, control->handle->segment.wanted, clear_wanted_bit, visit, arg);
}
