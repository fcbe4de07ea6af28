/* SPDX-License-Identifier: MIT */
/*
 * Choose which waiter of a counter gets the next slot, by round-robin among their bindings
 * (fairness.h). A binding is represented by its 16-bit hash.
 *
 * The state is in two words, whose fields are listed below. counter.turns has the binding that
 * was served last, and owner.wait_entry describes one sleeping waiter. A field is written by
 * multiplying it with its unit, and read by dividing by that unit and taking the remainder. The
 * binding is the lowest field of both words, so `word % FAIRNESS_BINDINGS` reads it.
 *
 * Waiters sleep on the counter's futex with a bit set (FUTEX_WAIT_BITSET). So a release can wake
 * the chosen waiter by its bit, together with the few others that have the same one.
 */
#include "shm/wait/fairness.h"

#include "conf/base/hash.h"

/* counter.turns: {MIXED:1, TARGETED:1, zero:4, step:10, the binding that had the last turn:16} */
#define MIXED (UINT32_C(1) << 31)    /* waiters of different bindings are present */
#define TARGETED (UINT32_C(1) << 30) /* the wake-up at `step` is meant for one chosen waiter */
enum { STEPS = 1 << 10, STEP_UNIT = FAIRNESS_BINDINGS };

/* owner.wait_entry: {WAIT_ENTRY_SET:1, zero:9, number of its futex bit:5, FAIRNESS_PRIORITY:1,
 * binding:16}; 0: none */
#define WAIT_ENTRY_SET (UINT32_C(1) << 31)
enum { FUTEX_BITS = 32, FUTEX_BIT_UNIT = 2 * FAIRNESS_PRIORITY };

uint32_t fairness_hash_binding(const char *binding) {
    return (uint32_t)(hash_name(binding, strlen(binding)) % FAIRNESS_BINDINGS);
}

uint32_t fairness_add_waiter(struct counter *counter, struct owner *owner, uint32_t binding,
                             uint32_t round_bit) {
    uint32_t turns = atomic_load_explicit(&counter->turns, memory_order_relaxed);

    /* Any binding but the one that was served last switches the round-robin on. So does every
     * waiter with priority, because the stored binding never has FAIRNESS_PRIORITY. */
    if (!(turns & MIXED) && turns % FAIRNESS_BINDINGS != binding) {
        turns = atomic_fetch_or_explicit(&counter->turns, MIXED, memory_order_relaxed) | MIXED;
    }

    /* While bindings are mixed, the futex bit follows from the owner's record and not from the
     * round. So a wake-up for this waiter disturbs few others. The records are an array, so the
     * address divided by the size gives neighbouring records consecutive bits. */
    const uint32_t bit_number = turns & MIXED
                                    ? (uint32_t)((uintptr_t)owner / sizeof *owner % FUTEX_BITS)
                                    : (uint32_t)__builtin_ctz(round_bit);
    atomic_store_explicit(&owner->wait_entry,
                          WAIT_ENTRY_SET | (bit_number * FUTEX_BIT_UNIT) | binding,
                          memory_order_relaxed);
    return UINT32_C(1) << bit_number;
}

bool fairness_remove_waiter(struct owner *owner) {
    return atomic_exchange_explicit(&owner->wait_entry, 0, memory_order_relaxed) == 0;
}

/* Return the wait entry of an owner at this counter; 0: it has none. */
static uint32_t wait_entry_at(const struct owner *owner, uint32_t index) {
    return atomic_load_explicit(&owner->waiting, memory_order_relaxed) == index + 1
               ? atomic_load_explicit(&owner->wait_entry, memory_order_relaxed)
               : 0;
}

uint32_t fairness_count_priority_waiters(const struct segment *segment, uint32_t index) {
    uint32_t count = 0;
    for (uint32_t i = 1; i < owner_count(segment); i++) {
        count += (wait_entry_at(&segment->owners[i], index) & FAIRNESS_PRIORITY) != 0;
    }
    return count;
}

/* A waiter, and its place in the order. */
struct ranked_waiter {
    struct owner *owner;
    uint32_t wait_entry;
    uint32_t distance; /* of its binding from the one that was served last */
    uint64_t since;    /* when it began to wait */
};

/* Find the waiter that is next: that of the nearest binding, and of those the one that has waited
 * longest. next->owner is NULL if there is none.
 * @return whether the round-robin must stay on, because waiters of other bindings are present, or
 * priority applies */
static bool find_next_waiter(const struct segment *segment, uint32_t index, enum priority_turn turn,
                             uint32_t last_binding, struct ranked_waiter *next) {
    bool mixed = turn != PRIORITY_ANYBODY;
    next->owner = NULL;

    for (uint32_t i = 1; i < owner_count(segment); i++) {
        struct owner *owner = &segment->owners[i];
        const uint32_t wait_entry = wait_entry_at(owner, index);
        if (wait_entry == 0 || priority_must_yield(turn, (wait_entry & FAIRNESS_PRIORITY) != 0)) {
            continue;
        }

        const struct ranked_waiter candidate = {
            .owner = owner,
            .wait_entry = wait_entry,
            .distance = fairness_distance(last_binding, wait_entry % FAIRNESS_BINDINGS),
            .since = atomic_load_explicit(&owner->waits_since, memory_order_relaxed)};
        mixed = mixed || (next->owner != NULL && candidate.distance != next->distance);

        if (next->owner == NULL || candidate.distance < next->distance ||
            (candidate.distance == next->distance && candidate.since < next->since)) {
            *next = candidate;
        }
    }
    return mixed;
}

uint32_t fairness_choose_waiter(const struct segment *segment, struct counter *counter,
                                enum priority_turn turn, bool *wrapped) {
    const uint32_t turns = atomic_load_explicit(&counter->turns, memory_order_relaxed);
    const uint32_t last_binding = turns % FAIRNESS_BINDINGS;
    struct ranked_waiter next;
    if (!(turns & MIXED) && turn == PRIORITY_ANYBODY) {
        return 0;
    }

    /* Bindings with priority have a round-robin of their own. */
    const bool is_priority_turn = turn == PRIORITY_LISTED;
    const bool mixed = find_next_waiter(
        segment, (uint32_t)(counter - segment->counters), turn,
        is_priority_turn ? priority_last_served_binding(counter) : last_binding, &next);

    /* Clear its wait entry, so that a waiter that is stopped or dead is not chosen again. */
    if (next.owner == NULL ||
        !atomic_compare_exchange_strong_explicit(&next.owner->wait_entry, &next.wait_entry, 0,
                                                 memory_order_relaxed, memory_order_relaxed)) {
        return 0;
    }

    /* Record whose turn it was, in the round-robin that it belongs to. This also clears TARGETED
     * and the step. */
    const uint32_t binding = next.wait_entry % FAIRNESS_BINDINGS;
    if (is_priority_turn) {
        priority_set_last_served_binding(counter, binding);
    }
    atomic_store_explicit(&counter->turns,
                          (mixed ? MIXED : 0) | (is_priority_turn ? last_binding : binding),
                          memory_order_relaxed);

    /* Bindings take turns in rising order, so a hash that is not higher begins a new round. This
     * compares with the last ordinary binding also in a turn of the priority callers. */
    *wrapped = binding <= last_binding;
    return UINT32_C(1) << ((next.wait_entry / FUTEX_BIT_UNIT) % FUTEX_BITS);
}

void fairness_mark_targeted_wakeup(struct counter *counter, uint32_t step) {
    atomic_fetch_or_explicit(&counter->turns, TARGETED | ((step % STEPS) * STEP_UNIT),
                             memory_order_relaxed);
}

void fairness_unmark_targeted_wakeup(struct counter *counter) {
    if (atomic_load_explicit(&counter->turns, memory_order_relaxed) & TARGETED) {
        atomic_fetch_and_explicit(&counter->turns, ~TARGETED, memory_order_relaxed);
    }
}

bool fairness_wakeup_is_targeted(const struct counter *counter, uint32_t step) {
    const uint32_t turns = atomic_load_explicit(&counter->turns, memory_order_relaxed);
    return (turns & TARGETED) != 0 && (turns / STEP_UNIT) % STEPS == step % STEPS;
}
