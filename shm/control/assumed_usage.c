/* SPDX-License-Identifier: MIT */
/* Usage that a host may have had, but has no record of: after a crash, or after it has lost its
 * state. The names of these counters are unknown, so each quota is raised to the assumed
 * amount whenever the bridge reads it. That is before other nodes can use it. Workers wait for
 * that, except that they count what is assumed for crashes themselves
 * (rate_allowance_of_new_counter()).
 *
 * In the segment, assumed usage is like any other. The bridge keeps a note of it for monitoring. */
#include "shm/control/sample.h"

#include <string.h>

#include "conf/cluster/base_share.h"
#include "shm/table/counter.h"

/* ---- notes for monitoring ---- */

static uint32_t counter_generation(const struct control *control, uint32_t index) {
    /* relaxed: only displayed */
    return atomic_load_explicit(&control->handle->segment.counters[index].generation,
                                memory_order_relaxed);
}

static int64_t counter_window_ms(const struct control *control, uint32_t index) {
    return conf_padded_window_ms(
        (uint32_t)rate_packed_window_length(&control->handle->segment, index));
}

static void track_longest_assumed_usage(struct most_assumed *most, struct most_assumed next) {
    enum { SAME_MS = 60000 }; /* a boot gives all counters about the same time */
    if (most->count == 0 || next.end > most->end + SAME_MS ||
        (next.end > most->end - SAME_MS && next.count > most->count)) {
        *most = next;
    }
}

/* If both entries are in use, the later part absorbs the new one. The earlier part then still ends
 * in time, so a host that boots each week does not show the sum of a year. */
void assumed_usage_note(struct control *control, uint32_t index,
                        const struct control_assumption *part) {
    struct sample *sample = &control->sample[index];
    const int64_t now = (int64_t)clock_boot(), window = counter_window_ms(control, index);
    const int64_t since = now - (int64_t)part->ms;
    struct assumed_part *place = NULL;
    if (part->count == 0 || part->ms >= (uint64_t)window) {
        return;
    }
    if (sample->assumed_in != counter_generation(control, index)) {
        sample->assumed_in = counter_generation(control, index);
        memset(sample->assumed, 0, sizeof sample->assumed);
    }
    for (struct assumed_part *one = sample->assumed; one < sample->assumed + CONTROL_ASSUMPTIONS;
         one++) {
        one->count = one->since + window > now ? one->count : 0;
        if (place == NULL || (place->count > 0 && (one->count == 0 || one->since > place->since))) {
            place = one;
        }
    }
    place->since = place->count > 0 && place->since > since ? place->since : since;
    place->cause = part->count > place->count ? part->cause : place->cause;
    place->count = cap_min(place->count + part->count, CONF_LIMIT_MAX);
    track_longest_assumed_usage(&control->most_assumed[place->cause],
                                (struct most_assumed){index, place->count, place->since + window});
}

uint32_t assumed_usage_read(const struct control *control, uint32_t index, uint32_t in_use,
                            struct control_assumption out[CONTROL_ASSUMPTIONS]) {
    const struct sample *sample = &control->sample[index];
    uint32_t parts = 0;
    for (uint32_t i = 0;
         i < CONTROL_ASSUMPTIONS && sample->assumed_in == counter_generation(control, index); i++) {
        const struct assumed_part *one = &sample->assumed[i];
        const int64_t age = (int64_t)clock_boot() - one->since;
        const uint32_t count = cap_min(one->count, in_use);
        if (count > 0 && age < counter_window_ms(control, index)) {
            out[parts++] = (struct control_assumption){count, one->cause, (uint64_t)age};
            in_use -= count;
        }
    }
    return parts;
}

struct control_assumed_sum assumed_usage_sum(const struct control *control, uint32_t index,
                                             uint32_t in_use, uint32_t causes) {
    struct control_assumption part[CONTROL_ASSUMPTIONS];
    struct control_assumed_sum sum = {.count = 0};
    const uint32_t parts = assumed_usage_read(control, index, in_use, part);
    for (uint32_t i = 0; i < parts; i++) {
        const uint64_t left = (uint64_t)counter_window_ms(control, index) - part[i].ms;
        if ((causes >> part[i].cause & 1) != 0) {
            sum.cause = (int32_t)part[i].count > sum.count ? part[i].cause : sum.cause;
            sum.count += (int32_t)part[i].count;
            sum.left_ms = left > sum.left_ms ? left : sum.left_ms;
        }
    }
    return sum;
}

static struct control_counter read_counter_usage(const struct control *control, uint32_t index,
                                                 uint32_t causes) {
    const struct segment *segment = &control->handle->segment;
    const int in_use = counter_in_use(segment, &segment->counters[index]);
    return (struct control_counter){
        .index = index,
        .in_use = in_use,
        .assumed = assumed_usage_sum(control, index, (uint32_t)in_use, causes)};
}

bool control_read_assumed_usage(struct control *control, const char *name,
                                struct control_counter *out) {
    uint32_t index;
    if (control_counter_lookup(control, name, &index) != SLOTSHARE_OK) {
        return false;
    }
    *out = read_counter_usage(control, index, UINT32_MAX);
    return true;
}

bool control_find_longest_assumed_usage(struct control *control, enum control_cause cause,
                                        struct control_counter *out) {
    const struct most_assumed *most = &control->most_assumed[cause];
    if (most->count == 0 ||
        counter_name(&control->handle->segment, most->index, control->name) < 0) {
        return false;
    }
    *out = read_counter_usage(control, most->index, 1U << cause);
    out->name = control->name;
    return out->assumed.count > 0;
}

/* ---- counting it ---- */

/* Count at least `least` events. Those that are missing get this age. */
static void raise_usage_to_at_least(struct control *control, uint32_t index, uint32_t least,
                                    int64_t since, enum control_cause cause) {
    const struct segment *segment = &control->handle->segment;
    const uint64_t age = (uint64_t)((int64_t)clock_boot() - since);
    struct rate_stored rate;
    if (rate_read_quota_usage(segment, index, &rate) && rate.in_use < least &&
        age < conf_padded_window_ms(rate.seconds)) {
        const uint32_t added =
            rate_raise_usage_to(segment, control->me, index, (struct rate_age){least, age});
        assumed_usage_note(control, index, &(struct control_assumption){added, cause, age});
    }
}

void control_record_crash(struct control_assumed *assumed, struct control_crash crash) {
    uint32_t at = assumed->crashes;
    assumed->crashes += assumed->crashes < CONTROL_CRASHES;
    for (; at > 0 && assumed->crash[at - 1].since < crash.since; at--) {
        if (at < CONTROL_CRASHES) {
            assumed->crash[at] = assumed->crash[at - 1];
        }
    }
    if (at < CONTROL_CRASHES) {
        assumed->crash[at] = crash;
    }
}

void control_record_stated_usage(struct control_assumed *assumed, uint64_t hash, int64_t since) {
    uint32_t at = 0;
    while (at < assumed->statements && assumed->statement[at].hash != hash) {
        at++;
    }
    at = cap_min(at, CONTROL_STATEMENTS - 1);
    assumed->statements += at == assumed->statements;
    memmove(&assumed->statement[1], &assumed->statement[0], at * sizeof *assumed->statement);
    assumed->statement[0] = (struct control_statement){hash, since};
}

bool control_usage_was_stated_since(const struct control_assumed *assumed, const char *name,
                                    int64_t time) {
    const uint64_t hash = name_hash_text(name);
    const uint64_t whole = name_hash(name, strcspn(name, ","));
    for (uint32_t i = 0; i < assumed->statements; i++) {
        const struct control_statement *statement = &assumed->statement[i];
        if ((statement->hash == hash || statement->hash == whole) && statement->since >= time) {
            return true;
        }
    }
    return false;
}

static bool usage_was_stated_after(const struct control *control, uint32_t index, int64_t time) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    return control->assumed.statements > 0 &&
           counter_name(&control->handle->segment, index, name) >= 0 &&
           control_usage_was_stated_since(&control->assumed, name, time);
}

static void apply_usage_assumed_for_crashes(struct control *control, uint32_t index,
                                            const struct counter_setup *setup) {
    const struct control_assumed *assumed = &control->assumed;
    const struct sample *sample = &control->sample[index];
    const uint32_t each =
        rate_allowance_of_new_counter((uint32_t)setup->unraised, setup->now.seconds);
    struct rate_stored rate;
    if (assumed->crashes == 0 || setup->unraised < 0 ||
        !rate_read_quota_usage(&control->handle->segment, index, &rate)) {
        return;
    }
    /* A worker has counted them if it was the first to use the counter. */
    const bool first_visit = !rate.listed && sample->restored != rate.generation &&
                             sample->assumed_in != rate.generation;
    uint32_t least = 0;
    for (uint32_t i = 0; i < assumed->crashes; i++) {
        const struct control_crash *crash = &assumed->crash[i];
        const enum control_cause cause =
            crash->kind == CONTROL_CRASH_INHERITED ? CONTROL_CAUSE_INHERITED : CONTROL_CAUSE_BOOT;
        const uint64_t age = (uint64_t)((int64_t)clock_boot() - crash->since);
        if (crash->kind == (setup->node ? CONTROL_CRASH_INHERITED : CONTROL_CRASH_HANDED_OVER) ||
            usage_was_stated_after(control, index, crash->since)) {
            continue;
        }
        least += each;
        if (first_visit && rate.in_use >= least) {
            assumed_usage_note(control, index, &(struct control_assumption){each, cause, age});
        }
        raise_usage_to_at_least(control, index, least, crash->since, cause);
    }
}

bool control_rate_inherit_crash_usage(struct control *control, const struct control_rate *rate,
                                      const struct control_assumed *theirs, uint64_t hand_over) {
    bool added = false;
    if (rate->local || rate->unraised < 0 ||
        control->sample[rate->index].inherited == (uint32_t)hand_over) {
        return false;
    }
    const bool pinned = atomic_load_explicit(&control->handle->segment.counters[rate->index].pinned,
                                             memory_order_relaxed) != 0; /* by this thread */
    if (!control_pin_counter(control, rate->index, rate->name)) {
        return false;
    }
    for (uint32_t i = 0; i < theirs->crashes; i++) {
        const struct rate_age part = {
            rate_allowance_of_new_counter((uint32_t)rate->unraised, rate->stored.seconds),
            (uint64_t)((int64_t)clock_boot() - theirs->crash[i].since)};
        if (part.count > 0 && part.ms < conf_padded_window_ms(rate->stored.seconds)) {
            added = rate_add_events(&control->handle->segment, control->me, rate->index, part.count,
                                    &part, 1);
            assumed_usage_note(
                control, rate->index,
                &(struct control_assumption){part.count, CONTROL_CAUSE_INHERITED, part.ms});
        }
    }
    if (!pinned) {
        control_unpin_counter(control, rate->index);
    }
    return added;
}

void control_set_assumed_usage(struct control *control, const struct control_assumed *assumed) {
    control->assumed = *assumed;
}

/* Return the base share that this host can have had when it lost its state. It grows with the
 * limit of the file, which may have been that high before. But it does not change with the members,
 * or because an operator raises the limit to make up for the loss. */
static uint32_t base_share_when_state_was_lost(const struct control_assumed *assumed,
                                               const struct counter_setup *setup) {
    if (assumed->holders.count == 0) {
        return (uint32_t)setup->now.base_share;
    }
    const uint32_t parts = share_holders_min_recent_count(&assumed->holders);
    const uint32_t limit = (uint32_t)(assumed->no_overrides ? setup->unraised : setup->now.limit);
    return cap_min(limit, CONF_LIMIT_MAX) / parts + (limit % parts != 0);
}

void control_apply_assumed_usage(struct control *control, uint32_t index,
                                 const struct counter_setup *setup) {
    const struct control_assumed *assumed = &control->assumed;
    if (setup->now.seconds == 0 || setup->now.limit <= 0) {
        return;
    }
    const bool alone =
        !segment_is_clustered(&control->handle->segment) && assumed->holders.count == 0;
    if (assumed->base_shares && (alone || !setup->node) &&
        (assumed->base_shares_up_to == 0 || setup->now.seconds <= assumed->base_shares_up_to) &&
        !usage_was_stated_after(control, index, assumed->base_shares_since)) {
        raise_usage_to_at_least(control, index,
                                alone ? (uint32_t)setup->now.limit
                                      : base_share_when_state_was_lost(assumed, setup),
                                assumed->base_shares_since, CONTROL_CAUSE_STATE);
    }
    apply_usage_assumed_for_crashes(control, index, setup);
}

void control_rate_assume_usage(struct control *control, uint32_t index, uint32_t count) {
    const struct control_assumed *assumed = &control->assumed;
    raise_usage_to_at_least(control, index, count,
                            assumed->base_shares ? assumed->base_shares_since
                                                 : (int64_t)clock_boot(),
                            CONTROL_CAUSE_STATE);
}
