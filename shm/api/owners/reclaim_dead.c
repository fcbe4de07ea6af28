/* SPDX-License-Identifier: MIT */
/*
 * Find dead processes, and reclaim their slots and owner records, which is called reaping.
 *
 * A process is known by its leader, its first owner record, and has its slot records in whole
 * chunks. To reap it, another process takes the try-lock in the leader's record, finishes the
 * operations in which its threads have died, releases the slots in its chunks, and frees its
 * records, the leader's last. Each step can be repeated, so the next reaper finishes the work of
 * one that is killed.
 *
 * Any process reaps, usually when it is refused a slot. header.reaped limits how often that
 * happens on a host, and header.visited says where the next pass continues.
 */
#include "shm/api/owners/reclaim_dead.h"

#include <sys/stat.h>
#include <unistd.h>

#include "shm/limits/recount.h"
#include "shm/segment/liveness.h"
#include "shm/segment/lock.h"
#include "shm/table/counter.h"
#include "shm/table/hot.h"
#include "shm/table/slot.h"
#include "shm/wait/wait.h"

void reclaim_wait_of_owner(const struct segment *segment, struct owner *owner) {
    /* This is the index + 1 of the counter at which the owner waits. */
    uint32_t awaited = atomic_load_explicit(&owner->waiting, memory_order_relaxed);
    struct counter *counter = awaited == NONE ? NULL : counter_at(segment, awaited - 1);
    if (counter != NULL) {
        /* The owner may have died after its wake-up, and before it woke the next waiter. */
        wait_wake_all_of_counter(segment, counter);
    }
    atomic_store_explicit(&owner->waiting, NONE, memory_order_relaxed);
}

bool owner_belongs_to_process(const struct segment *segment, uint32_t index, uint32_t leader) {
    uint64_t state = atomic_load_explicit(&segment->owners[index].state, memory_order_acquire);
    return owner_kind(state) != OWNER_FREE && owner_leader(state) == leader;
}

uint32_t reclaim_slot(const struct segment *segment, uint32_t me, uint32_t index, uint64_t word) {
    struct counter *counter;
    if (slot_state(word) != SLOT_HELD ||
        slot_release(segment, me, index, word, &counter) != SLOTSHARE_OK) {
        return 0;
    }

    wait_wake_one(segment, counter);
    return 1;
}

uint32_t reclaim_slots_in_chunk(const struct segment *segment, uint32_t leader, uint32_t chunk) {
    uint32_t released = 0;
    for (uint32_t i = chunk * SLOTS_PER_CHUNK; i < (chunk + 1) * SLOTS_PER_CHUNK; i++) {
        released +=
            reclaim_slot(segment, leader, i,
                         atomic_load_explicit(&segment->slots[i].word, memory_order_acquire));
    }
    return released;
}

void reclaim_owner_record(struct owner *owner) {
    uint64_t state = atomic_load_explicit(&owner->state, memory_order_relaxed);
    atomic_store_explicit(&owner->process, 0, memory_order_relaxed);
    /* release: the next user sees the record as it is now. It continues from the same seq. */
    atomic_store_explicit(
        &owner->state, pack_owner_state(owner_generation(state) + 1, /* leader = */ 0, OWNER_FREE),
        memory_order_release);
}

uint32_t reclaim_all_of_process(const struct segment *segment, uint32_t leader, bool dead) {
    /* End the unfinished operations and the waits of all its threads. */
    uint32_t other_threads = 0;
    for (uint32_t i = 1; i < owner_count(segment); i++) {
        if (owner_belongs_to_process(segment, i, leader)) {
            other_threads += i != leader;
            if (dead) {
                slot_recover(segment, i);
                counter_recover_interrupted_insert(segment, i);
            }
            reclaim_wait_of_owner(segment, &segment->owners[i]);
        }
    }

    /* Release its slots, and give up its chunks. A chunk has the state of its leader's record. */
    uint32_t released = 0;
    uint64_t state = atomic_load_explicit(&segment->owners[leader].state, memory_order_relaxed);
    for (uint32_t chunk = 0; chunk < chunk_count(segment); chunk++) {
        if (atomic_load_explicit(&segment->chunks[chunk], memory_order_relaxed) == state) {
            released += reclaim_slots_in_chunk(segment, leader, chunk);
            /* release: the next owner of the chunk sees that its records are free */
            atomic_store_explicit(&segment->chunks[chunk], 0, memory_order_release);
        }
    }

    /* Free the records of its other threads, and stop when all are found. */
    for (uint32_t i = 1; other_threads > 0 && i < owner_count(segment); i++) {
        if (i != leader && owner_belongs_to_process(segment, i, leader)) {
            reclaim_owner_record(&segment->owners[i]);
            other_threads--;
        }
    }

    /* Free the leader's record last. If this process dies before that, the next one starts
     * again. */
    reclaim_owner_record(&segment->owners[leader]);
    return released;
}

/* Reclaim all that a process had, if it is dead. @return true: it was dead */
static bool reap_if_dead(slotshare *handle, struct reaping_pass *pass, uint32_t leader) {
    const struct segment *segment = &handle->segment;
    struct owner *owner = &segment->owners[leader];
    if (liveness_is_alive(segment, pass->fd, leader)) {
        return false;
    }

    if (!liveness_try_lock_singleton_task(segment, pass->fd, &owner->reaper, handle->leader)) {
        pass->others = true;
        return false;
    }

    /* Check again: another reaper may have freed the record, and a living process may use it. */
    bool is_dead = owner_belongs_to_process(segment, leader, leader) &&
                   !liveness_is_alive(segment, pass->fd, leader);
    if (is_dead) {
        uint32_t released = reclaim_all_of_process(segment, leader, /* dead = */ true);
        atomic_fetch_add_explicit(&segment->header->reaps, 1, memory_order_relaxed);
        atomic_fetch_add_explicit(&segment->header->slots_reaped, released, memory_order_relaxed);
        pass->released += released;
    }

    liveness_unlock_singleton_task(&owner->reaper);
    return is_dead;
}

enum {
    VISITS_PER_PASS = 256, /* the processes to check in one pass */
    VISITS_PER_DEATH = 32, /* reclaiming one process takes as long as checking this many */
    LOCKS_PER_ROUND = 64,  /* in a table up to this size, each round checks all locks */
};

/* Look for dead processes, from where the last pass has ended. To find one lock, the kernel reads
 * all locks of the file, so checking every lock would take quadratic time. So this checks the locks
 * of processes whose pid is gone, and of a part of the others. That is another part in each round
 * of the table.
 * @return false: there are more to check */
static bool reap_dead_processes(slotshare *handle, struct reaping_pass *pass, uint32_t max_visits) {
    const struct segment *segment = &handle->segment;
    const uint32_t table_size = owner_count(segment);
    const uint32_t parts = (table_size + LOCKS_PER_ROUND - 1) / LOCKS_PER_ROUND;

    /* relaxed: if two passes overlap, some records are checked later */
    uint32_t position = atomic_load_explicit(&segment->header->visited, memory_order_relaxed);
    uint32_t visits = 0;
    uint32_t records_left = table_size;

    for (; records_left > 0 && visits < max_visits; records_left--, position++) {
        /* Visit only the leaders of other processes. A leader belongs to its own process. */
        const uint32_t index = position % table_size;
        if (index == 0 || index == handle->leader ||
            !owner_belongs_to_process(segment, index, index)) {
            continue;
        }

        /* position / table_size is the number of the round. So each lock has its turn once in
         * `parts` rounds. A visit that reaps a process counts as several. */
        const bool check_lock =
            (position / table_size + index) % parts == 0 || liveness_seems_dead(segment, index);
        visits += check_lock && reap_if_dead(handle, pass, index) ? VISITS_PER_DEATH : 1;
    }

    atomic_store_explicit(&segment->header->visited, position, memory_order_relaxed);
    return records_left == 0;
}

/* Reclaim slots in chunks without an owner. A process has acquired them just when another one
 * considered it dead. This runs only once per second, because they are rare and it reads every slot
 * record. */
static uint32_t reap_orphaned_slots(const struct segment *segment, uint32_t me) {
    const uint32_t count = slot_count(segment);
    uint32_t released = 0;

    for (uint32_t i = 0; i < count; i++) {
        /* acquire: before the chunk, which has an owner before a slot of it is acquired */
        uint64_t word = atomic_load_explicit(&segment->slots[i].word, memory_order_acquire);
        if (slot_state(word) == SLOT_HELD &&
            atomic_load_explicit(&segment->chunks[i / SLOTS_PER_CHUNK], memory_order_relaxed) ==
                0) {
            released += reclaim_slot(segment, me, i, word);
        }
    }
    return released;
}

/* If the files were removed, close the segment: new files in their place must not be used together
 * with it. */
static void close_segment_if_removed(slotshare *handle) {
    struct stat status;
    const int fd = segment_liveness_probe_fd(&handle->segment);
    if (fd >= 0 && fstat(fd, &status) == 0 && status.st_nlink == 0) {
        segment_mark_closed(&handle->segment);
    }
}

/* Get the descriptor with which a pass probes for locks; pass.fd is -1 if there is none. A
 * process that has no owner record, because all are in use, reaps as a guest. There is one guest
 * at a time, and it must close pass.fd. */
static struct reaping_pass begin_reaping_pass(slotshare *handle) {
    struct reaping_pass pass = {.fd = handle->leader != 0
                                          ? segment_liveness_probe_fd(&handle->segment)
                                          : segment_lock_open(&handle->segment)};

    const bool is_guest = handle->leader == 0;
    if (is_guest && pass.fd >= 0 && lock_try_exclusive(pass.fd, LOCK_GUEST) != 0) {
        close(pass.fd);
        pass = (struct reaping_pass){.fd = -1, .others = true};
    }
    return pass;
}

/* Run one pass over up to `max_visits` processes, and then recount the carried-over connections
 * if that is due. The caller has the handle's mutex.
 * @param is_new_second  also do the work that is due once per second */
static struct reaping_pass reap_with_mutex(slotshare *handle, uint32_t max_visits,
                                           bool is_new_second) {
    struct reaping_pass pass = begin_reaping_pass(handle);
    if (pass.fd >= 0) {
        pass.is_unfinished = !reap_dead_processes(handle, &pass, max_visits);
    }
    if (handle->leader == 0) {
        close_keeping_errno(pass.fd);
        return pass;
    }

    const struct thread *self = pthread_getspecific(handle->key);
    if (is_new_second) {
        if (self != NULL) {
            pass.released += reap_orphaned_slots(&handle->segment, self->owner);
        }
        close_segment_if_removed(handle);
    }
    if (self != NULL && recount_run_if_due(&handle->segment, self->owner)) {
        pass.released++; /* a lower count is as good as a released slot */
    }
    return pass;
}

/* Return whether a second has begun between two times. A second is 1,024 ms here. */
static bool are_in_different_seconds(uint64_t one_ms, uint64_t other_ms) {
    enum { SECOND_MS = 1024 };
    return one_ms / SECOND_MS != other_ms / SECOND_MS;
}

struct reaping_pass reclaim_run_reaping_pass(slotshare *handle) {
    const uint64_t now = clock_coarse();
    /* relaxed: only avoids duplicate work */
    const uint64_t last =
        atomic_load_explicit(&handle->segment.header->reaped, memory_order_relaxed);

    pthread_mutex_lock(&handle->mutex); /* the caller would fail without this pass */
    const struct reaping_pass pass =
        reap_with_mutex(handle, UINT32_MAX, are_in_different_seconds(now, last));
    pthread_mutex_unlock(&handle->mutex);
    return pass;
}

COLD uint32_t handle_reap_dead_processes(slotshare *handle, uint64_t min_ms) {
    _Atomic uint64_t *reaped = &handle->segment.header->reaped;
    uint64_t now = clock_coarse();

    /* Only the process that stores the time does the pass. relaxed throughout: this only avoids
     * duplicate work */
    uint64_t last = atomic_load_explicit(reaped, memory_order_relaxed);
    if (last <= now && now < last + min_ms) {
        return 0;
    }
    if (!atomic_compare_exchange_strong_explicit(reaped, &last, now, memory_order_relaxed,
                                                 memory_order_relaxed)) {
        return 0;
    }
    if (pthread_mutex_trylock(&handle->mutex) != 0) {
        return 0;
    }

    const struct reaping_pass pass =
        reap_with_mutex(handle, VISITS_PER_PASS, are_in_different_seconds(now, last));

    /* Date an unfinished pass back, so that the next one starts after a quarter of min_ms. */
    if (pass.is_unfinished) {
        atomic_compare_exchange_strong_explicit(reaped, &now, now - min_ms * 3 / 4,
                                                memory_order_relaxed, memory_order_relaxed);
    }
    pthread_mutex_unlock(&handle->mutex);
    return pass.released;
}

uint32_t handle_reap_process_if_dead(slotshare *handle, uint32_t leader) {
    pthread_mutex_lock(&handle->mutex);
    struct reaping_pass pass = begin_reaping_pass(handle);

    const bool can_check = pass.fd >= 0 && leader > 0 && leader < owner_count(&handle->segment);
    if (can_check && leader != handle->leader) {
        (void)reap_if_dead(handle, &pass, leader);
    }

    if (handle->leader == 0) {
        close_keeping_errno(pass.fd);
    }
    pthread_mutex_unlock(&handle->mutex);
    return pass.released;
}
