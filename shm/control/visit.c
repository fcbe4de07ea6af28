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
 *
 * Two walks that take several calls have their own files: visit_busy.c and pending_fit.c.
 */
#include "shm/control/visit.h"

#include <time.h>

#include "base/macros.h"
#include "shm/api/readonly_view.h"
#include "shm/limits/caps.h"
#include "shm/table/counter.h"

/* Relaxed reads (READ) are enough here, because the next visit sees what changes meanwhile. */

void control_record_counter_in_use(struct control *control, uint32_t index, uint64_t held_ms) {
    struct sample *sample = &control->sample[index];
    const uint32_t age_ms = held_ms < UINT32_MAX ? (uint32_t)held_ms : UINT32_MAX;

    if (sample->walk != control->walk) {
        sample->walk = control->walk;
        sample->oldest_ms = 0;
        control->used[control->used_count++] = index;
    }
    sample->oldest_ms = MAX(age_ms, sample->oldest_ms);
}

void control_list_counters_in_use(struct control *control) {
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
            control_record_counter_in_use(control, index, now > since ? now - since : 1);
        }
    }

    /* A counter can also be in use by carried-over connections alone. */
    for (uint32_t i = 0;; i++) {
        i = counter_bitmap_next(segment, segment->carried_over, i);
        if (i == COUNTER_BITMAP_END) {
            break;
        }
        if (counter_carried_over_connections(&segment->counters[i]) > 0) {
            control_record_counter_in_use(control, i, /* held_ms = */ 0);
        }
    }
}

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

void control_visit_counter_list(struct control *control, const uint32_t *list, uint32_t count,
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

bool control_exceeds_pending_share(const struct segment *segment, uint32_t index) {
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
    control_list_counters_in_use(control);
    control_visit_counter_list(control, control->used, control->used_count, is_above_reserve, visit,
                               arg);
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
    control_list_counters_in_use(control);
    control_visit_counter_list(control, control->used, control->used_count,
                               control_exceeds_pending_share, visit, arg);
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
