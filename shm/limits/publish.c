/* SPDX-License-Identifier: MIT */
/*
 * Publish, commit and withdraw a rule set while workers run. One process at a time does that,
 * and if it dies halfway, the next one finishes its work. These fields of the header take part:
 *
 *   rules             the generation of the active rule set; its lowest bit selects the buffer
 *   pending           the generation of the pending set, in the other buffer; 0: none
 *   published         the last generation that was pending, so that none is used twice
 *   ceiling_version   odd while the ceiling rule set, in a third buffer, is in force
 *   only_lowers       set after a withdrawal, until caps may rise again
 *   limits_gen        the limits generation; each change advances it, which makes all caps stale
 *                     (caps.h)
 *   needs_limits_gen  the last limits generation that has changed which counters a connection needs
 */
#include "shm/limits/caps.h"

#include <string.h>

#include "shm/limits/recount.h"
#include "shm/wait/wait.h"

/* Make all acquires follow the current rule sets: connections find their counters again, and
 * revalidate them. Call this directly after a change, before another rule set is written, so that
 * every reader notices the change.
 * @param changes_counters  connections may need other counters than before */
static void advance_limits_gen(const struct segment *segment, bool changes_counters) {
    struct header *header = segment->header;
    uint64_t limits_gen = atomic_load_explicit(&header->limits_gen, memory_order_relaxed);
    bool has_advanced = false;
    while (limits_gen != LIMITS_GEN_NONE && !has_advanced) {
        /* header.needs_limits_gen can be ahead, if a predecessor has died between the two stores
         * below. */
        const uint64_t last_needs =
            atomic_load_explicit(&header->needs_limits_gen, memory_order_relaxed);
        const uint64_t next = (last_needs > limits_gen ? last_needs : limits_gen) + 1;
        if (changes_counters) {
            /* relaxed: followed by the limits generation */
            atomic_store_explicit(&header->needs_limits_gen, next, memory_order_relaxed);
            recount_schedule(header);
        }

        /* seq_cst: an acquire that does not see the new limits generation is in the count already.
         * This fails if the segment was closed, or if caps_invalidate() has advanced the limits
         * generation just before. */
        has_advanced = atomic_compare_exchange_strong_explicit(
            &header->limits_gen, &limits_gen, next, memory_order_seq_cst, memory_order_relaxed);
    }

    /* Counts that are read from now on are not older than the limits generation, whatever their
     * order is. */
    atomic_thread_fence(memory_order_seq_cst);
}

void caps_invalidate(const struct segment *segment) {
    advance_limits_gen(segment, /* changes_counters = */ false);
}

void caps_apply_throttle(const struct segment *segment, uint32_t index) {
    struct counter *counter = &segment->counters[index];
    struct counter_setup setup;
    char name[SLOTSHARE_COUNTER_MAX + 1];
    /* relaxed: the process that has stored a throttle calls this, too */
    if (atomic_load_explicit(&counter->throttle, memory_order_relaxed) == 0 ||
        counter_name(segment, index, name) < 0) {
        return;
    }

    caps_revalidate(segment, index);

    /* acquire: as in caps_revalidate() */
    const uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_acquire);

    /* Invalidate the caps if this one is current, but has another ceiling than it should now. On
     * both sides of that comparison, UINT32_MAX means no ceiling. */
    if (caps_get_counter_setup(segment, name, &setup) &&
        counter_apply_ceiling(counter, cap, UINT32_MAX) != caps_decode_optional(setup.ceiling) &&
        cap_is_current(cap,
                       atomic_load_explicit(&segment->header->limits_gen, memory_order_acquire))) {
        advance_limits_gen(segment, /* changes_counters = */ false);
        caps_revalidate(segment, index);
        wait_wake_all_of_counter(segment, counter);
    }
}

/* Return true if connections may need other counters under this set than under the one in force. */
static bool rule_set_needs_other_counters(const struct segment *segment, struct ruleset set) {
    struct ruleset active = segment_rules(segment, NULL);
    return set.size > 0 && !rulesets_have_same_counters(&active, &set);
}

void caps_publish_pending(const struct segment *segment, uint32_t me, const void *rules,
                          size_t size) {
    struct header *header = segment->header;
    /* Skip the generations of withdrawn sets, so that no reader mistakes the new set for one of
     * them. The step is 2 because the lowest bit selects the buffer that is not in force. */
    uint64_t generation = atomic_load_explicit(&header->rules, memory_order_relaxed) + 1;
    uint64_t published = atomic_load_explicit(&header->published, memory_order_relaxed);
    while (generation <= published) {
        generation += 2;
    }
    atomic_store_explicit(&header->published, generation, memory_order_relaxed);

    /* A reader of the set before the last may still be reading this buffer. release: if it sees the
     * new bytes, it also sees that the limits generation has advanced since the old ones were in
     * use (limits_gen_is_unchanged()). */
    atomic_thread_fence(memory_order_release);
    memcpy(segment->rules[generation & 1], rules, size);
    atomic_store_explicit(&header->rules_used[generation & 1], (uint32_t)size,
                          memory_order_relaxed);
    atomic_store_explicit(&header->pending, generation, memory_order_release);

    advance_limits_gen(segment, rule_set_needs_other_counters(
                                    segment, segment_rules_of_generation(segment, generation)));
    (void)recount_run_if_due(segment, me);
}

void caps_restore_to_active_rules(const struct segment *segment, bool died) {
    atomic_store_explicit(&segment->header->only_lowers, 0, memory_order_relaxed);
    /* A process that has died may not have noted that connections need other counters. */
    advance_limits_gen(segment, /* changes_counters = */ died);
}

void caps_set_ceiling_rules(const struct segment *segment, uint32_t me, const void *rules,
                            size_t size) {
    struct header *header = segment->header;
    uint32_t version = atomic_load_explicit(&header->ceiling_version, memory_order_relaxed);

    /* First switch the old set off, by an even number. A reader may still use it while its bytes
     * change below, but then notices the new limits generation at its end. */
    const bool changes_counters =
        rule_set_needs_other_counters(segment, caps_ceiling_rules(segment));
    version += version % 2;
    atomic_store_explicit(&header->ceiling_version, version, memory_order_release);
    advance_limits_gen(segment, changes_counters);

    /* Then write the new set, and switch it on. The fence is as in caps_publish_pending(). */
    atomic_thread_fence(memory_order_release);
    if (size > 0) {
        memcpy(segment->rules[CEILING_BUFFER], rules, size);
        atomic_store_explicit(&header->rules_used[CEILING_BUFFER], (uint32_t)size,
                              memory_order_relaxed);
        atomic_store_explicit(&header->ceiling_version, version + 1, memory_order_release);
        advance_limits_gen(segment,
                           rule_set_needs_other_counters(segment, caps_ceiling_rules(segment)));
    }

    (void)recount_run_if_due(segment, me);
}

void caps_withdraw_pending(const struct segment *segment) {
    struct header *header = segment->header;
    uint64_t pending = atomic_load_explicit(&header->pending, memory_order_relaxed);
    if (pending == 0) {
        return;
    }

    /* relaxed and release are enough, because the limits generation advances afterwards. */
    atomic_store_explicit(&header->only_lowers, 1, memory_order_relaxed);
    atomic_store_explicit(&header->pending, 0, memory_order_release);
    advance_limits_gen(segment, rule_set_needs_other_counters(
                                    segment, segment_rules_of_generation(segment, pending)));
}

int32_t caps_pending_base_share(const struct segment *segment, uint32_t index) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct counter_setup setup;
    if (counter_name(segment, index, name) < 0 || !caps_get_counter_setup(segment, name, &setup)) {
        return -1;
    }
    if (setup.is_per_node || !setup.shares_change || setup.keeps_rate_shares ||
        setup.next.observed) {
        return -1;
    }
    return setup.next.base_share;
}

void caps_revalidate_bridge_counters(const struct segment *segment) {
    for (uint32_t i = 0;; i++) {
        i = counter_bitmap_next(segment, segment->known, i);
        if (i == COUNTER_BITMAP_END) {
            return;
        }
        caps_revalidate(segment, i);
    }
}

void caps_activate_pending_rules(const struct segment *segment) {
    struct header *header = segment->header;
    uint64_t pending = atomic_load_explicit(&header->pending, memory_order_acquire);
    if (pending == 0) {
        return;
    }

    /* relaxed: followed by the limits generation */
    atomic_store_explicit(&header->only_lowers, 0, memory_order_relaxed);

    /* If the set is active already, a predecessor has died after the commit below, perhaps before
     * it advanced the limits generation. */
    bool changes_counters =
        pending == atomic_load_explicit(&header->rules, memory_order_relaxed) ||
        rule_set_needs_other_counters(segment, segment_rules_of_generation(segment, pending));

    /* This store is the commit. If a successor finds both numbers equal, it continues from here. */
    atomic_store_explicit(&header->rules, pending, memory_order_seq_cst);
    advance_limits_gen(segment, changes_counters);

    caps_revalidate_bridge_counters(segment);
    atomic_store_explicit(&header->pending, 0, memory_order_release);
}

struct ruleset caps_pending_rules(const struct segment *segment) {
    uint64_t pending = atomic_load_explicit(&segment->header->pending, memory_order_acquire);
    return pending != 0 ? segment_rules_of_generation(segment, pending)
                        : (struct ruleset){.size = 0};
}

bool caps_node_is_drained(const struct segment *segment) {
    struct ruleset active = segment_rules(segment, NULL);
    struct ruleset pending = caps_pending_rules(segment);
    struct ruleset ceiling = caps_ceiling_rules(segment);
    return ruleset_summary(&active).drained || ruleset_summary(&pending).drained ||
           ruleset_summary(&ceiling).drained;
}
