/* SPDX-License-Identifier: MIT */
/*
 * slotshare_take_over(): let a restarted service adopt the slots of its predecessor, which a
 * descriptor from slotshare_keep_fd() has kept counted meanwhile.
 *
 * No slot is released or acquired. The new process gives up its own owner record and adopts that of
 * the predecessor (handle_adopt_exited_process()). So counts and slot identifiers do not change,
 * and the descriptor goes on keeping the slots. If the new process dies halfway, the next one
 * starts over.
 */
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "shm/api/owners/owner.h"
#include "shm/api/owners/reclaim_dead.h"
#include "shm/table/slot.h"

static bool is_same_file(int fd, int other_fd) {
    struct stat status;
    struct stat other_status;
    if (fstat(fd, &status) != 0 || fstat(other_fd, &other_status) != 0) {
        return false;
    }
    return status.st_dev == other_status.st_dev && status.st_ino == other_status.st_ino;
}

static bool process_has_slots(const slotshare *handle) {
    for (uint32_t i = 0; i < slot_count(&handle->segment); i++) {
        if (handle_owns_slot_record(handle, i) &&
            slot_state(atomic_load_explicit(&handle->segment.slots[i].word,
                                            memory_order_relaxed)) != SLOT_FREE) {
            return true;
        }
    }
    return false;
}

/* Mark the slot records of a connection, which has one for each counter.
 * @param is_wanted  has a flag for each of the record_count slot records
 * @return false: this handle does not hold the connection, or it is marked already */
static bool mark_slots_to_keep(const slotshare *handle, slotshare_slot slot, bool *is_wanted,
                               uint32_t record_count) {
    uint32_t record[SLOTSHARE_COUNTERS_MAX];
    if (slot.record >= record_count || !handle_owns_slot_record(handle, (uint32_t)slot.record)) {
        return false;
    }
    if (slot_find_all_of_connection(&handle->segment, slot, record) != SLOTSHARE_OK) {
        return false;
    }
    if (is_wanted[record[0]]) {
        return false; /* the caller has listed this connection twice */
    }

    for (uint32_t i = 0; i <= slot_linked_count(slot.tag); i++) {
        if (record[i] < record_count) {
            is_wanted[record[i]] = true;
        }
    }
    return true;
}

/* Release the other slots, and rebuild the free list, which died with the predecessor. */
static void release_unmarked_slots(slotshare *handle, const bool *is_wanted,
                                   uint32_t record_count) {
    const struct segment *segment = &handle->segment;
    for (uint32_t i = 0; i < record_count; i++) {
        if (is_wanted[i] || !handle_owns_slot_record(handle, i)) {
            continue;
        }

        /* acquire: as for a reaper, the slot's counter was stored before its word */
        const uint64_t word = atomic_load_explicit(&segment->slots[i].word, memory_order_acquire);
        (void)reclaim_slot(segment, handle->leader, i, word);
        handle_push_shared_free_slot(handle, i);
    }
}

/* Keep the listed slots, release all others, and clear the entries that are not valid.
 * @return the number of slots that are kept */
static int keep_listed_slots(slotshare *handle, slotshare_slot *slots, size_t count,
                             bool *is_wanted, uint32_t record_count) {
    int kept_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (mark_slots_to_keep(handle, slots[i], is_wanted, record_count)) {
            kept_count++;
        } else {
            slots[i] = (slotshare_slot){.record = 0, .tag = 0};
        }
    }

    release_unmarked_slots(handle, is_wanted, record_count);
    return kept_count;
}

/* Check the request, and adopt the owner records of the predecessor. This process must have no
 * slots of its own. The caller holds the mutex.
 * @param leader   the predecessor's first owner record
 * @param kept_fd  from lock_copy_fd_kept_in_socket()
 * @return SLOTSHARE_OK; SLOTSHARE_ESTALE also if kept_fd belongs to another lock file */
static int adopt_slots_of_predecessor(slotshare *handle, uint32_t leader, int kept_fd) {
    if (leader == 0 || leader >= owner_count(&handle->segment)) {
        return SLOTSHARE_EINVAL;
    }
    if (leader == handle->leader || process_has_slots(handle)) {
        return SLOTSHARE_EINVAL;
    }

    const int fd = segment_lock_open(&handle->segment);
    if (fd < 0) {
        return errno == ESTALE ? SLOTSHARE_EGONE : SLOTSHARE_ESYSTEM;
    }

    int result = SLOTSHARE_ESTALE;
    if (is_same_file(fd, kept_fd)) {
        result = handle_adopt_exited_process(handle, leader, kept_fd, fd);
    }
    close_keeping_errno(fd);
    return result;
}

int slotshare_take_over(slotshare *handle, int fd, slotshare_slot *slots, size_t count) {
    struct thread *self;
    if (handle == NULL || fd < 0 || (slots == NULL && count > 0)) {
        return SLOTSHARE_EINVAL;
    }

    /* The try-lock on the predecessor's record needs an owner record. */
    int result = handle_get_thread_state(handle, &self);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    const uint32_t record_count = slot_count(&handle->segment);
    bool *is_wanted = calloc(record_count + (size_t)1, sizeof *is_wanted);
    if (is_wanted == NULL) {
        return SLOTSHARE_ESYSTEM;
    }

    /* `fd` is a socket. In it are the predecessor's lock file, and the index of its leader. */
    const uint32_t leader = lock_read_note_kept_in_socket(fd);
    const int kept_fd = lock_copy_fd_kept_in_socket(fd);

    pthread_mutex_lock(&handle->mutex);
    result = SLOTSHARE_EINVAL;
    if (kept_fd >= 0) {
        result = adopt_slots_of_predecessor(handle, leader, kept_fd);
    }
    const int saved_errno = errno;
    if (result == SLOTSHARE_OK) {
        result = keep_listed_slots(handle, slots, count, is_wanted, record_count);
    }
    pthread_mutex_unlock(&handle->mutex);

    close_keeping_errno(kept_fd);
    free(is_wanted);
    errno = saved_errno;
    return result;
}
