/* SPDX-License-Identifier: MIT */
/*
 * slotshare_excess(): let a worker find out whether it must close its connection, because this
 * host's share has fallen below the number of open connections.
 *
 * If a counter is n slots above the share, its n oldest slots are in excess
 * (shm/limits/excess.h). Slots are not marked, so each worker works that out for itself: it
 * collects the ages of the counter's slots, selects the n-th oldest, and compares its own slot
 * with that. The thread caches the result for as long as the counter does not change.
 */
#include "shm/limits/excess.h"

#include <stdlib.h>

#include "base/macros.h"
#include "shm/api/handle.h"
#include "shm/api/reload.h"
#include "shm/api/slots/all_or_nothing.h"
#include "shm/limits/caps.h"
#include "shm/limits/recount.h"
#include "shm/table/counter.h"

/* Return whether `a` has been held longer than `b`. The index of the record breaks ties. */
static bool slot_is_older(struct slot_age a, struct slot_age b) {
    if (a.since != b.since) {
        return a.since < b.since;
    }
    return a.slot < b.slot;
}

static struct slot_age age_of_slot(const struct segment *segment, uint32_t slot) {
    return (struct slot_age){
        .since = atomic_load_explicit(&segment->slots[slot].since, memory_order_relaxed),
        .slot = slot};
}

/* Collect the slots of a counter. Slots that are being released count until they are free, which
 * can hide for a moment that another one is in excess.
 * @return their number, at most `capacity` */
static uint32_t collect_slot_ages(const struct segment *segment, uint32_t index,
                                  struct slot_age *ages, uint32_t capacity) {
    const uint32_t slot_records = slot_count(segment);
    uint32_t found = 0;

    for (uint32_t i = 0; i < slot_records && found < capacity; i++) {
        const struct slot *slot = &segment->slots[i];
        if (slot_state(atomic_load_explicit(&slot->word, memory_order_relaxed)) != SLOT_FREE &&
            atomic_load_explicit(&slot->counter, memory_order_relaxed) == index) {
            ages[found++] = age_of_slot(segment, i);
        }
    }
    return found;
}

/* Return the slot that sorting by age would put at ages[rank], by Hoare's FIND (quickselect).
 * Sorting 50,000 slots would take ten times as long. */
static struct slot_age quickselect_by_age(struct slot_age *ages, int64_t count, int64_t rank) {
    int64_t low = 0;
    int64_t high = count - 1;

    while (low < high) {
        /* Partition: older slots go to the left, and younger ones to the right. */
        const struct slot_age pivot = ages[rank];
        int64_t left = low;
        int64_t right = high;
        while (left <= right) {
            while (slot_is_older(ages[left], pivot)) {
                left++;
            }
            while (slot_is_older(pivot, ages[right])) {
                right--;
            }
            if (left <= right) {
                const struct slot_age swapped = ages[left];
                ages[left] = ages[right];
                ages[right] = swapped;
                left++;
                right--;
            }
        }

        /* Continue with the part that contains the rank. */
        if (right < rank) {
            low = left;
        }
        if (rank < left) {
            high = right;
        }
    }
    return ages[rank];
}

/* Find out which slots of this counter are in excess, and store that in *cache, unless the
 * cached result is still valid.
 * @param excess  their number, as the caller has just read it
 * @return SLOTSHARE_OK; SLOTSHARE_ESYSTEM: no memory */
static int find_excess_slots(const struct segment *segment, uint32_t index, uint32_t excess,
                             struct excess_known *cache) {
    const struct counter *counter = &segment->counters[index];
    /* acquire: read these before the slots. While there is an excess, all acquires fail, so the
     * same word means the same slots. */
    uint64_t word = atomic_load_explicit(&counter->word, memory_order_acquire);
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_acquire);
    if (cache->counter == index + 1 && cache->word == word && cache->cap == cap &&
        cache->count == excess) {
        return SLOTSHARE_OK;
    }

    uint32_t capacity = counter_word_count(word) + 1;
    struct slot_age *ages = malloc(capacity * sizeof *ages);
    if (ages == NULL) {
        return SLOTSHARE_ESYSTEM;
    }

    uint32_t found = collect_slot_ages(segment, index, ages, capacity);

    /* Count the excess again, because a slot that was released meanwhile has lowered it. */
    const uint32_t recounted = excess_slot_count(segment, counter);
    const uint32_t count = MIN(recounted, found);

    *cache = (struct excess_known){.counter = index + 1, .count = count, .word = word, .cap = cap};
    if (count > 0) {
        cache->last = quickselect_by_age(ages, found, count - 1);
    }
    free(ages);
    return SLOTSHARE_OK;
}

/* Check one slot. @return as slotshare_excess() */
static int check_slot_for_excess(const struct segment *segment, uint32_t slot,
                                 struct excess_known *cache, uint64_t *deadline) {
    uint32_t index = atomic_load_explicit(&segment->slots[slot].counter, memory_order_relaxed);
    const struct counter *counter = counter_at(segment, index);
    if (counter == NULL) {
        return SLOTSHARE_EDAMAGED;
    }

    caps_revalidate(segment, index);
    uint32_t excess = excess_slot_count(segment, counter);
    if (excess == 0) {
        return SLOTSHARE_OK;
    }

    /* The slot is in excess unless it is younger than the last one that is. */
    int result = find_excess_slots(segment, index, excess, cache);
    if (result != SLOTSHARE_OK || cache->count == 0 ||
        slot_is_older(cache->last, age_of_slot(segment, slot))) {
        return result;
    }

    *deadline = excess_release_deadline(segment, counter);
    return SLOTSHARE_EXCESS;
}

/* Check the counters that count the connection only since a change of the limits (recount.h).
 * @return as check_slot_for_excess() */
static int check_excess_after_limit_change(slotshare *handle, const struct slot *record,
                                           uint64_t *deadline) {
    uint32_t index;
    if (!recount_slot_is_in_excess(record, &index)) {
        return SLOTSHARE_OK;
    }

    /* Connections may have ended since the last pass, so let reaping recount them. */
    (void)handle_reap_dead_processes(handle, REAP_EVERY_MS);
    const struct counter *counter = counter_at(&handle->segment, index);
    if (!recount_slot_is_in_excess(record, &index) || counter == NULL) {
        return SLOTSHARE_OK;
    }

    *deadline = excess_release_deadline(&handle->segment, counter);
    return SLOTSHARE_EXCESS;
}

int slotshare_excess(slotshare *handle, slotshare_slot slot, uint64_t *deadline_ms) {
    if (handle == NULL) {
        return SLOTSHARE_EINVAL;
    }

    const struct segment *segment = &handle->segment;
    struct thread *self;
    struct excess_known empty_cache = {0};
    struct excess_known *cache =
        handle_get_cached_thread_state(handle, &self) ? &self->excess : &empty_cache;
    uint32_t record[SLOTSHARE_COUNTERS_MAX];
    uint64_t deadline = UINT64_MAX;

    /* Remove expired overrides first. On a single host they end the session, so all that is lent
     * would be in excess. */
    if (reload_has_expired_override(segment)) {
        (void)reload_remove_expired_overrides(handle);
    }

    int result = slot_find_all_of_connection(segment, slot, record);
    if (result == SLOTSHARE_OK) {
        result = check_excess_after_limit_change(handle, &segment->slots[record[0]], &deadline);
    }

    /* One exceeded counter is enough, but check all of them to find the earliest deadline. An
     * error, which is negative, ends the search. */
    for (uint32_t i = 0; result >= 0 && i <= slot_linked_count(slot.tag); i++) {
        uint64_t slot_deadline = UINT64_MAX;
        const int slot_result = check_slot_for_excess(segment, record[i], cache, &slot_deadline);
        if (slot_result != SLOTSHARE_OK) {
            result = slot_result;
        }
        deadline = MIN(slot_deadline, deadline);
    }

    if (result == SLOTSHARE_EXCESS && deadline_ms != NULL) {
        *deadline_ms = deadline == UINT64_MAX ? deadline : clock_to_boottime_deadline(deadline);
    }
    return result;
}
