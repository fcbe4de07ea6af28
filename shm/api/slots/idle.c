/* SPDX-License-Identifier: MIT */
/*
 * Decide whether other mail wants the slot of an idle connection; include/private/idle.h has the
 * rule. The answer affects only the order of callers, so all accesses are relaxed.
 */
#include "include/private/idle.h"

#include "shm/api/handle.h"
#include "shm/table/counter.h"
#include "shm/table/slot.h"

enum { LEAVE_FREE_MS = 3600 * 1000 };

/* What the counters of a connection show together. */
struct demand {
    uint32_t full[SLOTSHARE_COUNTERS_MAX], full_count; /* those without a free slot */
    bool has_waiters;
    uint64_t refusals, takes;
};

/* The flags in counter.wait cannot tell this: they stay set until the next release, also if the
 * waiter was the one that holds the slot now. */
static bool counter_has_waiters(const struct segment *segment, uint32_t index) {
    for (uint32_t i = 1; i < owner_count(segment); i++) {
        if (atomic_load_explicit(&segment->owners[i].waiting, memory_order_relaxed) == index + 1) {
            return true;
        }
    }
    return false;
}

static void add_demand(const struct segment *segment, uint32_t index, struct demand *demand) {
    const struct counter *counter = counter_at(segment, index);
    if (counter == NULL) {
        return;
    }

    demand->refusals += atomic_load_explicit(&counter->refusals, memory_order_relaxed);
    demand->takes += atomic_load_explicit(&counter->takes, memory_order_relaxed);

    const uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_relaxed);
    if (!slot_is_available(segment, index, generation, clock_boot())) {
        demand->full[demand->full_count] = index;
        demand->full_count++;
        demand->has_waiters = demand->has_waiters || counter_has_waiters(segment, index);
    }
}

/* A waiter causes a refusal, too. But it either still waits, or has got a slot. */
static bool has_unserved_refusal(const struct idle_watch *watch, const struct demand *demand) {
    return watch->state != IDLE_NOT_WATCHED && demand->refusals != watch->refusals &&
           !demand->has_waiters && demand->takes == watch->takes;
}

/* Update the watch. @return true: a caller that does not wait has been refused */
static bool advance_watch(struct idle_watch *watch, const struct demand *demand) {
    const bool is_unserved = has_unserved_refusal(watch, demand);
    if (is_unserved && watch->state == IDLE_QUIET) {
        watch->state = IDLE_REFUSAL_SEEN;
        return false;
    }

    *watch = (struct idle_watch){
        .state = IDLE_QUIET, .refusals = demand->refusals, .takes = demand->takes};
    return is_unserved;
}

bool slotshare_private_idle_slot_is_wanted(slotshare *handle, slotshare_slot slot,
                                           struct idle_watch *watch) {
    const struct segment *segment = &handle->segment;
    uint32_t records[SLOTSHARE_COUNTERS_MAX];
    if (slot_find_all_of_connection(segment, slot, records) != SLOTSHARE_OK) {
        return true;
    }

    struct demand demand = {0};
    for (uint32_t i = 0; i <= slot_linked_count(slot.tag); i++) {
        const uint32_t index =
            atomic_load_explicit(&segment->slots[records[i]].counter, memory_order_relaxed);
        add_demand(segment, index, &demand);
    }

    const uint64_t now = clock_coarse();
    const bool was_refused = advance_watch(watch, &demand);
    bool is_wanted = demand.has_waiters;
    for (uint32_t i = 0; i < demand.full_count; i++) {
        _Atomic uint64_t *until = &handle->leaves_slot_free_until[demand.full[i] % IDLE_PLACES];
        if (was_refused) {
            atomic_store_explicit(until, now + LEAVE_FREE_MS, memory_order_relaxed);
        }
        is_wanted = is_wanted || now < atomic_load_explicit(until, memory_order_relaxed);
    }
    return is_wanted;
}
