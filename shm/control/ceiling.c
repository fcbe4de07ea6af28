/* SPDX-License-Identifier: MIT */
/*
 * Set, raise and lift this node's ceiling of a throttled counter.
 *
 * A throttle is a temporary lower limit, which the coordinator divides among the nodes. When the
 * protocol resets the shares, each node returns to its part of the whole limit, and together
 * they could exceed the throttle. So before such a step, a node sets a ceiling at the share that
 * it has, and enforces it by itself (ceiling.h). The ceiling is stored with the throttle, and ends
 * with it.
 */
#include "shm/control/ceiling.h"

#include "shm/api/readonly_view.h"
#include "shm/control/private.h"
#include "shm/limits/caps.h"
#include "shm/table/rate_window.h"
#include "shm/table/throttle.h"

#define NO_CEILING UINT32_MAX

/* A throttled counter that several nodes share. */
struct throttled {
    struct conf_override throttle;
    struct share_holders members;
    uint64_t self; /* this node among the members */
    uint64_t cap;  /* counter.cap, after its revalidation */
};

/* Read a counter with its throttle.
 * @return false: it gets no ceiling, because it is not throttled or not shared */
static bool read_throttled_counter(const struct segment *segment, uint32_t index,
                                   struct throttled *out) {
    const struct counter *counter = counter_at(segment, index);
    if (counter == NULL || !throttle_exists(segment, index) ||
        !throttle_read(segment, index, &out->throttle) || out->throttle.over) {
        return false;
    }

    const struct ruleset rules = segment_rules(segment, NULL);
    caps_revalidate(segment, index);
    /* relaxed: only the bridge changes the share of a revalidated counter */
    out->cap = atomic_load_explicit(&counter->cap, memory_order_relaxed);

    return !(out->cap & CAP_NODE) &&
           ruleset_members(&rules, &out->members, &out->self) == SLOTSHARE_OK &&
           out->members.count > 1;
}

/* Store the ceiling, or NO_CEILING, and enforce it if it has changed. */
static void set_local_throttle_ceiling(const struct segment *segment, uint32_t index,
                                       uint32_t ceiling) {
    if (throttle_set_ceiling(segment, index, ceiling)) {
        caps_apply_throttle(segment, index);
    }
}

void control_ceiling_set_to_current_share(struct control *control, uint32_t index) {
    const struct segment *segment = &control->handle->segment;
    struct throttled throttled;
    if (!read_throttled_counter(segment, index, &throttled)) {
        return;
    }

    uint32_t usable;
    if (segment_in_session(segment)) {
        usable = cap_share(throttled.cap);
    } else {
        usable = segment_share_without_session(segment, throttled.cap, clock_boot());
    }

    const uint32_t ceiling = cap_min(usable, throttle_get_ceiling(segment, index));
    set_local_throttle_ceiling(segment, index, ceiling);
}

void control_ceiling_set_to_reserve(struct control *control, uint32_t index) {
    const struct segment *segment = &control->handle->segment;
    struct throttled throttled;
    if (!read_throttled_counter(segment, index, &throttled)) {
        return;
    }

    int32_t reserve = base_reserve_of(&throttled.members, throttled.self, throttled.throttle.limit);
    if (reserve == 0 && conf_override_is_back_off(&throttled.throttle)) {
        reserve = 1; /* a receiver's reply slows mail down, but never stops it */
    }
    set_local_throttle_ceiling(segment, index, (uint32_t)reserve);
}

void control_ceiling_lift(struct control *control, uint32_t index) {
    set_local_throttle_ceiling(&control->handle->segment, index, NO_CEILING);
}

void control_ceiling_lift_on_grant(struct control *control, uint32_t index, int32_t share) {
    struct throttled throttled;
    if (!read_throttled_counter(&control->handle->segment, index, &throttled)) {
        return;
    }

    const bool raises_share = (uint32_t)share > cap_share(throttled.cap);
    if (raises_share && share <= throttled.throttle.limit) {
        control_ceiling_lift(control, index);
    }
}

uint64_t control_ceiling_window_ms(const struct control *control, uint32_t index) {
    const struct segment *segment = &control->handle->segment;
    const uint32_t seconds = (uint32_t)rate_packed_window_length(segment, index);
    if (seconds == 0 || throttle_get_ceiling(segment, index) == NO_CEILING) {
        return 0;
    }
    return conf_padded_window_ms(seconds);
}

void control_ceiling_raise(struct control *control, uint32_t index, int64_t of_others) {
    const struct segment *segment = &control->handle->segment;
    struct throttled throttled;
    if (!read_throttled_counter(segment, index, &throttled)) {
        return;
    }

    const int64_t unused = throttled.throttle.limit - of_others;
    if (unused >= cap_share(throttled.cap)) {
        control_ceiling_lift(control, index);
    } else if (unused > throttle_get_ceiling(segment, index)) {
        set_local_throttle_ceiling(segment, index, (uint32_t)unused);
    }
}

bool control_throttled_counter_is_idle(const struct control *control, uint32_t index) {
    const struct segment *segment = &control->handle->segment;
    const struct counter *counter = &segment->counters[index];
    struct throttled throttled;
    if (!read_throttled_counter(segment, index, &throttled)) {
        return false;
    }

    return cap_share(throttled.cap) <= (uint32_t)throttled.throttle.limit &&
           readonly_cluster_in_use(counter, counter_in_use(segment, counter)) == 0;
}

bool control_commit_would_reset_share(const struct control *control, uint32_t index) {
    const struct segment *segment = &control->handle->segment;
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct counter_setup setup;

    return counter_name(segment, index, name) > 0 &&
           caps_get_counter_setup(segment, name, &setup) && setup.shares_change;
}
