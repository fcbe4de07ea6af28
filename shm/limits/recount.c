/* SPDX-License-Identifier: MIT */
/*
 * After a change of the limits, find the connections that are carried over: open connections that a
 * counter must now count, although they have no slot of it (recount.h). A pass has three steps:
 *
 * 1. For each connection from an older generation of the limits, it resolves the stored names
 *    (connection_names.h) to the counters that the connection needs now.
 * 2. It lists those of which the connection has no slot, sorted by counter and by age.
 * 3. It stores their number in counter.carried_over, and marks those that are in excess.
 *
 * Any process can run a pass, without a lock. Passes are numbered, and the later one wins.
 *
 * slot.limits_gen says where a connection stands. Its values are, in ascending order:
 *
 *   LIMITS_GEN_NONE            another slot identifies the connection
 *   LIMITS_GEN_CARRIED_OVER    it lacks a slot: add_missing_slots()
 *   LIMITS_GEN_EXCESS | index  it is also in excess of that counter: mark_oldest_as_excess()
 *   from LIMITS_GEN_OPEN on    it has all the slots that this generation of the limits requires
 */
#include "shm/limits/recount.h"

#include <stdlib.h>

#include "conf/base/array.h"
#include "shm/limits/caps.h"
#include "shm/limits/excess.h"
#include "shm/table/counter.h"
#include "shm/table/slot.h"
#include "shm/wait/wait.h"

enum {
    CACHED_NAMES = 64, /* the sets of names whose counters a pass remembers */
    PASS_SHIFT = 20,   /* of the pass's number in counter.carried_over, which keeps 12 bits of it */
    PASS_LAG_MAX = 1000, /* a pass that so many later ones have overtaken stores nothing */
};

_Static_assert(LIMITS_GEN_CARRIED_OVER < LIMITS_GEN_EXCESS &&
                   (LIMITS_GEN_EXCESS | UINT32_MAX) < LIMITS_GEN_OPEN,
               "the marks are lower than any generation");

/* ---- the counters of a connection ------------------------------------------------------------ */

/* The counters with a limit that a connection needs. */
struct required_counters {
    uint64_t key; /* the key of the connection's names */
    uint32_t count;
    uint32_t counter[SLOTSHARE_COUNTERS_MAX];
};

/* Return whether the limit of this match restricts connections that are open already. A rate
 * limit does not, because they began before it existed.
 * @param setup  scratch space */
static bool limits_open_connections(const struct segment *segment,
                                    const struct ruleset_match *match, uint64_t rules_generation,
                                    struct counter_setup *setup) {
    if (conf_is_rate_limit(match->option)) {
        return false;
    }
    if (caps_get_setup_from_match(segment, match, rules_generation, setup) != SLOTSHARE_OK) {
        return false;
    }
    return cap_reserve(caps_compute_base_cap(setup)) != CAP_UNLIMITED || setup->ceiling != 0;
}

/* Find the counters that the connection of this slot needs now. If its names do not resolve, it
 * needs none, and the caller treats that like any other result.
 * @return false: it has ended, or is damaged */
static bool find_required_counters(const struct segment *segment, uint32_t me, uint32_t slot,
                                   struct required_counters *out) {
    char text[UNPACKED_NAMES_SIZE];
    struct slotshare_connection names;
    struct ruleset_matches matches;
    uint64_t rules_generation;

    out->count = 0;
    if (!connection_names_copy(segment, slot, text, &names)) {
        return false;
    }
    if (caps_resolve_connection(segment, &names, /* is_message = */ false, &matches,
                                &rules_generation) != SLOTSHARE_OK) {
        return true;
    }

    for (uint32_t i = 0; i < matches.count; i++) {
        const struct ruleset_match *match = &matches.match[i];
        struct counter_setup setup;
        uint32_t generation;
        uint32_t *counter = &out->counter[out->count];
        if (!limits_open_connections(segment, match, rules_generation, &setup)) {
            continue;
        }

        /* If the table is too full to create the counter, that counter has no slots either. */
        if (counter_insert(segment, me, match->counter, match->length, /* is_rate = */ false,
                           counter, &generation) == SLOTSHARE_OK) {
            caps_revalidate(segment, *counter);
            out->count++;
        }
    }
    return true;
}

/* Return true if the connection of this slot has a slot of the counter, or has ended. */
static bool holds_counter_or_has_ended(const struct segment *segment, uint32_t slot,
                                       uint32_t counter) {
    const struct slot *slots = segment->slots;
    const uint64_t word = atomic_load_explicit(&slots[slot].word, memory_order_acquire);
    uint32_t record[SLOTSHARE_COUNTERS_MAX];

    bool found =
        slot_find_all_of_connection(segment, (slotshare_slot){slot, word}, record) != SLOTSHARE_OK;
    for (uint32_t i = 0; !found && i <= slot_linked_count(word); i++) {
        found = atomic_load_explicit(&slots[record[i]].counter, memory_order_relaxed) == counter;
    }
    return found;
}

/* ---- one pass -------------------------------------------------------------------------------- */

/* A connection that a counter must count, although it has no slot there. */
struct missing_slot {
    uint64_t since;   /* when the connection acquired its slot */
    uint32_t counter; /* the counter where it has none */
    uint32_t slot;    /* the record that identifies the connection */
};

/* The state of one pass. */
struct pass {
    const struct segment *segment;
    uint32_t me;         /* the caller's owner record */
    uint32_t number;     /* from header.pass; the results of a higher number win */
    uint64_t limits_gen; /* connections need the same counters since this limits generation */
    /* The counters of recent names, by their keys, because many connections have the same names. */
    struct required_counters cache[CACHED_NAMES];
    struct missing_slot *missing;
    size_t missing_count;
    size_t missing_capacity;
};

/* Sort by counter, and then as in excess.h: oldest first, with ties broken by the slot record. */
static int compare_by_counter_then_age(const void *left, const void *right) {
    const struct missing_slot *a = left;
    const struct missing_slot *b = right;

    if (a->counter != b->counter) {
        return a->counter < b->counter ? -1 : 1;
    }
    if (a->since != b->since) {
        return a->since < b->since ? -1 : 1;
    }
    return a->slot < b->slot ? -1 : 1;
}

/* Note each counter that must count this connection, but of which it has no slot.
 * @param limits_gen  of its slot
 * @return false: no memory */
static bool add_missing_slots(struct pass *pass, uint32_t slot, uint64_t limits_gen) {
    const struct segment *segment = pass->segment;
    struct slot *record = &segment->slots[slot];
    const uint64_t key = atomic_load_explicit(&segment->names[slot].key, memory_order_relaxed);
    struct required_counters *required = &pass->cache[key % CACHED_NAMES];
    const size_t count_before = pass->missing_count;

    /* Look the counters up, unless the cache has them. Skip a connection that has ended. */
    if (required->key != key) {
        required->key = key;
        if (!find_required_counters(segment, pass->me, slot, required)) {
            required->key = 0;
            return true;
        }
    }

    for (uint32_t i = 0; i < required->count; i++) {
        if (holds_counter_or_has_ended(segment, slot, required->counter[i])) {
            continue;
        }

        struct missing_slot *missing = array_add(&pass->missing, &pass->missing_count,
                                                 &pass->missing_capacity, sizeof *missing);
        if (missing == NULL) {
            return false;
        }
        missing->since = atomic_load_explicit(&record->since, memory_order_relaxed);
        missing->counter = required->counter[i];
        missing->slot = slot;
        counter_bitmap_add(segment->carried_over, missing->counter); /* it stays in the set */
    }

    /* Mark the slot as carried over, or as up to date. This is a compare-and-swap, because the
     * record can have another connection now, under the current limits generation. */
    atomic_compare_exchange_strong_explicit(
        &record->limits_gen, &limits_gen,
        pass->missing_count > count_before ? LIMITS_GEN_CARRIED_OVER : pass->limits_gen,
        memory_order_relaxed, memory_order_relaxed);
    return true;
}

/* Return whether a slot identifies a connection that is from an older generation, or is marked as
 * carried over. */
static bool needs_recount(const struct pass *pass, uint64_t word, uint64_t limits_gen) {
    return slot_state(word) == SLOT_HELD && limits_gen != LIMITS_GEN_NONE &&
           limits_gen < pass->limits_gen;
}

/* Find the missing slots of all connections that were opened under other rule sets, or may have
 * been. @return false: no memory */
static bool find_missing_slots(struct pass *pass) {
    const struct segment *segment = pass->segment;
    for (uint32_t i = 0; i < slot_count(segment); i++) {
        const struct slot *slot = &segment->slots[i];
        /* acquire: data that was written before the slot was acquired */
        uint64_t word = atomic_load_explicit(&slot->word, memory_order_acquire);
        uint64_t limits_gen = atomic_load_explicit(&slot->limits_gen, memory_order_relaxed);

        if (needs_recount(pass, word, limits_gen) && !add_missing_slots(pass, i, limits_gen)) {
            return false;
        }
    }

    array_sort(pass->missing, pass->missing_count, sizeof *pass->missing,
               compare_by_counter_then_age);
    return true;
}

/* ---- results --------------------------------------------------------------------------------- */

/* Return whether the pass that a counter names is later than pass `number`. The counter stores only
 * the last bits of a number, so compare these by their signed difference. */
static bool is_later_recount_pass(uint32_t stored_bits, uint32_t number) {
    return (int32_t)((stored_bits - number) << PASS_SHIFT) > 0;
}

/* Return whether this pass was stopped for so long that those bits may be ambiguous. */
static bool recount_pass_is_outdated(const struct pass *pass) {
    return atomic_load_explicit(&pass->segment->header->pass, memory_order_relaxed) - pass->number >
           PASS_LAG_MAX;
}

/* Store the result in the counter. @return true: it counts fewer connections than before */
static bool store_carried_over_count(const struct pass *pass, uint32_t index, uint32_t count) {
    struct counter *counter = &pass->segment->counters[index];
    uint32_t old_word = atomic_load_explicit(&counter->carried_over, memory_order_relaxed);
    if (old_word == 0 && count == 0) {
        return false;
    }

    count = count < COUNT_MAX ? count : COUNT_MAX;

    /* Rule 7 of slot.h: store a higher count with release, and then make the acquires in progress
     * fail, as for a lower cap. */
    do {
        if (is_later_recount_pass(old_word >> PASS_SHIFT, pass->number)) {
            return false;
        }
    } while (!atomic_compare_exchange_weak_explicit(&counter->carried_over, &old_word,
                                                    pack_carried_over_word(pass->number, count),
                                                    memory_order_release, memory_order_relaxed));

    if (count > carried_over_count(old_word)) {
        uint32_t slots_held = slot_invalidate_acquires(pass->segment, pass->me, counter);
        excess_on_count_raised(counter, slots_held + carried_over_count(old_word),
                               slots_held + count);
    }
    return count < carried_over_count(old_word);
}

/* Mark the oldest connections, as many as are above what this host can hold. */
static void mark_oldest_as_excess(const struct pass *pass, const struct missing_slot *missing,
                                  size_t count) {
    const struct counter *counter = &pass->segment->counters[missing->counter];
    const size_t excess = excess_connection_count(pass->segment, counter);
    for (size_t i = 0; i < count && i < excess; i++) {
        struct slot *slot = &pass->segment->slots[missing[i].slot];
        uint64_t expected = LIMITS_GEN_CARRIED_OVER;
        atomic_compare_exchange_strong_explicit(&slot->limits_gen, &expected,
                                                LIMITS_GEN_EXCESS | missing[i].counter,
                                                memory_order_relaxed, memory_order_relaxed);
    }
}

/* Store the result for one counter, whose connections are pass->missing[first] and the next ones.
 * @return true: it counts fewer connections than before */
static bool update_carried_over_count(const struct pass *pass, uint32_t index, size_t first,
                                      size_t count) {
    if (recount_pass_is_outdated(pass)) {
        return false;
    }

    const bool counts_fewer = store_carried_over_count(pass, index, (uint32_t)count);
    if (counts_fewer) {
        wait_wake_all_of_counter(pass->segment, &pass->segment->counters[index]);
    }

    if (count > 0) {
        mark_oldest_as_excess(pass, &pass->missing[first], count);
    }
    return counts_fewer;
}

/* Update each counter that has carried-over connections now, or had some before. Both the set and
 * pass->missing are sorted by counter, so one walk through each is enough. */
static bool update_carried_over_counts(const struct pass *pass) {
    const struct segment *segment = pass->segment;
    bool counts_fewer = false;
    size_t next = 0;

    for (uint32_t i = 0;; i++) {
        i = counter_bitmap_next(segment, segment->carried_over, i);
        if (i == COUNTER_BITMAP_END) {
            break;
        }

        const size_t first = next;
        while (next < pass->missing_count && pass->missing[next].counter == i) {
            next++;
        }
        counts_fewer |= update_carried_over_count(pass, i, first, next - first);
    }
    return counts_fewer;
}

/* ---- passes ---------------------------------------------------------------------------------- */

/* Run one pass, and count it off header.recount_passes_left, which was `passes_left`. Without
 * memory, this stores no count, and the pass stays due.
 * @return true: a counter counts fewer connections than before */
static bool run_recount_pass(const struct segment *segment, uint32_t me, uint32_t passes_left) {
    struct header *header = segment->header;
    /* seq_cst: a pass with a later number sees the same limits generation or a later one */
    struct pass pass = {
        .segment = segment,
        .me = me,
        .number = atomic_fetch_add_explicit(&header->pass, 1, memory_order_seq_cst) + 1,
        .limits_gen = atomic_load_explicit(&header->needs_limits_gen, memory_order_seq_cst)};

    bool counts_fewer = false;
    if (find_missing_slots(&pass)) {
        counts_fewer = update_carried_over_counts(&pass);

        /* Passes go on for as long as any connection is carried over. */
        uint32_t next = pass.missing_count > 0 ? RECOUNT_PASSES : passes_left - 1;
        /* If this fails, limits have changed or another pass has ended. */
        atomic_compare_exchange_strong_explicit(&header->recount_passes_left, &passes_left, next,
                                                memory_order_relaxed, memory_order_relaxed);
    }

    free(pass.missing);
    return counts_fewer;
}

bool recount_run_if_due(const struct segment *segment, uint32_t me) {
    uint32_t passes_left =
        atomic_load_explicit(&segment->header->recount_passes_left, memory_order_relaxed);
    return passes_left != 0 && run_recount_pass(segment, me, passes_left);
}
