/* SPDX-License-Identifier: MIT */
/* Free owner records and slot records: each has one user at a time (handle.h). */
#include "tests/limiter/model/world.h"

static uint32_t got[1 + PROCESSES], second;

/* ---- the free list of a process -------------------------------------------------------------- */

static void pop(uint32_t me) {
    got[me] = handle_alloc_slot_record_slow(&process[1], world_thread(me));
}

/* Bring the same record to the head again, with another one behind it. */
static void pop_two_push_one(uint32_t me) {
    const uint32_t first = handle_alloc_slot_record_slow(&process[1], world_thread(me));
    pop(me);
    handle_push_shared_free_slot(&process[1], first);
}

/* Two threads use a list of three records. Each record ends with one thread, or in the list. */
CHECK(free_list) {
    world_create(1, 0);
    (void)world_attach(1);
    for (uint32_t slot = 3; slot-- > 0;) {
        handle_push_shared_free_slot(&process[1], slot);
    }
    world_run(pop, pop_two_push_one, NULL);
    pop(3);
    assert((1U << got[1] | 1U << got[2] | 1U << got[3]) == 7);
    assert((uint32_t)READ(process[1].free_slots) == NONE);
}

/* ---- from one process to the next ------------------------------------------------------------ */

static void detach(uint32_t me) {
    handle_detach(&process[me]);
}

static void take_in_new_chunk(uint32_t me) {
    struct acquire_result taken;
    got[me] = handle_alloc_slot_record_slow(&process[me], world_thread(me));
    second = got[me] != UINT32_MAX &&
             slot_try_acquire(SEGMENT, me, 0, GENERATION, got[me], 0, &taken) == SLOTSHARE_OK;
}

/* A process closes its handle with a slot in use, and another needs its chunk. The late release
 * never frees the record of the new slot. */
CHECK(chunk_reused) {
    world_create(2, 1);
    for (uint32_t me = 1; me <= PROCESSES; me++) {
        (void)world_attach(me);
    }
    (void)world_take(1, 0, 0);
    world_run(detach, take_in_new_chunk, NULL);
    assert(counter_word_count(READ(entries[0].word)) == second);
    assert(slot_state(READ(slots[0].word)) == (second ? SLOT_HELD : SLOT_FREE));
}

static void attach(uint32_t me) {
    struct thread *self;
    const int result = handle_get_thread_state(&process[me], &self);
    assert(result == SLOTSHARE_OK);
    got[me] = handle_alloc_slot_record_slow(&process[me], self);
}

/* Two processes attach at once, and get different owner records and chunks. */
CHECK(attach_together) {
    world_create(1, 0);
    world_open(1)->chunk_hint = world_open(2)->chunk_hint = 1;
    world_run(attach, attach, NULL);
    assert(process[1].leader != process[2].leader && got[1] != got[2]);
}
