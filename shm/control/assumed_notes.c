/* SPDX-License-Identifier: MIT */
/*
 * Show which part of a quota's usage is only assumed (assumed_usage.c). In the segment, assumed
 * usage is like any other. So the bridge keeps up to CONTROL_ASSUMPTIONS *notes* for each counter
 * (sample.assumed), each with the size, the cause and the time of one part of it.
 *
 * The notes are about the generation sample.assumed_in of the counter's entry, and are void once
 * the entry has another counter. Times are in ms of CLOCK_BOOTTIME.
 */
#include "shm/control/assumed_usage.h"

#include <string.h>

#include "base/macros.h"
#include "shm/table/counter.h"

static uint32_t counter_generation(const struct control *control, uint32_t index) {
    /* relaxed: only displayed */
    return atomic_load_explicit(&control->handle->segment.counters[index].generation,
                                memory_order_relaxed);
}

static int64_t counter_window_ms(const struct control *control, uint32_t index) {
    return conf_padded_window_ms(
        (uint32_t)rate_packed_window_length(&control->handle->segment, index));
}

/* Remember the counter whose assumed usage counts longest. Of two that end at about the same time,
 * prefer the one with more events. */
static void track_longest_assumed_usage(struct most_assumed *longest, struct most_assumed next) {
    enum { SAME_TIME_MS = 60000 }; /* a boot gives all counters about the same time */
    const bool ends_later = next.end > longest->end + SAME_TIME_MS;
    const bool ends_no_earlier = next.end > longest->end - SAME_TIME_MS;

    if (longest->count == 0 || ends_later || (ends_no_earlier && next.count > longest->count)) {
        *longest = next;
    }
}

/* Return whether `entry` is a better place for a new part than `other`. An empty entry is best.
 * Otherwise the new part is merged into the later one. The earlier part then still ends in time,
 * so a host that boots each week does not show the sum of a year. */
static bool is_better_entry(const struct assumed_part *entry, const struct assumed_part *other) {
    return other->count > 0 && (entry->count == 0 || entry->since > other->since);
}

/* Empty the entries that have expired, and choose the one for a new part. */
static struct assumed_part *choose_entry_for_part(struct sample *sample, int64_t window_ms,
                                                  int64_t now) {
    struct assumed_part *chosen = NULL;
    for (struct assumed_part *entry = sample->assumed;
         entry < sample->assumed + CONTROL_ASSUMPTIONS; entry++) {
        if (entry->since + window_ms <= now) {
            entry->count = 0;
        }

        if (chosen == NULL || is_better_entry(entry, chosen)) {
            chosen = entry;
        }
    }
    return chosen;
}

void assumed_usage_note(struct control *control, uint32_t index,
                        const struct control_assumption *part) {
    struct sample *sample = &control->sample[index];
    const int64_t now = (int64_t)clock_boot();
    const int64_t window_ms = counter_window_ms(control, index);
    const int64_t since = now - (int64_t)part->ms;
    if (part->count == 0 || part->ms >= (uint64_t)window_ms) {
        return;
    }

    /* Drop the notes about a former counter in this entry. */
    if (sample->assumed_in != counter_generation(control, index)) {
        sample->assumed_in = counter_generation(control, index);
        memset(sample->assumed, 0, sizeof sample->assumed);
    }

    /* The merged part has the later time, and the cause of the larger of the two. */
    struct assumed_part *entry = choose_entry_for_part(sample, window_ms, now);
    if (entry->count == 0 || entry->since <= since) {
        entry->since = since;
    }
    if (part->count > entry->count) {
        entry->cause = part->cause;
    }
    entry->count = cap_min(entry->count + part->count, CONF_LIMIT_MAX);

    track_longest_assumed_usage(&control->most_assumed[entry->cause],
                                (struct most_assumed){.index = index,
                                                      .count = entry->count,
                                                      .end = entry->since + window_ms});
}

uint32_t assumed_usage_read(const struct control *control, uint32_t index, uint32_t in_use,
                            struct control_assumption out[CONTROL_ASSUMPTIONS]) {
    const struct sample *sample = &control->sample[index];
    uint32_t unexplained = in_use; /* the parts cannot add up to more than the usage */
    uint32_t part_count = 0;

    for (uint32_t i = 0; i < CONTROL_ASSUMPTIONS; i++) {
        if (sample->assumed_in != counter_generation(control, index)) {
            break; /* the notes are about a former counter in this entry */
        }

        const struct assumed_part *entry = &sample->assumed[i];
        const int64_t age_ms = (int64_t)clock_boot() - entry->since;
        const uint32_t count = cap_min(entry->count, unexplained);
        if (count > 0 && age_ms < counter_window_ms(control, index)) {
            out[part_count++] = (struct control_assumption){
                .count = count, .cause = entry->cause, .ms = (uint64_t)age_ms};
            unexplained -= count;
        }
    }
    return part_count;
}

struct control_assumed_sum assumed_usage_sum(const struct control *control, uint32_t index,
                                             uint32_t in_use, uint32_t causes) {
    struct control_assumption parts[CONTROL_ASSUMPTIONS];
    struct control_assumed_sum sum = {.count = 0};
    const uint32_t part_count = assumed_usage_read(control, index, in_use, parts);

    for (uint32_t i = 0; i < part_count; i++) {
        const uint64_t left_ms = (uint64_t)counter_window_ms(control, index) - parts[i].ms;
        const bool is_included = (causes >> parts[i].cause & 1) != 0;
        if (!is_included) {
            continue;
        }

        if ((int32_t)parts[i].count > sum.count) {
            sum.cause = parts[i].cause;
        }
        sum.count += (int32_t)parts[i].count;
        sum.left_ms = MAX(left_ms, sum.left_ms);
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

    *out = read_counter_usage(control, index, ALL_CAUSES);
    return true;
}

bool control_find_longest_assumed_usage(struct control *control, enum control_cause cause,
                                        struct control_counter *out) {
    const struct most_assumed *longest = &control->most_assumed[cause];
    if (longest->count == 0 ||
        counter_name(&control->handle->segment, longest->index, control->name) < 0) {
        return false;
    }

    *out = read_counter_usage(control, longest->index, 1U << cause);
    out->name = control->name;
    return out->assumed.count > 0;
}
