/* SPDX-License-Identifier: MIT */
/*
 * Register processes and threads as owners of slots, so that others can reclaim their slots when
 * they die (reclaim_dead.h).
 *
 * Each thread that acquires slots has an owner record in the segment. The first record of a
 * process is its leader, and the others name that one. Record 0 is never used, so 0 means none.
 *
 * A process shows that it is alive in one of four modes (liveness.h):
 *
 *   mode             when                            handle.liveness_lock  owner.process  identity
 *   mapped lock      normally                        the leader's byte     0              no
 *   descriptor lock  a mapping may not keep a lock   the leader's byte     its id         recorded
 *   pid and family   it cannot open the lock file    the family's byte     its id         recorded
 *   pid alone        nor lock the family's byte      no lock               its id         no
 *
 * The claim of the leader's record sets owner.process to 0 if it has a lock, and otherwise to the
 * id. publish_liveness_by_lock() or publish_liveness_by_pid() then completes the mode.
 *
 * A thread attaches at its first call. When the thread ends, its record stays with the process, for
 * the next thread. A process that was wrongly taken for dead finds its records changed, and
 * attaches again. handle.leader is 0 while the process is not attached. A thread's data is reset
 * when its record is found changed, or at once by forget_records_of_threads() or after a fork.
 */
#include "shm/api/owners/owner.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "shm/api/owners/reclaim_dead.h"
#include "shm/segment/atomic_copy.h"
#include "shm/segment/liveness.h"
#include "shm/segment/lock.h"
#include "shm/table/capacity.h"
#include "shm/table/counter.h"
#include "shm/table/hot.h"
#include "shm/table/slot.h"

/* The results of attach_to_owner_record(), besides -1 and errno. They are those of
 * lock_try_exclusive(), which it passes on. */
enum { RECORD_ATTACHED = 0, RECORD_TAKEN = LOCK_IS_TAKEN };

/* ---- attaching ------------------------------------------------------------------------------- */

_Thread_local struct thread_cache handle_cache;

/* Describe this process in an owner record. relaxed: the values are only displayed, or are
 * hints. */
static void describe_process_in_record(const struct segment *segment, struct owner *owner) {
    char command[16] = {0};
    if (host_read_file("/proc/self/comm", command, sizeof command) <= 0) {
        (void)prctl(PR_GET_NAME, command); /* without /proc, use the name of the thread */
    }
    command[strcspn(command, "\n")] = '\0';

    atomic_copy_store(owner->command, command, sizeof command);
    atomic_store_explicit(&owner->pid_namespace, segment->pid_namespace, memory_order_relaxed);
    atomic_store_explicit(&owner->pid, (uint32_t)getpid(), memory_order_relaxed);
    atomic_store_explicit(&owner->attached, clock_boot(), memory_order_relaxed);
    atomic_store_explicit(&owner->waiting, NONE, memory_order_relaxed);
}

/* Claim a free record for this process.
 * @param leader  the process's first record; 0: this record becomes that */
static bool claim_owner_record(const struct segment *segment, uint32_t index, uint32_t leader,
                               enum owner_kind kind) {
    struct owner *owner = &segment->owners[index];
    uint64_t state = atomic_load_explicit(&owner->state, memory_order_acquire);
    if (owner_kind(state) != OWNER_FREE) {
        return false;
    }

    uint64_t claimed =
        pack_owner_state(owner_generation(state) + 1, leader != 0 ? leader : index, kind);
    /* acquire: the record is visible as its last user's recovery left it. seq_cst: the claim comes
     * before any acquire reads the limits generation, see segment_mark_closed(). */
    return atomic_compare_exchange_strong_explicit(&owner->state, &state, claimed,
                                                   memory_order_seq_cst, memory_order_relaxed);
}

/* Attach without a lock, by writing into a free record which process this is. */
static bool claim_owner_record_by_pid(slotshare *handle, uint32_t index) {
    struct segment *segment = &handle->segment;
    struct owner *owner = &segment->owners[index];
    uint64_t own_id = liveness_process_id(segment);
    uint64_t previous_id = atomic_load_explicit(&owner->process, memory_order_acquire);
    if (liveness_check_pid(segment, segment_liveness_probe_fd(segment), owner)) {
        return false; /* another process is taking this record */
    }

    /* Store the time first, because it distinguishes this process from an earlier one with the same
     * pid. */
    atomic_store_explicit(&owner->attached, clock_boot(), memory_order_relaxed);
    if (!atomic_compare_exchange_strong_explicit(&owner->process, &previous_id, own_id,
                                                 memory_order_acq_rel, memory_order_relaxed)) {
        return false;
    }

    /* Now take the record itself. If that fails, remove this process's name again. */
    if (!claim_owner_record(segment, index, /* leader = */ 0, handle->kind)) {
        atomic_compare_exchange_strong_explicit(&owner->process, &own_id, 0, memory_order_release,
                                                memory_order_relaxed);
        return false;
    }

    atomic_store_explicit(&owner->process, own_id, memory_order_release);
    return true;
}

/* Take the lock first, and then the record, because a record whose leader has no lock looks dead.
 * @param fd  of the lock file; -1: attach by pid instead
 * @return RECORD_ATTACHED; RECORD_TAKEN: another process has it; -1 and errno */
static int attach_to_owner_record(slotshare *handle, int fd, uint32_t index) {
    const struct segment *segment = &handle->segment;
    uint64_t state = atomic_load_explicit(&segment->owners[index].state, memory_order_relaxed);
    if (owner_kind(state) != OWNER_FREE) {
        return RECORD_TAKEN;
    }
    if (fd < 0) {
        return claim_owner_record_by_pid(handle, index) ? RECORD_ATTACHED : RECORD_TAKEN;
    }

    int lock_result = lock_try_exclusive(fd, liveness_lock_offset(segment, index));
    if (lock_result != 0) {
        return lock_result;
    }
    if (!claim_owner_record(segment, index, /* leader = */ 0, handle->kind)) {
        lock_unlock_byte(fd, liveness_lock_offset(segment, index));
        return RECORD_TAKEN;
    }

    atomic_store_explicit(&segment->owners[index].process, 0, memory_order_relaxed);

    /* Make the lock a shared one, for slotshare_keep_fd(). If that fails, the record stays
     * claimed, and looks dead once the caller has closed `fd`. */
    return lock_try_shared(fd, liveness_lock_offset(segment, index));
}

/* The first records are only for the bridge. */
static uint32_t first_usable_owner_record(const slotshare *handle) {
    return handle->kind == OWNER_BRIDGE ? 1 : 1 + OWNERS_BRIDGE;
}

/* Find a record for the leader of this process. Workers begin their search at a place that depends
 * on their pid. */
static int claim_free_owner_record(slotshare *handle, int fd) {
    const uint32_t first = first_usable_owner_record(handle);
    const uint32_t end = owner_count(&handle->segment);
    const uint32_t count = end > first ? end - first : 0; /* 0 only in a damaged segment */
    const uint32_t start = handle->kind == OWNER_BRIDGE ? 0 : (uint32_t)getpid();

    for (uint32_t i = 0; i < count; i++) {
        const uint32_t index = first + (start % count + i) % count;
        const int result = attach_to_owner_record(handle, fd, index);
        if (result == RECORD_ATTACHED) {
            handle->leader = index;
            return SLOTSHARE_OK;
        }
        if (result < 0) {
            return SLOTSHARE_ESYSTEM;
        }
    }
    return SLOTSHARE_EOWNERS;
}

/* Return whether the lock file still exists, and this process can attach by its pid instead of a
 * lock. That is for a process that cannot open the file, because it has changed its root directory
 * or user since it opened the segment, or has no descriptor left. */
static bool can_attach_by_pid(slotshare *handle) {
    struct stat status;
    const int fd = segment_liveness_probe_fd(&handle->segment);
    const bool file_exists = fd >= 0 && fstat(fd, &status) == 0 && status.st_nlink > 0;

    return file_exists && liveness_process_id(&handle->segment) != 0;
}

static bool lock_depends_on_descriptor(const slotshare *handle) {
    return handle->liveness_lock.kept.inode != 0;
}

/* The program can close a descriptor, so if the lock depends on one, name the process, too. */
static void publish_liveness_by_lock(slotshare *handle, struct owner *leader) {
    const struct segment *segment = &handle->segment;
    if (lock_depends_on_descriptor(handle)) {
        /* release: as in claim_owner_record_by_pid() */
        atomic_store_explicit(&leader->process, liveness_process_id(segment), memory_order_release);
        liveness_record_identity(segment, leader, /* has_family_lock = */ false);
    }
}

/* Without the lock of its family, processes in other pid namespaces never take this one for dead.
 */
static void publish_liveness_by_pid(slotshare *handle, struct owner *leader) {
    const struct segment *segment = &handle->segment;
    const int probe_fd = segment_liveness_probe_fd(&handle->segment);
    if (liveness_lock_via_inherited_fd(segment, probe_fd, &handle->liveness_lock) == 0) {
        liveness_record_identity(segment, leader, /* has_family_lock = */ true);
    }
}

/* Write into the leader's record how others can find out that this process is alive. */
static void publish_liveness_info(slotshare *handle, bool has_lock) {
    const struct segment *segment = &handle->segment;
    struct owner *leader = &segment->owners[handle->leader];
    describe_process_in_record(segment, leader);

    if (has_lock) {
        publish_liveness_by_lock(handle, leader);
    } else {
        publish_liveness_by_pid(handle, leader);
    }

    lock_set_in_use_marker(liveness_marker_location(segment), &handle->liveness_lock.marker);
}

/* Keep what proves that this process is alive.
 * @param fd  has the lock of its record; -1: it could not get one */
static int hold_liveness_lock(slotshare *handle, int fd) {
    if (fd >= 0 && lock_hold_via_mmap(fd, &handle->liveness_lock) != 0) {
        const int saved_errno = errno;
        reclaim_owner_record(&handle->segment.owners[handle->leader]);
        handle->leader = 0;
        errno = saved_errno;
        return SLOTSHARE_ESYSTEM;
    }

    publish_liveness_info(handle, /* has_lock = */ fd >= 0);
    return SLOTSHARE_OK;
}

/* Make this process an owner, if it is not one. The caller holds the mutex.
 * @return SLOTSHARE_OK, SLOTSHARE_EOWNERS, SLOTSHARE_EGONE, SLOTSHARE_ESYSTEM. */
static int register_process_as_owner(slotshare *handle) {
    if (handle->leader != 0) {
        return SLOTSHARE_OK;
    }

    int fd = segment_lock_open(&handle->segment);
    int saved_errno = errno;
    if (fd < 0 && !can_attach_by_pid(handle)) {
        errno = saved_errno;
        return saved_errno == ESTALE ? SLOTSHARE_EGONE : SLOTSHARE_ESYSTEM;
    }

    int result = claim_free_owner_record(handle, fd);
    if (result == SLOTSHARE_OK) {
        result = hold_liveness_lock(handle, fd);
        saved_errno = errno;
    }

    /* Close the descriptor only now, because a record in use without a lock would look dead. */
    close_keeping_errno(fd);
    if (result == SLOTSHARE_OK) {
        handle->state = atomic_load_explicit(&handle->segment.owners[handle->leader].state,
                                             memory_order_relaxed);
        /* Open the descriptor for probes while this process can still open the file. */
        (void)segment_liveness_probe_fd(&handle->segment);
    }

    errno = saved_errno;
    return result;
}

void handle_flush_acquire_statistic(slotshare *handle, struct thread *self) {
    if (self->uncounted != 0) {
        /* relaxed: a statistic. It needs an atomic add, because a thread that ends no longer has a
         * slot that keeps others from counting at the same time. */
        atomic_fetch_add_explicit(&handle->segment.counters[self->uncounted_counter - 1].takes,
                                  self->uncounted, memory_order_relaxed);
        self->uncounted = 0;
    }
}

void handle_detach(slotshare *handle) {
    if (handle->leader != 0) {
        for (struct thread *thread = handle->threads; thread != NULL; thread = thread->next) {
            handle_flush_acquire_statistic(handle, thread);
        }

        (void)reclaim_all_of_process(&handle->segment, handle->leader, /* dead = */ false);
        handle->leader = 0;
    }
    lock_release(&handle->liveness_lock);
}

static bool record_has_thread(const slotshare *handle, uint32_t record) {
    for (const struct thread *thread = handle->threads; thread != NULL; thread = thread->next) {
        if (thread->owner == record) {
            return true;
        }
    }
    return false;
}

/* Get an owner record for a thread, from the first of three sources that has one. `record` is 0
 * until then. The caller holds the mutex.
 * @return SLOTSHARE_OK, SLOTSHARE_EOWNERS */
static int assign_owner_record(slotshare *handle, struct thread *thread) {
    /* The first thread uses the leader's record. */
    uint32_t record = record_has_thread(handle, handle->leader) ? 0 : handle->leader;

    /* The next ones use those that came from a predecessor (handle_adopt_exited_process()). */
    for (uint32_t i = 1; record == 0 && i < owner_count(&handle->segment); i++) {
        const bool is_spare = owner_belongs_to_process(&handle->segment, i, handle->leader) &&
                              !record_has_thread(handle, i);
        record = is_spare ? i : 0;
    }

    /* Otherwise claim a free record. */
    for (uint32_t i = first_usable_owner_record(handle);
         record == 0 && i < owner_count(&handle->segment); i++) {
        if (claim_owner_record(&handle->segment, i, handle->leader, handle->kind)) {
            record = i;
            describe_process_in_record(&handle->segment, &handle->segment.owners[i]);
        }
    }
    if (record == 0) {
        return SLOTSHARE_EOWNERS;
    }

    thread->owner = record;
    thread->state =
        atomic_load_explicit(&handle->segment.owners[record].state, memory_order_relaxed);
    return SLOTSHARE_OK;
}

/* Return the data of a thread that has ended, or new data. */
static struct thread *reuse_or_create_thread_state(slotshare *handle) {
    for (struct thread *thread = handle->threads; thread != NULL; thread = thread->next) {
        if (!thread->busy) {
            return thread;
        }
    }

    struct thread *thread = calloc(1, sizeof *thread);
    if (thread == NULL) {
        return NULL;
    }

    thread->next = handle->threads;
    handle->threads = thread;
    return thread;
}

static void reset_thread_state(struct thread *thread) {
    thread->owner = OWNER_NOBODY;
    thread->state = UINT64_MAX; /* matches no record */
    thread->stashed = 0;
    thread->uncounted = 0;
}

static void forget_records_of_threads(slotshare *handle) {
    for (struct thread *thread = handle->threads; thread != NULL; thread = thread->next) {
        reset_thread_state(thread);
    }
}

/* Empty the list of free slot records, when the process no longer has their owner records. */
static void forget_free_slot_records(slotshare *handle) {
    atomic_store_explicit(&handle->free_slots, 0, memory_order_relaxed);
}

/* Return whether another process has considered this one dead, and has released its slots. */
static bool was_taken_for_dead(const slotshare *handle) {
    const struct owner *leader = &handle->segment.owners[handle->leader];
    return handle->leader != 0 &&
           atomic_load_explicit(&leader->state, memory_order_relaxed) != handle->state;
}

/* Unlike handle_detach(), this frees no records, because the other process has done that. */
static void forget_lost_attachment(slotshare *handle) {
    lock_release(&handle->liveness_lock);
    handle->leader = 0;
    forget_free_slot_records(handle);
}

/* Give the calling thread its data and an owner record. The caller holds the mutex.
 * @param out  the thread's data if it has any, or NULL; set on success */
static int register_thread_as_owner(slotshare *handle, struct thread **out) {
    if (was_taken_for_dead(handle)) {
        forget_lost_attachment(handle);
    }

    int result = register_process_as_owner(handle);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    struct thread *thread = *out != NULL ? *out : reuse_or_create_thread_state(handle);
    if (thread == NULL) {
        errno = ENOMEM;
        return SLOTSHARE_ESYSTEM;
    }

    if (!handle_thread_owns_record(handle, thread)) {
        reset_thread_state(thread);
    }
    if (thread->owner == OWNER_NOBODY) {
        result = assign_owner_record(handle, thread);
    }

    if (result == SLOTSHARE_OK) {
        int error = pthread_setspecific(handle->key, thread);
        if (error != 0) {
            errno = error;
            return SLOTSHARE_ESYSTEM;
        }

        thread->busy = true;
        thread->user = pthread_self();
        thread->held = (uint32_t)pack_slot_word(thread->owner, /* seq = */ 0, SLOT_HELD);
        *out = thread;
    }
    return result;
}

static int register_thread_under_mutex(slotshare *handle, struct thread **out) {
    pthread_mutex_lock(&handle->mutex);
    const int result = register_thread_as_owner(handle, out);
    pthread_mutex_unlock(&handle->mutex);
    return result;
}

/* If all records are in use, reclaim those of dead processes, which use them even without slots. If
 * others are reclaiming some, wait for them, but only for a limited time, because they can be
 * stopped. Then let the table grow. */
static int register_thread_or_reap_dead(slotshare *handle, struct thread **out) {
    const struct timespec pause = {.tv_nsec = LOCK_PAUSE_MS * 1000000L};
    int result = register_thread_under_mutex(handle, out);
    capacity_errno = 0; /* so that slotshare_strerror() reports no earlier failure to grow */

    for (int waited_ms = 0; result == SLOTSHARE_EOWNERS; waited_ms += LOCK_PAUSE_MS) {
        const uint32_t table_size = owner_count(&handle->segment);
        const bool others_are_reaping = reclaim_run_reaping_pass(handle).others;

        result = register_thread_under_mutex(handle, out);
        if (result != SLOTSHARE_EOWNERS) {
            break;
        }

        if (others_are_reaping && waited_ms < LOCK_WAIT_MS) {
            (void)nanosleep(&pause, NULL);
        } else if (!capacity_grow_owner_table(&handle->segment, table_size)) {
            break;
        }
    }
    return result;
}

COLD int handle_get_thread_state_slow(slotshare *handle, struct thread **out) {
    if (handle->segment.read_only) {
        return SLOTSHARE_EREADONLY;
    }

    struct thread *self = pthread_getspecific(handle->key);
    if (self == NULL || !handle_thread_owns_record(handle, self)) {
        const int result = register_thread_or_reap_dead(handle, &self);
        if (result != SLOTSHARE_OK) {
            return result;
        }
    }

    handle_cache = (struct thread_cache){.serial = handle->serial, .thread = self};
    *out = self;
    return SLOTSHARE_OK;
}

void handle_forget_thread(slotshare *handle, const void *data) {
    pthread_mutex_lock(&handle->mutex);
    for (struct thread *thread = handle->threads; thread != NULL; thread = thread->next) {
        /* If `data` was freed, another thread can have got the same address. */
        if (thread == data && thread->busy && pthread_equal(thread->user, pthread_self())) {
            handle_flush_acquire_statistic(handle, thread);
            thread->busy = false; /* the process keeps the record and its slots */
        }
    }
    pthread_mutex_unlock(&handle->mutex);
}

void handle_reset_after_fork(slotshare *handle) {
    lock_forget_after_fork(&handle->liveness_lock);
    handle->segment.pid_namespace = host_pid_namespace();
    handle->leader = 0;
    forget_free_slot_records(handle);

    for (struct thread *thread = handle->threads; thread != NULL; thread = thread->next) {
        thread->busy = false;
        reset_thread_state(thread);
    }

    /* Forget the data of the calling thread, too, because another thread can be the first to
     * attach, and then gets that data. */
    handle_cache = (struct thread_cache){0};
    (void)pthread_setspecific(handle->key, NULL);
}

/* ---- succeeding another process -------------------------------------------------------------- */

int handle_adopt_exited_process(slotshare *handle, uint32_t leader, int kept_fd, int new_fd) {
    struct segment *segment = &handle->segment;
    struct owner *owner = &segment->owners[leader];
    struct lock_held liveness_lock = {0};

    /* acquire: as in owner_belongs_to_process(). The kept lock prevents the record from being
     * freed. */
    const uint64_t state = atomic_load_explicit(&owner->state, memory_order_acquire);
    if (owner_kind(state) != handle->kind || owner_leader(state) != leader) {
        return SLOTSHARE_ESTALE;
    }

    /* The try-lock excludes another successor until this one has its own lock. A probe through
     * `kept_fd` does not see the lock of `kept_fd` itself, so it finds a predecessor that still
     * runs. */
    if (!liveness_try_lock_singleton_task(segment, segment_liveness_probe_fd(segment),
                                          &owner->reaper, handle->leader)) {
        errno = EBUSY;
        return SLOTSHARE_ESYSTEM;
    }

    const bool predecessor_is_alive = liveness_is_alive(segment, kept_fd, leader);
    const bool has_lock = !predecessor_is_alive &&
                          lock_try_shared(new_fd, liveness_lock_offset(segment, leader)) == 0 &&
                          lock_hold_via_mmap(new_fd, &liveness_lock) == 0;
    liveness_unlock_singleton_task(&owner->reaper);
    if (!has_lock) {
        errno = predecessor_is_alive ? EBUSY : errno;
        return SLOTSHARE_ESYSTEM;
    }

    /* Give up the records that this process has had until now. */
    handle_detach(handle);
    forget_free_slot_records(handle);
    forget_records_of_threads(handle);

    /* Finish what the predecessor's threads were doing, and make their records ours. */
    for (uint32_t i = 1; i < owner_count(segment); i++) {
        if (owner_belongs_to_process(segment, i, leader)) {
            slot_recover(segment, i);
            counter_recover_interrupted_insert(segment, i);
            reclaim_wait_of_owner(segment, &segment->owners[i]);
            describe_process_in_record(segment, &segment->owners[i]);
        }
    }

    handle->leader = leader;
    handle->state = state;
    handle->liveness_lock = liveness_lock;

    /* relaxed: the lock shows that this process lives, so the predecessor's pid is irrelevant */
    atomic_store_explicit(&owner->process, 0, memory_order_relaxed);
    publish_liveness_info(handle, /* has_lock = */ true);
    return SLOTSHARE_OK;
}
