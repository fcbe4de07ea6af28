/* SPDX-License-Identifier: MIT */
/*
 * slotshare_excess(): tell a worker whether it must close its connection, because this host's share
 * has fallen below the number of open connections. limits/excess.h explains which slots are chosen.
 */
#include "shm/limits/excess.h"

#include <stdlib.h>

#include "shm/api/handle.h"
#include "shm/api/reload.h"
#include "shm/api/slots/all_or_nothing.h"
#include "shm/limits/caps.h"
#include "shm/limits/recount.h"
#include "shm/table/counter.h"

/* Has the first slot been held longer than the second? */
static bool slot_is_older(struct slot_age a, struct slot_age b) {
    return a.since != b.since ? a.since < b.since : a.slot < b.slot;
}

static struct slot_age age_of_slot(const struct segment *segment, uint32_t slot) {
    return (struct slot_age){
        .since = atomic_load_explicit(&segment->slots[slot].since, memory_order_relaxed),
        .slot = slot};
}

/* Collect the slots of a counter. Slots that are being released count until they are free, which
 * can hide for a moment that another one is in excess. @return their number, at most `size` */
static uint32_t collect_slot_ages(const struct segment *segment, uint32_t counter,
                                  struct slot_age *age, uint32_t size) {
    const uint32_t count = slot_count(segment);
    uint32_t found = 0;
    for (uint32_t i = 0; i < count && found < size; i++) {
        const struct slot *slot = &segment->slots[i];
        if (slot_state(atomic_load_explicit(&slot->word, memory_order_relaxed)) != SLOT_FREE &&
            atomic_load_explicit(&slot->counter, memory_order_relaxed) == counter) {
            age[found++] = age_of_slot(segment, i);
        }
    }
    return found;
}

/* Hoare's FIND: put at age[place] what sorting would put there, and the older ones before it.
 * Sorting 50,000 would take ten times as long. */
static struct slot_age quickselect_by_age(struct slot_age *age, int64_t count, int64_t place) {
    for (int64_t low = 0, high = count - 1; low < high;) {
        const struct slot_age middle = age[place];
        int64_t i = low;
        int64_t j = high;
        while (i <= j) {
            for (; slot_is_older(age[i], middle); i++) {
            }
            for (; slot_is_older(middle, age[j]); j--) {
            }
            if (i <= j) {
                const struct slot_age other = age[i];
                age[i++] = age[j];
                age[j--] = other;
            }
        }
        low = j < place ? i : low;
        high = place < i ? j : high;
    }
    return age[place];
}

/* Find out which slots of this counter are in excess, unless `known` is still valid. excess: their
 * number. */
static int find_excess_slots(const struct segment *segment, uint32_t index, uint32_t excess,
                             struct excess_known *known) {
    const struct counter *counter = &segment->counters[index];
    /* acquire: before the slots. While there is an excess, all acquires fail, so the same word
     * means the same slots. */
    uint64_t word = atomic_load_explicit(&counter->word, memory_order_acquire);
    uint64_t cap = atomic_load_explicit(&counter->cap, memory_order_acquire);
    if (known->counter == index + 1 && known->word == word && known->cap == cap &&
        known->count == excess) {
        return SLOTSHARE_OK;
    }
    uint32_t size = counter_word_count(word) + 1;
    struct slot_age *age = malloc(size * sizeof *age);
    if (age == NULL) {
        return SLOTSHARE_ESYSTEM;
    }
    uint32_t found = collect_slot_ages(segment, index, age, size);
    /* Again: a slot that was released meanwhile is no longer in excess. */
    excess = excess_slot_count(segment, counter);
    excess = excess < found ? excess : found;
    *known = (struct excess_known){.counter = index + 1, .count = excess, .word = word, .cap = cap};
    if (excess > 0) {
        known->last = quickselect_by_age(age, found, excess - 1);
    }
    free(age);
    return SLOTSHARE_OK;
}

/* Check one slot. @return as slotshare_excess() */
static int slot_is_excess(const struct segment *segment, uint32_t slot, struct excess_known *known,
                          uint64_t *deadline) {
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
    int result = find_excess_slots(segment, index, excess, known);
    if (result != SLOTSHARE_OK || known->count == 0 ||
        slot_is_older(known->last, age_of_slot(segment, slot))) {
        return result;
    }
    *deadline = excess_release_deadline(segment, counter);
    return SLOTSHARE_EXCESS;
}

/* Check counters that count the connection only since a change of the limits.
 * @return as slot_is_excess() */
static int check_excess_after_limit_change(slotshare *handle, const struct slot *record,
                                           uint64_t *deadline) {
    uint32_t index;
    if (!slot_is_marked_as_excess(record, &index)) {
        return SLOTSHARE_OK;
    }
    /* Connections may have ended since the last pass. */
    (void)handle_reap_dead_processes(handle, REAP_EVERY_MS);
    const struct counter *counter = counter_at(&handle->segment, index);
    if (!slot_is_marked_as_excess(record, &index) || counter == NULL) {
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
    struct excess_known unknown = {0};
    struct excess_known *known =
        handle_get_cached_thread_state(handle, &self) ? &self->excess : &unknown;
    uint32_t record[SLOTSHARE_COUNTERS_MAX];
    uint64_t deadline = UINT64_MAX;
    if (segment_has_expired_override(
            segment)) { /* otherwise, all that is lent would be in excess */
        (void)reload_remove_expired_overrides(handle);
    }
    int result = slot_find_all_of_connection(segment, slot, record);
    if (result == SLOTSHARE_OK) {
        result = check_excess_after_limit_change(handle, &segment->slots[record[0]], &deadline);
    }
    /* One exceeded counter is enough. Return the earliest deadline. */
    for (uint32_t i = 0; result >= 0 && i <= slot_linked_count(slot.tag); i++) {
        uint64_t other = UINT64_MAX;
        int found = slot_is_excess(segment, record[i], known, &other);
        result = found == SLOTSHARE_OK ? result : found;
        deadline = other < deadline ? other : deadline;
    }
    if (result == SLOTSHARE_EXCESS && deadline_ms != NULL) {
        *deadline_ms = deadline == UINT64_MAX ? deadline : clock_to_boottime_deadline(deadline);
    }
    return result;
}
