/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Failure detection: which owners of slots are still alive? Timeouts cannot distinguish a dead
 * process from a slow one, so slotshare asks the kernel. Each process holds a lock on the byte of
 * NAME.lock that belongs to its owner record (lock_hold_via_mmap()). If the byte is unlocked, the
 * process is dead and its connections are closed. Other processes can share the lock, to keep the
 * slots beyond its death (slotshare_keep_fd()).
 *
 * A process cannot always open the lock file, for example after its parent has changed its root
 * directory or its user. Others then check its pid instead: whether a process with this pid exists
 * that started before it was recorded. Processes in another pid namespace cannot see that, and test
 * the lock of its *family*: a byte that such processes lock through the descriptor that they have
 * inherited. It stays locked until all processes with that descriptor have exited, so at the latest
 * until the namespace ends.
 *
 * Some tasks must run in one process at a time. They are guarded by a robust try-lock: a word in
 * the segment that names the holder's owner record, and that others may take over once the holder
 * is dead. So the kernel only has to report liveness, and any descriptor of the lock file can ask,
 * even an inherited one.
 */
#include "shm/segment/lock.h"
#include "shm/segment/segment.h"

/**
 * Return the byte of an owner record. Segments at different paths use different bytes. So the
 * kernel's list of locks shows the owners of a segment even after its files were removed.
 */
static inline uint64_t liveness_lock_offset(const struct segment *segment, uint32_t owner) {
    return segment->header->liveness_offset + owner;
}

/** Return where the in-use markers of a segment are: see lock_set_in_use_marker(). */
static inline struct lock_location liveness_marker_location(const struct segment *segment) {
    return (struct lock_location){segment->header->liveness_offset, segment->device};
}

/** Return whether the process with this leader's record is alive; true also if that is unknown.
 * fd: a descriptor of the lock file that has no locks. */
bool liveness_is_alive(const struct segment *segment, int fd, uint32_t leader);

/** Instead of a pid namespace: the slots belong to a descriptor (slotshare_leave()). */
enum { LIVENESS_DETACHED = 1 };

/**
 * Return whether this leader's pid no longer exists, or proves nothing. This is a hint, and takes
 * the same time with any number of processes, while the kernel reads all locks of the file to find
 * one. Only liveness_is_alive() proves a death. It also finds zombies, and dead processes whose pid
 * is used again or is in another namespace.
 */
bool liveness_seems_dead(const struct segment *segment, uint32_t leader);

/** Try to lock a task for this process.
 * @param me the leader's record of this process; OWNER_NOBODY: it has none, but holds LOCK_GUEST
 * @return false: another living process holds the lock */
bool liveness_try_lock_singleton_task(const struct segment *segment, int fd,
                                      _Atomic uint64_t *task_lock, uint32_t me);
void liveness_unlock_singleton_task(_Atomic uint64_t *task_lock);

/** Return the value of owner.process for this process; 0: /proc does not show its namespace. */
uint64_t liveness_process_id(const struct segment *segment);

/**
 * Store in this process's owner record what distinguishes it from later processes with the same
 * pid. Set owner.process and owner.attached first.
 * @param has_family_lock  it has locked the byte of its family
 *                         (liveness_lock_via_inherited_fd()); otherwise it has a lock of its own,
 *                         and other namespaces ask only for that
 */
void liveness_record_identity(const struct segment *segment, struct owner *owner,
                              bool has_family_lock);

/** Lock the byte of this process's family through an inherited descriptor.
 * @param held  keeps it; free it with lock_release()
 * @return 0; -1 and errno. */
int liveness_lock_via_inherited_fd(const struct segment *segment, int fd, struct lock_held *held);

/** Return whether the process of owner.process is alive. fd: as for liveness_is_alive(). */
bool liveness_check_pid(const struct segment *segment, int fd, const struct owner *owner);
