/* SPDX-License-Identifier: MIT */
/*
 * The bridge's access to quotas, the rate limits whose windows are so long that their usage must
 * survive a reboot (shm/table/rate_window.h).
 *
 * The bridge stores that usage in a file, the checkpoint, always somewhat ahead of the real
 * usage. The difference is the allowance: the events that workers may count before the bridge
 * must write again. This file visits the quotas for the checkpoint, grants and revokes
 * allowances, and adds usage from elsewhere: from before this segment existed, from a member
 * that has left, or from an operator's correction.
 */
#include "shm/control/private.h"

#include "base/macros.h"
#include "shm/control/assumed_usage.h"
#include "shm/limits/caps.h"
#include "shm/table/counter.h"
#include "shm/wait/wait.h"

/* ---- visiting ---- */

/* Return a number that changes when a quota counts an event, or its entry gets another counter. */
static uint64_t progress_of_quota(const struct rate_stored *rate) {
    return (uint64_t)rate->generation << 32 | rate->next;
}

int control_visit_rate(struct control *control, uint32_t index, control_rate_visitor visit,
                       void *arg) {
    const struct segment *segment = &control->handle->segment;
    struct control_rate rate = {.index = index, .name = control->name};
    struct counter_setup setup;
    if (counter_name(segment, index, control->name) < 0) {
        return 0;
    }

    (void)caps_get_counter_setup(segment, control->name, &setup);

    /* Only an acquire gives a counter its new window. An idle one would expire by the old one. */
    if (conf_padded_window_ms(setup.now.seconds) > rate_window_ms(segment, index)) {
        caps_revalidate(segment, index);
    }
    assumed_usage_apply(control, index, &setup);

    /* Read the name again, because the entry may have got another counter before its usage was
     * read. */
    if (!rate_read_quota_usage(segment, index, &rate.stored) ||
        counter_name(segment, index, control->name) < 0) {
        return 0;
    }

    rate.limit = setup.now.limit;
    rate.base_share = setup.now.base_share;
    rate.unraised = setup.unraised;
    rate.local = setup.is_per_node;
    rate.observed = setup.now.observed;

    control->sample[index].visited = progress_of_quota(&rate.stored);
    return visit(&rate, arg);
}

/* Return whether workers have used a rate limit since its last visit, or cannot use it. */
static bool rate_changed_since_last_visit(const struct control *control, uint32_t index) {
    struct rate_stored rate;
    if (!rate_read_quota_usage(&control->handle->segment, index, &rate)) {
        return false;
    }

    if (control->sample[index].visited != progress_of_quota(&rate)) {
        return true;
    }
    return rate.allowed == 0 || rate.allowed < rate.demand;
}

uint32_t control_visit_quota_batch(struct control *control, uint32_t from, uint32_t max_count,
                                   bool only_changed, control_rate_visitor visit, void *arg) {
    const struct segment *segment = &control->handle->segment;
    uint32_t visits_left = max_count;

    for (uint32_t i = from;; i++) {
        i = counter_bitmap_next(segment, segment->rated, i);
        if (i == COUNTER_BITMAP_END || visits_left == 0) {
            return i;
        }
        visits_left--;

        if (only_changed && !rate_changed_since_last_visit(control, i)) {
            continue;
        }
        if (control_visit_rate(control, i, visit, arg) != 0) {
            return i + 1;
        }
    }
}

void control_each_quota(struct control *control, control_rate_visitor visit, void *arg) {
    (void)control_visit_quota_batch(control, /* from = */ 0, /* max_count = */ UINT32_MAX,
                                    /* only_changed = */ false, visit, arg);
}

void control_each_refused_quota(struct control *control, control_rate_visitor visit, void *arg) {
    const struct segment *segment = &control->handle->segment;
    for (uint32_t i = 0;
         (i = counter_bitmap_next(segment, segment->wanted, i)) != COUNTER_BITMAP_END; i++) {
        /* In a cluster, control_each_refused_counter() clears the bit. relaxed: it is only a hint,
         * which a caller sets again with each try */
        if (!segment_is_clustered(segment)) {
            atomic_fetch_and_explicit(&segment->wanted[i / COUNTER_BITMAP_BITS],
                                      ~(UINT64_C(1) << i % COUNTER_BITMAP_BITS),
                                      memory_order_relaxed);
        }

        if (counter_is_rate(segment, &segment->counters[i]) &&
            control_visit_rate(control, i, visit, arg) != 0) {
            return;
        }
    }
}

void control_rate_usage(struct control *control, const struct control_rate *rate,
                        struct control_usage *out) {
    out->name = rate->name;
    out->count = rate->stored.in_use;
    out->ages =
        rate_read_event_ages(&control->handle->segment, rate->index, &rate->stored, out->age);
    out->assumptions = assumed_usage_read(control, rate->index, out->count, out->assumed);
}

/* ---- what workers may send ---- */

void control_rate_grant_allowance(struct control *control, const struct control_rate *rate,
                                  uint32_t count) {
    const struct segment *segment = &control->handle->segment;
    rate_set_allowance(segment, rate->index, &rate->stored, count);
    wait_wake_all_of_counter(segment, &segment->counters[rate->index]);
}

void control_rate_revoke_allowance(struct control *control, struct control_rate *rate,
                                   uint32_t keep) {
    const struct rate_stored before = rate->stored;
    rate_revoke_allowance(&control->handle->segment, control->me, rate->index, &rate->stored);

    /* Give back what is left of the former allowance, up to `keep`. */
    const uint32_t used = rate->stored.next - before.next;
    const bool is_same_counter = rate->stored.generation == before.generation;
    if (keep > 0 && used < before.allowed && is_same_counter) {
        control_rate_grant_allowance(control, rate, cap_min(before.allowed - used, keep));
    }
}

void control_allow_unstored_quotas(struct control *control, struct rate_unlisted terms) {
    /* seq_cst: a worker that has seen the old value has created its counter before, so the next
     * visit finds that counter. */
    atomic_store_explicit(&control->handle->segment.header->unlisted,
                          rate_pack_unlisted_terms(terms), memory_order_seq_cst);
    atomic_thread_fence(memory_order_seq_cst);
}

/* header.starts_known says that the usage from before this segment is known for all windows above
 * so many seconds. Two values are special. */
enum { KNOWN_FOR_NO_WINDOW = 0, KNOWN_FOR_ALL_WINDOWS = 1 };

/* Set header.starts_known, unless it has been set before. */
static void note_first_known_windows(struct header *header, uint64_t known_above_s) {
    uint64_t expected = KNOWN_FOR_NO_WINDOW;

    /* release: after rate_add_events() */
    if (known_above_s != KNOWN_FOR_NO_WINDOW) {
        (void)atomic_compare_exchange_strong_explicit(&header->starts_known, &expected,
                                                      known_above_s, memory_order_release,
                                                      memory_order_relaxed);
    }
}

void control_note_checkpoint_written(struct control *control, uint64_t time_ms,
                                     uint64_t known_above_s) {
    struct header *header = control->handle->segment.header;

    note_first_known_windows(header, known_above_s);
    atomic_store_explicit(&header->usage_known_since, time_ms, memory_order_relaxed);
}

uint32_t control_unknown_usage_window_s(const struct control *control) {
    const struct segment *segment = &control->handle->segment;
    /* relaxed: only the bridge changes it */
    const uint64_t known_above_s =
        atomic_load_explicit(&segment->header->starts_known, memory_order_relaxed);
    if (segment_is_clustered(segment)) {
        return 0;
    }
    if (known_above_s == KNOWN_FOR_NO_WINDOW) {
        return CONF_SECONDS_MAX;
    }
    if (known_above_s <= CONF_SECONDS_STORED) {
        return 0; /* no quota has so short a window */
    }

    return known_above_s < CONF_SECONDS_MAX ? (uint32_t)known_above_s : CONF_SECONDS_MAX;
}

void control_end_wait_for_unknown_usage(struct control *control) {
    /* release: after the assumed usage was added */
    atomic_store_explicit(&control->handle->segment.header->starts_known, KNOWN_FOR_ALL_WINDOWS,
                          memory_order_release);
}

/* ---- usage from elsewhere ---- */

/* Return how many events have no age, because they were stored in advance. */
static uint32_t count_written_ahead_events(const struct control_usage *usage) {
    uint32_t with_age = 0;
    for (uint32_t i = 0; i < usage->ages; i++) {
        with_age = MAX(usage->age[i].count, with_age);
    }
    return usage->count - cap_min(with_age, usage->count);
}

bool control_rate_restore_usage(struct control *control, const struct control_usage *usage,
                                uint64_t age_s) {
    const struct segment *segment = &control->handle->segment;
    struct rate_stored rate;
    uint32_t index;
    const int result =
        control_find_or_create_any_counter(control, usage->name, /* local = */ true, &index);
    if (result != SLOTSHARE_OK) {
        return result != SLOTSHARE_ECOUNTERS;
    }

    /* Only the first call for a counter has an effect. The sample remembers that, because the
     * counter does not show an earlier call whose events have all expired. */
    if (!rate_read_quota_usage(segment, index, &rate) || rate.seconds <= age_s ||
        control->sample[index].restored == rate.generation) {
        return true;
    }
    control->sample[index].restored = rate.generation;

    for (uint32_t i = 0; i < usage->assumptions; i++) {
        assumed_usage_note(control, index, &usage->assumed[i]);
    }

    if (rate.in_use != 0 || rate.allowed != 0) {
        return true; /* this segment has counted the events already */
    }

    (void)rate_add_events(segment, control->me, index, usage->count, usage->age, usage->ages);
    assumed_usage_note(control, index,
                       &(struct control_assumption){.count = count_written_ahead_events(usage),
                                                    .cause = CONTROL_CAUSE_BOOT,
                                                    .ms = 0});
    return true;
}

int control_rate_add_inherited_usage(struct control *control, const struct control_usage *usage,
                                     uint64_t hand_over, uint32_t *index) {
    const struct segment *segment = &control->handle->segment;
    const char *name = usage->name;
    struct counter_setup setup;

    const int result =
        control_find_or_create_any_counter(control, name, /* local = */ false, index);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    if (rate_packed_window_length(segment, *index) == 0) {
        return SLOTSHARE_ENAME; /* it is not a rate limit */
    }

    const bool was_pinned = control_counter_is_pinned(segment, *index);
    if (!control_pin_counter(control, *index, name)) {
        return SLOTSHARE_ESTALE;
    }

    /* Count this host's own assumed usage first, and then add the other member's events to
     * it. */
    (void)caps_get_counter_setup(segment, name, &setup);
    assumed_usage_apply(control, *index, &setup);
    const bool is_added =
        rate_add_events(segment, control->me, *index, usage->count, usage->age, usage->ages);

    /* What that member had only assumed is noted as inherited here. */
    for (uint32_t i = 0; i < usage->assumptions; i++) {
        struct control_assumption part = usage->assumed[i];
        part.cause = CONTROL_CAUSE_INHERITED;
        assumed_usage_note(control, *index, &part);
    }
    control->sample[*index].inherited = (uint32_t)hand_over;

    if (!was_pinned) {
        control_unpin_counter(control, *index);
    }
    return is_added ? SLOTSHARE_OK : SLOTSHARE_ESTALE;
}

void control_rate_clear_usage(struct control *control, const struct control_rate *rate) {
    rate_clear_usage(&control->handle->segment, rate->index, &rate->stored);
    control->sample[rate->index].assumed_in = 0; /* drop its notes of assumed usage */
}

/* Stop the workers, so that the usage of a pinned quota is final. Then replace it by the corrected
 * number of events.
 * @return the usage before */
static int32_t replace_usage(struct control *control, const struct segment *segment,
                             struct control_rate *rate, const uint32_t *index, int32_t decrease,
                             int32_t minimum) {
    control_rate_revoke_allowance(control, rate, /* keep = */ 0);
    control_rate_clear_usage(control, rate);

    const int32_t old_usage = (int32_t)rate->stored.in_use;
    const int32_t new_usage = MAX(old_usage - decrease, minimum);
    (void)rate_add_events(segment, control->me, *index, (uint32_t)new_usage, /* ages = */ NULL,
                          /* age_count = */ 0);
    return old_usage;
}

int32_t control_rate_correct_usage(struct control *control, const char *name, int32_t decrease,
                                   int32_t minimum, uint32_t *index) {
    const struct segment *segment = &control->handle->segment;
    struct control_rate rate = {.name = name};
    struct counter_setup setup;
    const int result = control_find_or_create_any_counter(control, name, /* local = */ true, index);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    const bool was_pinned = control_counter_is_pinned(segment, *index);
    if (!control_pin_counter(control, *index, name)) {
        return SLOTSHARE_ESTALE;
    }

    rate.index = *index;
    (void)caps_get_counter_setup(segment, name, &setup);
    assumed_usage_apply(control, *index, &setup);

    int32_t old_usage_or_error = SLOTSHARE_ESTALE;
    if (rate_read_quota_usage(segment, *index, &rate.stored)) {
        old_usage_or_error = replace_usage(control, segment, &rate, index, decrease, minimum);
    }

    if (!was_pinned) {
        control_unpin_counter(control, *index);
    }
    return old_usage_or_error;
}

void control_rate_age_usage(struct control *control, const struct control_rate *rate,
                            uint64_t before, uint64_t ms) {
    struct assumed_part *part = control->sample[rate->index].assumed;

    rate_age_events(&control->handle->segment, rate->index, &rate->stored, before, ms);
    for (uint32_t i = 0; i < CONTROL_ASSUMPTIONS; i++) {
        if (part[i].since < (int64_t)before) {
            part[i].since -= (int64_t)ms;
        }
    }
}
