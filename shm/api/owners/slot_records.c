/* SPDX-License-Identifier: MIT */
/*
 * Give a process free slot records. A record is the entry in the segment that stands for one
 * held slot. Free ones are kept at three levels:
 *
 * 1. Each thread has a stash, which needs no atomic operation (handle.h).
 * 2. The threads of a process share a free list, which is linked by slot.link.
 * 3. The process claims whole chunks of SLOTS_PER_CHUNK records in the segment, by writing the
 *    state of its leader's owner record into them. So a reaper finds all its slots by its
 *    chunks.
 */
#include "shm/api/handle.h"
#include "shm/api/owners/reclaim_dead.h"
#include "shm/table/hot.h"

#define NO_RECORD UINT32_MAX

/* The list is a lock-free stack. Its head is {version:32, link:32}, and each change raises the
 * version, so that a pop which has read an outdated head fails. A link is the index of a record +
 * 1, or NONE at the end of the list. */
enum { VERSION_SHIFT = 32 };

COLD void handle_push_shared_free_slot(slotshare *handle, uint32_t slot) {
    uint64_t head = atomic_load_explicit(&handle->free_slots, memory_order_relaxed);
    uint64_t new_head;
    do {
        atomic_store_explicit(&handle->segment.slots[slot].link, (uint32_t)head,
                              memory_order_relaxed);
        new_head = ((head >> VERSION_SHIFT) + 1) << VERSION_SHIFT | (slot + 1);
        /* release: a thread that pops the record sees its link */
    } while (!atomic_compare_exchange_weak_explicit(&handle->free_slots, &head, new_head,
                                                    memory_order_release, memory_order_relaxed));
}

/* Take a record from the free list. @return its index; NO_RECORD: the list is empty */
static uint32_t pop_free_slot_record(slotshare *handle) {
    uint64_t head = atomic_load_explicit(&handle->free_slots, memory_order_acquire);
    for (;;) {
        struct slot *slot =
            (uint32_t)head == NONE ? NULL : slot_at(&handle->segment, (uint32_t)head - 1);
        if (slot == NULL) {
            return NO_RECORD; /* empty, or a damaged link: then the rest of the list is lost */
        }

        uint64_t new_head = ((head >> VERSION_SHIFT) + 1) << VERSION_SHIFT |
                            atomic_load_explicit(&slot->link, memory_order_relaxed);
        uint32_t record = (uint32_t)head - 1;
        if (atomic_compare_exchange_weak_explicit(&handle->free_slots, &head, new_head,
                                                  memory_order_acquire, memory_order_acquire)) {
            return record;
        }
    }
}

#define NO_CHUNK UINT32_MAX

/* Claim a chunk that no process has. The caller holds the mutex.
 * @return its index; NO_CHUNK: all are taken */
static uint32_t claim_slot_chunk(slotshare *handle) {
    const struct segment *segment = &handle->segment;
    const uint32_t count = chunk_count(segment);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t chunk = (handle->chunk_hint + i) % count;
        uint64_t no_owner = 0;
        /* acq_rel: the records are visible as the last owner, or its recovery, left them */
        if (atomic_load_explicit(&segment->chunks[chunk], memory_order_relaxed) == 0 &&
            atomic_compare_exchange_strong_explicit(&segment->chunks[chunk], &no_owner,
                                                    handle->state, memory_order_acq_rel,
                                                    memory_order_relaxed)) {
            handle->chunk_hint = chunk + 1;
            return chunk;
        }
    }
    return NO_CHUNK;
}

COLD uint32_t handle_alloc_slot_record_slow(slotshare *handle, struct thread *self) {
    uint32_t record = pop_free_slot_record(handle);
    if (record != NO_RECORD) {
        return record;
    }

    pthread_mutex_lock(&handle->mutex);
    if (handle->chunk_hint == 0) {
        handle->chunk_hint = handle->leader; /* so that processes start at different places */
    }
    uint32_t chunk = claim_slot_chunk(handle);
    pthread_mutex_unlock(&handle->mutex);
    if (chunk == NO_CHUNK) {
        return NO_RECORD;
    }

    /* A chunk without an owner can still have held slots: see reap_orphaned_slots(). */
    (void)reclaim_slots_in_chunk(&handle->segment, self->owner, chunk);

    /* Return its first record, and stash the others from the last one down. The stash is a stack,
     * so they are then used in ascending order. */
    uint32_t first = chunk * SLOTS_PER_CHUNK;
    for (uint32_t i = SLOTS_PER_CHUNK; i-- > 1;) {
        self->stash[self->stashed++] = first + i;
    }
    return first;
}
