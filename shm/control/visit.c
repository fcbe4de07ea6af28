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

/* Check the next CONTROL_SLICE rate limits, from where the last call has stopped.
 * @return false: one of them does not fit, or *more are left */
static bool rates_fit_pending_config(struct control *control, uint32_t limits_gen, bool *more) {
    const struct segment *segment = &control->handle->segment;
    uint32_t checks_left = CONTROL_SLICE;

    /* Start again if the limits have changed, or if the last check was complete. */
    if (control->fits.limits_gen != limits_gen || control->fits.pass == FIT_PASSES) {
        control->fits.limits_gen = limits_gen;
        control->fits.next = 0;
        control->fits.pass = 0;
    }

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

            *more = checks_left == 0;
            if (*more || exceeds_pending_share(segment, control->used[i])) {
                return false;
            }
            checks_left--;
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

/* Begin a new list of busy counters, with those that have slots in use or are contended. */
static void list_busy_counters(struct control *control) {
    const struct segment *segment = &control->handle->segment;
    list_counters_in_use(control);
    for (uint32_t i = 0;
         (i = counter_bitmap_next(segment, segment->known, i)) != COUNTER_BITMAP_END; i++) {
        if (READ(segment->counters[i].contended) && control->sample[i].walk != control->walk) {
            record_counter_in_use(control, i, /* held_ms = */ 0);
        }
    }

    /* Swap the two arrays, because other walks overwrite `used` while this list is being
     * visited. */
    uint32_t *list = control->used;
    control->used = control->busy;
    control->busy = list;
    control->busy_count = control->used_count;
    control->busy_at = 0;
    control->used_count = 0;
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

/* Add the next CONTROL_SLICE rate limits that are in use to the list of busy counters.
 *
 * The list takes at most CONTROL_BUSY_RATES of them, and should have the most used ones, so that
 * the sums of the cluster are there for the quotas that are nearly full. So only a usage of at
 * least 2^shift qualifies, and that threshold adapts from one search to the next. Throttled rate
 * limits are always listed, because the members divide a throttle by usage.
 *
 * A search can take several calls, and keeps three counts in control->busy_rates:
 *   half   rate limits that reach half of the threshold
 *   used   those that are in use, and not contended
 *   above  those that reach the threshold, and are neither contended nor throttled */
static void list_rate_limits_in_use(struct control *control) {
    const struct segment *segment = &control->handle->segment;
    struct busy_rates *rates = &control->busy_rates;
    uint32_t visits_left = CONTROL_SLICE;
    uint32_t i = rates->next;

    for (; (i = counter_bitmap_next(segment, segment->rated, i)) != COUNTER_BITMAP_END &&
           visits_left-- > 0;
         i++) {
        const uint32_t in_use = (uint32_t)counter_in_use(segment, &segment->counters[i]);

        rates->half += (2 * in_use >> rates->shift) > 0;
        rates->used += in_use > 0 && !READ(segment->counters[i].contended);

        /* Skip contended counters, which list_busy_counters() has added. rates->above goes on
         * counting when the list is full, which shows that the threshold is too low. Its
         * increment must stay the last term, so that it counts only what the threshold decides. */
        const bool is_throttled = in_use > 0 && READ(segment->counters[i].throttle) != 0;
        if (!READ(segment->counters[i].contended) && control->busy_count < segment->counter_max &&
            (is_throttled ||
             ((in_use >> rates->shift) > 0 && rates->above++ < CONTROL_BUSY_RATES))) {
            control->sample[i].oldest_ms = 0;
            control->busy[control->busy_count++] = i;
        }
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

bool control_each_busy_counter(struct control *control, control_visitor visit, void *arg) {
    enum { VISITS_PER_CALL = 1000 };

    /* A round has two stages, each of which can take several calls: making the list, and visiting
     * its counters. Begin the next round when both are done. */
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
    control->busy_at += count; /* so the slice to visit ends at busy_at */
    visit_counter_list(control, control->busy + control->busy_at - count, count,
                       /* filter = */ NULL, visit, arg);
    return count < unvisited;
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
