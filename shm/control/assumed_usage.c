/* SPDX-License-Identifier: MIT */
/*
 * Usage that a host may have had, but has no record of: after a crash, or after it has lost its
 * state. The names of the affected counters are unknown, so each quota is raised to the assumed
 * amount whenever the bridge reads it. That is before other nodes can use the quota. Workers
 * wait for the bridge to do so, except after a crash, whose usage they count themselves
 * (rate_allowance_of_new_counter()). Nothing is assumed for a fault if an operator has stated
 * the quota's usage since.
 *
 * In the segment, assumed usage is like any other. For monitoring, each part of it also gets a
 * *note* (assumed_notes.c).
 *
 * A lost state and the crashes each give a minimum, so the larger one counts, and applying them
 * again adds nothing. Only control_rate_inherit_crash_usage() adds regardless of the usage.
 *
 * These marks show what the bridge has done with a quota already:
 *
 *   mark                set by                              void when
 *   rate_stored.listed  rate_set_allowance()                the entry has another generation
 *   sample.restored     the restoring of a checkpoint       the same
 *   sample.assumed_in   assumed_usage_note()                the same, or control_rate_clear_usage()
 *   sample.inherited    control_rate_add_inherited_usage()  the hand-over has another id
 */
#include "shm/control/assumed_usage.h"

#include <string.h>

#include "conf/cluster/base_share.h"
#include "shm/limits/written_names.h"
#include "shm/table/counter.h"

/* Raise the usage of a quota to at least `minimum`. The added events date from `since`. */
static void raise_usage_to_at_least(struct control *control, uint32_t index, uint32_t minimum,
                                    int64_t since, enum control_cause cause) {
    const struct segment *segment = &control->handle->segment;
    const uint64_t age_ms = (uint64_t)((int64_t)clock_boot() - since);
    struct rate_stored rate;
    if (!rate_read_quota_usage(segment, index, &rate) || rate.in_use >= minimum) {
        return;
    }
    if (age_ms >= conf_padded_window_ms(rate.seconds)) {
        return;
    }

    const uint32_t added = rate_raise_usage_to(segment, control->me, index,
                                               (struct rate_age){.count = minimum, .ms = age_ms});
    assumed_usage_note(control, index,
                       &(struct control_assumption){.count = added, .cause = cause, .ms = age_ms});
}

void control_record_crash(struct control_assumed *assumed, struct control_crash crash) {
    uint32_t position = assumed->crashes;
    if (assumed->crashes < CONTROL_CRASHES) {
        assumed->crashes++;
    }

    /* The latest crash is first, so move the earlier ones back. In a full list, the last one is
     * dropped. */
    while (position > 0 && assumed->crash[position - 1].since < crash.since) {
        if (position < CONTROL_CRASHES) {
            assumed->crash[position] = assumed->crash[position - 1];
        }
        position--;
    }
    if (position < CONTROL_CRASHES) {
        assumed->crash[position] = crash;
    }
}

void control_record_stated_usage(struct control_assumed *assumed, uint64_t hash, int64_t since) {
    /* Find the entry to give up: an earlier statement about this quota, a free one, or the last. */
    uint32_t position = 0;
    while (position < assumed->statements && assumed->statement[position].hash != hash) {
        position++;
    }
    position = cap_min(position, CONTROL_STATEMENTS - 1);
    if (position == assumed->statements) {
        assumed->statements++;
    }

    memmove(&assumed->statement[1], &assumed->statement[0], position * sizeof *assumed->statement);
    assumed->statement[0] = (struct control_statement){hash, since};
}

bool control_usage_was_stated_since(const struct control_assumed *assumed, const char *name,
                                    int64_t time) {
    const uint64_t counter_hash = name_hash_text(name);
    /* A statement can be about a whole [limit], whose name is the part before the first comma. */
    const uint64_t limit_hash = name_hash(name, strcspn(name, ","));

    for (uint32_t i = 0; i < assumed->statements; i++) {
        const struct control_statement *statement = &assumed->statement[i];
        if ((statement->hash == counter_hash || statement->hash == limit_hash) &&
            statement->since >= time) {
            return true;
        }
    }
    return false;
}

static bool counter_usage_was_stated_since(const struct control *control, uint32_t index,
                                           int64_t time) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    if (control->assumed.statements == 0) {
        return false;
    }
    if (counter_name(&control->handle->segment, index, name) < 0) {
        return false;
    }

    /* A whole [limit] is stated by its written name. */
    const struct counter_text written = counter_as_written(&control->handle->segment, name);
    return control_usage_was_stated_since(&control->assumed, name, time) ||
           control_usage_was_stated_since(&control->assumed, written.text, time);
}

static bool was_restored_from_checkpoint(const struct sample *sample, uint32_t generation) {
    return sample->restored == generation;
}

/* Return whether the bridge meets this generation of a counter for the first time. */
static bool is_first_visit(const struct sample *sample, const struct rate_stored *rate) {
    return !rate->listed && !was_restored_from_checkpoint(sample, rate->generation) &&
           !assumed_usage_has_notes(sample, rate->generation);
}

static enum control_cause cause_of_crash(const struct control_crash *crash) {
    return crash->kind == CONTROL_CRASH_INHERITED ? CONTROL_CAUSE_INHERITED : CONTROL_CAUSE_BOOT;
}

/* Return whether usage of this quota must be assumed for a crash. An inherited crash is only for
 * shared quotas, and one that was handed over is only for the limits of this node. */
static bool crash_affects_quota(const struct control *control, uint32_t index,
                                const struct counter_setup *setup,
                                const struct control_crash *crash) {
    const enum control_crash_kind ignored_kind =
        setup->is_per_node ? CONTROL_CRASH_INHERITED : CONTROL_CRASH_HANDED_OVER;

    return crash->kind != ignored_kind &&
           !counter_usage_was_stated_since(control, index, crash->since);
}

/* Raise a quota to rate_allowance_of_new_counter() for each crash that affects it.
 *
 * This relies on the order of control_record_crash(), the latest first. For the Nth crash, the
 * usage is raised to N allowances, and what is added dates from that crash. So the allowances of
 * old crashes, which may have expired, never stand in for those of later ones. */
static void apply_usage_assumed_for_crashes(struct control *control, uint32_t index,
                                            const struct counter_setup *setup) {
    const struct control_assumed *assumed = &control->assumed;
    const struct sample *sample = &control->sample[index];
    const uint32_t per_crash =
        rate_allowance_of_new_counter((uint32_t)setup->unraised, setup->now.seconds);
    struct rate_stored rate;
    if (assumed->crashes == 0 || setup->unraised < 0 ||
        !rate_read_quota_usage(&control->handle->segment, index, &rate)) {
        return;
    }

    /* If a worker was the first to use the counter, it has counted this usage already. Then the
     * usage only needs its note, and only once. Decide that before the loop adds any note. */
    const bool lacks_notes = is_first_visit(sample, &rate);
    uint32_t minimum = 0;

    for (uint32_t i = 0; i < assumed->crashes; i++) {
        const struct control_crash *crash = &assumed->crash[i];
        const enum control_cause cause = cause_of_crash(crash);
        const uint64_t age_ms = (uint64_t)((int64_t)clock_boot() - crash->since);
        if (!crash_affects_quota(control, index, setup, crash)) {
            continue;
        }

        minimum += per_crash;

        /* At most one of these two has an effect. `rate` is from before the loop, so it does not
         * include what was added, and noted, for a later crash. */
        if (lacks_notes && rate.in_use >= minimum) {
            assumed_usage_note(
                control, index,
                &(struct control_assumption){.count = per_crash, .cause = cause, .ms = age_ms});
        }
        raise_usage_to_at_least(control, index, minimum, crash->since, cause);
    }
}

/* Return whether the hand-over has brought the usage of this quota, which includes the member's
 * crashes. control_rate_add_inherited_usage() marks such a quota with the lower half of the id. */
static bool came_with_hand_over(const struct sample *sample, uint64_t hand_over) {
    return sample->inherited == (uint32_t)hand_over;
}

/* Call this once for each quota and hand-over: it leaves no mark, so another call would add the
 * usage again. With several crashes, the result is that of the last one in the window. Adding
 * fails only for a counter that is evicted. */
bool control_rate_inherit_crash_usage(struct control *control, const struct control_rate *rate,
                                      const struct control_assumed *theirs, uint64_t hand_over) {
    if (rate->local || rate->unraised < 0 ||
        came_with_hand_over(&control->sample[rate->index], hand_over)) {
        return false;
    }

    const bool was_pinned = control_counter_is_pinned(&control->handle->segment, rate->index);
    if (!control_pin_counter(control, rate->index, rate->name)) {
        return false;
    }

    /* Add an allowance for each crash that is still in the window. Each is noted for monitoring,
     * even if its events could not be added. */
    bool last_was_added = false;
    for (uint32_t i = 0; i < theirs->crashes; i++) {
        const struct rate_age part = {
            .count = rate_allowance_of_new_counter((uint32_t)rate->unraised, rate->stored.seconds),
            .ms = (uint64_t)((int64_t)clock_boot() - theirs->crash[i].since)};
        if (part.count > 0 && part.ms < conf_padded_window_ms(rate->stored.seconds)) {
            last_was_added = rate_add_events(&control->handle->segment, control->me, rate->index,
                                             part.count, &part, /* age_count = */ 1);
            assumed_usage_note(control, rate->index,
                               &(struct control_assumption){.count = part.count,
                                                            .cause = CONTROL_CAUSE_INHERITED,
                                                            .ms = part.ms});
        }
    }

    if (!was_pinned) {
        control_unpin_counter(control, rate->index);
    }
    return last_was_added;
}

void control_set_assumed_usage(struct control *control, const struct control_assumed *assumed) {
    control->assumed = *assumed;
}

/* Return whether it is known among how many holders the limits were divided when this host returned
 * after the loss of its state. */
static bool knows_holders_at_loss(const struct control_assumed *assumed) {
    return assumed->holders.count != 0;
}

/* Return the largest base share that this host can have had when it lost its state. That share
 * grows with the limit of the file, which may have been so high before. But it does not change with
 * the members, or because an operator raises the limit to make up for the loss. */
static uint32_t base_share_when_state_was_lost(const struct control_assumed *assumed,
                                               const struct counter_setup *setup) {
    if (!knows_holders_at_loss(assumed)) {
        return (uint32_t)setup->now.base_share;
    }

    const uint32_t holders = share_holders_min_recent_count(&assumed->holders);
    const uint32_t limit = (uint32_t)(assumed->no_overrides ? setup->unraised : setup->now.limit);
    uint32_t share = cap_min(limit, CONF_LIMIT_MAX) / holders;
    if (limit % holders != 0) {
        share++;
    }
    return share;
}

/* Return whether a loss of this host's state means that usage must be assumed of this quota.
 * @param is_alone  the host has no cluster, and had none when it returned after the loss */
static bool lost_state_affects_quota(const struct control *control, uint32_t index,
                                     const struct counter_setup *setup, bool is_alone) {
    const struct control_assumed *assumed = &control->assumed;
    if (!assumed->base_shares || (!is_alone && setup->is_per_node)) {
        return false;
    }
    if (assumed->base_shares_up_to != 0 && setup->now.seconds > assumed->base_shares_up_to) {
        return false;
    }
    return !counter_usage_was_stated_since(control, index, assumed->base_shares_since);
}

void assumed_usage_apply(struct control *control, uint32_t index,
                         const struct counter_setup *setup) {
    const struct control_assumed *assumed = &control->assumed;
    if (setup->now.seconds == 0 || setup->now.limit <= 0) {
        return;
    }

    const bool is_alone =
        !segment_is_clustered(&control->handle->segment) && !knows_holders_at_loss(assumed);
    if (lost_state_affects_quota(control, index, setup, is_alone)) {
        /* A host that is alone can have used all of the limit. */
        const uint32_t share =
            is_alone ? (uint32_t)setup->now.limit : base_share_when_state_was_lost(assumed, setup);
        raise_usage_to_at_least(control, index, share, assumed->base_shares_since,
                                CONTROL_CAUSE_STATE);
    }

    apply_usage_assumed_for_crashes(control, index, setup);
}

void control_rate_assume_usage(struct control *control, uint32_t index, uint32_t count) {
    const struct control_assumed *assumed = &control->assumed;
    const int64_t since = assumed->base_shares ? assumed->base_shares_since : (int64_t)clock_boot();

    raise_usage_to_at_least(control, index, count, since, CONTROL_CAUSE_STATE);
}
