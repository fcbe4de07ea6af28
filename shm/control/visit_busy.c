/* SPDX-License-Identifier: MIT */
/*
 * Visit the *busy* counters: those that have slots in use or are contended, and the rate limits
 * that are throttled or among the most used. There can be a million counters, and the bridge must
 * keep sending heartbeats. So the list (control->busy) is made and visited in slices.
 *
 * Relaxed reads (READ) are enough here, because the next round sees what changes meanwhile.
 */
#include "shm/control/visit.h"

#include "base/macros.h"
#include "shm/api/readonly_view.h"
#include "shm/table/counter.h"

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
            control_record_counter_in_use(control, i, /* held_ms = */ 0);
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

    control_list_counters_in_use(control);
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
    control_visit_counter_list(control, control->busy + control->busy_at - count, count,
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
