/* SPDX-License-Identifier: MIT */
/*
 * The bridge's access to single counters: find and pin them, read their usage, and write the
 * shares that the coordinator has granted.
 *
 * The bridge refers to a counter by its index in the table. Workers evict idle counters and
 * reuse their entries, so the bridge pins each counter whose index it keeps. The bitmap
 * segment->known has the counters that are pinned or have a grant, so that the bridge, or its
 * successor after a crash, finds them without reading the whole table.
 */
#include "shm/control/private.h"

#include <string.h>

#include "shm/control/assumed_usage.h"
#include "shm/control/demand.h"
#include "shm/limits/caps.h"
#include "shm/limits/excess.h"
#include "shm/limits/written_names.h"
#include "shm/table/capacity.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/table/slot.h"
#include "shm/table/throttle.h"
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

    /* Insert the counter, and let the table grow for as long as it is full. */
    uint32_t generation;
    uint32_t table_size;
    do {
        table_size = counter_count(segment);
        result = counter_insert(segment, control->me, match.counter, match.length,
                                /* is_rate = */ match.seconds != 0, index, &generation);
    } while (result == SLOTSHARE_ECOUNTERS && capacity_grow_counter_table(segment, table_size));

    if (result == SLOTSHARE_OK) {
        caps_revalidate(segment, *index);
    }
    return result;
}

int control_counter_find_or_create(struct control *control, const char *name, uint32_t *index) {
    return control_find_or_create_any_counter(control, name, /* local = */ false, index);
}

int control_counter_lookup(struct control *control, const char *name, uint32_t *index) {
    uint32_t generation;
    const int result =
        counter_find(&control->handle->segment, name, strlen(name), index, &generation);
    /* SLOTSHARE_FULL means here that the table does not have the name. */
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

uint64_t control_rate_expiry_ms(const struct control *control, uint32_t index, uint32_t count) {
    const struct segment *segment = &control->handle->segment;
    const struct counter *counter = counter_at(segment, index);
    if (counter == NULL || !counter_is_rate(segment, counter)) {
        return UINT64_MAX;
    }
    return rate_peek_expiry_ms(segment, index, count, clock_boot());
}

void control_untrack_idle_counter(const struct segment *segment, uint32_t index) {
    const struct counter *counter = &segment->counters[index];
    if (!counter_has_grant(counter) &&
        atomic_load_explicit(&counter->pinned, memory_order_relaxed) == 0) {
        atomic_fetch_and_explicit(&segment->known[index / COUNTER_BITMAP_BITS],
                                  ~(UINT64_C(1) << (index % COUNTER_BITMAP_BITS)),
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

/* Return what a throttle has left of the limit; -1: there is no throttle. */
static int32_t throttled_limit_of(const struct counter_setup *setup) {
    return (int32_t)setup->throttled_limit - 1;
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
    assumed_usage_apply(control, index, &setup);

    /* Read from the cap whether the limit is of this node alone. The setup cannot say, because the
     * configuration may no longer have that limit. */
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
        .lowered = throttled_limit_of(&setup),
        .base_share = setup.now.base_share,
        .reserve = cap_decode_limit(cap_reserve(cap)),
        .share = cap_decode_limit(cap_share(cap)),
        .record = has_grant,
        .grant = has_grant ? atomic_load_explicit(&counter->grant, memory_order_relaxed) : 0,
        .quota = setup.now.seconds > CONF_SECONDS_STORED,
        .in_use = in_use,
        .oldest_ms = control->sample[index].oldest_ms,
        .first = control_priority_demand(control, index, in_use),
        .wants = control_estimate_demand(control, index, in_use),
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
    return throttled_limit_of(&setup);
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

/* A new member answers operators before it has a segment. */
static const struct segment *segment_if_open(const struct control *control) {
    return control->handle != NULL ? &control->handle->segment : NULL;
}

struct counter_text control_as_written(const struct control *control, const char *stored) {
    return counter_as_written(segment_if_open(control), stored);
}

struct counter_text control_as_stored(const struct control *control, const char *written) {
    return counter_as_stored(segment_if_open(control), written);
}

void control_throttle_as_written(const struct control *control, struct conf_override *throttle) {
    throttle_as_written(segment_if_open(control), throttle);
}
