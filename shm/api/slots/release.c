/* SPDX-License-Identifier: MIT */
/*
 * slotshare_release(): release the slots that a connection holds, one for each of its limits, and
 * wake the next waiter of each.
 */
#include "shm/api/slots/all_or_nothing.h"
#include "shm/wait/wait.h"

/* Find the other slots of a connection that has several, before releasing the first one. While its
 * word has the tag, the others are held, too. If two threads release the connection, only the one
 * that releases the first slot releases the others. */
static int find_linked_slots(const slotshare *handle, slotshare_slot slot,
                             struct acquired_slots *others) {
    uint32_t record[SLOTSHARE_COUNTERS_MAX];
    int result = slot_find_all_of_connection(&handle->segment, slot, record);
    for (uint32_t i = 1; result == SLOTSHARE_OK && i <= slot_linked_count(slot.tag); i++) {
        others->record[others->count] = record[i];
        others->tag[others->count++] =
            atomic_load_explicit(&handle->segment.slots[record[i]].word, memory_order_relaxed);
        if (!handle_owns_slot_record(handle, record[i])) { /* released meanwhile, or damage */
            result = slot_is_held(&handle->segment, slot) ? SLOTSHARE_EDAMAGED : SLOTSHARE_ESTALE;
        }
    }
    return result;
}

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
    if (result == SLOTSHARE_OK) {
        result =
            slot_release(&handle->segment, self->owner, (uint32_t)slot.record, slot.tag, &counter);
    }
    if (result == SLOTSHARE_OK) {
        handle_free_slot_record(handle, self, (uint32_t)slot.record);
        wait_wake_one(&handle->segment, counter);
        release_acquired_slots(handle, self, &others, 0);
    }
    return result;
}

HOT int slotshare_release(slotshare *handle, slotshare_slot slot) {
    if (UNLIKELY(handle == NULL)) {
        return SLOTSHARE_EINVAL;
    }
    struct thread *self;
    /* A slot that is HELD by this thread's record belongs to this process, because all slots of a
     * record are released before another process gets it. */
    if (UNLIKELY(!handle_get_cached_thread_state(handle, &self) || self->stashed == STASH ||
                 (uint32_t)slot.tag != self->held || slot.record >= slot_count(&handle->segment))) {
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
