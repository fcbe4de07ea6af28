/* SPDX-License-Identifier: MIT */
/*
 * slotshare_release(): release the slots that a connection holds, one for each of its limits,
 * and wake the next waiter of each.
 *
 * The caller has only the slot that identifies the connection. Its tag says how many others are
 * linked to it (all_or_nothing.h). The identifying slot is released first, by a compare-and-swap
 * on its tag, so a connection cannot be released twice. Freed records go to the thread's stash,
 * from which its next acquire takes them.
 */
#include "shm/api/slots/all_or_nothing.h"
#include "shm/wait/wait.h"

/* Find the other slots of a connection that has several, before releasing the one that identifies
 * it. As long as the word of that one has its tag, the others are held, too. If two threads release
 * the connection, only the one that releases the identifying slot releases the others. */
static int find_linked_slots(const slotshare *handle, slotshare_slot slot,
                             struct acquired_slots *others) {
    uint32_t record[SLOTSHARE_COUNTERS_MAX];
    int result = slot_find_all_of_connection(&handle->segment, slot, record);

    /* record[0] is the identifying slot. The present word of each other slot is its tag. */
    for (uint32_t i = 1; result == SLOTSHARE_OK && i <= slot_linked_count(slot.tag); i++) {
        others->record[others->count] = record[i];
        others->tag[others->count++] =
            atomic_load_explicit(&handle->segment.slots[record[i]].word, memory_order_relaxed);

        /* The connection was released meanwhile, or the segment is damaged. */
        if (!handle_owns_slot_record(handle, record[i])) {
            result = slot_is_held(&handle->segment, slot) ? SLOTSHARE_EDAMAGED : SLOTSHARE_ESTALE;
        }
    }
    return result;
}

/* Release any connection, also one with several slots, or one that another thread has acquired. */
__attribute__((noinline)) static int release_slow_path(slotshare *handle, slotshare_slot slot) {
    struct thread *self;
    int result = handle_get_thread_state(handle, &self);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    if (!handle_owns_slot_record(handle, slot.record)) {
        return SLOTSHARE_ESTALE;
    }

    struct acquired_slots others = {.count = 0};
    struct counter *counter;
    result = find_linked_slots(handle, slot, &others);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    result = slot_release(&handle->segment, self->owner, (uint32_t)slot.record, slot.tag, &counter);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    handle_free_slot_record(handle, self, (uint32_t)slot.record);
    wait_wake_one(&handle->segment, counter);
    release_acquired_slots(handle, self, &others, /* keep = */ 0);
    return SLOTSHARE_OK;
}

HOT int slotshare_release(slotshare *handle, slotshare_slot slot) {
    if (UNLIKELY(handle == NULL)) {
        return SLOTSHARE_EINVAL;
    }

    struct thread *self;
    /* The fast path is for a single slot that this thread has acquired, if its stash has space for
     * the record. Such a slot needs no further check that it belongs to this process, because all
     * slots of an owner record are released before another process gets that record.
     * The lower half of a tag has the owner, the state and the number of linked slots. So it equals
     * self->held only for a slot of this owner record that has no others linked to it. */
    if (UNLIKELY(!handle_get_cached_thread_state(handle, &self) ||
                 self->stashed == SLOT_STASH_MAX || (uint32_t)slot.tag != self->held ||
                 slot.record >= slot_count(&handle->segment))) {
        return release_slow_path(handle, slot);
    }

    struct counter *counter;
    int result =
        slot_release(&handle->segment, self->owner, (uint32_t)slot.record, slot.tag, &counter);
    if (LIKELY(result == SLOTSHARE_OK)) {
        self->stash[self->stashed++] = (uint32_t)slot.record;
        wait_wake_one(&handle->segment, counter);
    }
    return result;
}
