/* SPDX-License-Identifier: MIT */
/*
 * Find out whether the process behind an owner record is still alive. A wrong "dead" would free
 * slots whose connections are open, so every doubt counts as alive. The evidence is, in this
 * order:
 *
 * 1. the lock on the record's byte of the lock file;
 * 2. for a process that cannot rely on such a lock, its pid and start time (struct identity);
 * 3. if that pid is in another namespace, the lock of its family (liveness.h).
 *
 * A leader is the first owner record of a process. The try-lock at the end of this file names
 * its holder by that record, so that others can take the lock over once the holder is dead.
 */
#include "shm/segment/liveness.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "conf/base/hash.h"
#include "shm/segment/lock.h"

/* owner.process is {pid namespace:32, pid:32}. */
enum { NAMESPACE_SHIFT = 32 };

/* ---- processes without a lock ---------------------------------------------------------------- */

uint64_t liveness_process_id(const struct segment *segment) {
    if (segment->pid_namespace == 0) {
        return 0;
    }
    return (uint64_t)segment->pid_namespace << NAMESPACE_SHIFT | (uint32_t)getpid();
}

/* Read a process's state, its number of threads and its start time from /proc/PID/stat.
 * @return false: the file cannot be read */
static bool read_proc_stat(pid_t pid, char *state, long *threads, unsigned long long *start) {
    /* The fields, counted from the one after the program's name. In proc(5), they are 3 higher. */
    enum { STATE = 0, THREADS = 17, START = 19, WORDS };
    char path[32];
    char text[1024];
    char *word[WORDS];

    (void)snprintf(path, sizeof path, "/proc/%d/stat", (int)pid);
    if (host_read_file(path, text, sizeof text) <= 0) {
        return false;
    }

    /* Find the last parenthesis, because a program's name can have any character. */
    char *name_end = strrchr(text, ')');
    if (name_end == NULL || !split_into_words(name_end + 1, word, WORDS)) {
        return false;
    }

    *state = word[STATE][0];
    *threads = strtol(word[THREADS], NULL, 10);
    *start = strtoull(word[START], NULL, 10);
    return true;
}

/* Does /proc show the pid namespace of this process? It can be mounted from another one. */
static bool proc_shows_own_pid_namespace(void) {
    char text[32] = "";
    const ssize_t length = readlink("/proc/self", text, sizeof text - 1);
    return length > 0 && strtol(text, NULL, 10) == (long)getpid();
}

/* Return the CLOCK_BOOTTIME in ticks, as /proc has it; 0: unknown. */
static uint64_t boot_time_in_ticks(void) {
    struct timespec now;
    const long ticks_per_s = sysconf(_SC_CLK_TCK);
    if (ticks_per_s <= 0 || clock_gettime(CLOCK_BOOTTIME, &now) != 0) {
        return 0;
    }

    const uint64_t ns_per_tick = 1000000000 / (uint64_t)ticks_per_s;
    return (uint64_t)now.tv_sec * (uint64_t)ticks_per_s + (uint64_t)now.tv_nsec / ns_per_tick;
}

/* ---- the identity of a process in its record ---- */

/* A copy of the fields of struct owner with the same names. */
struct identity {
    uint64_t process;
    uint64_t attached;
    uint64_t family;
    /* boot_time_in_ticks() when this was recorded. A process that reuses the pid starts later. */
    uint64_t started;
};

/* Return the checksum that owner.seal has if all fields of the identity belong together. */
static uint64_t seal_of_identity(const struct identity *identity) {
    return hash_pair(hash_pair(identity->process, identity->attached),
                     hash_pair(identity->started, identity->family));
}

/* Copy the identity from an owner record.
 * @return false: only `process` is valid, because the other fields were written by a program
 *         that does not know all of them, or are just being written */
static bool read_process_identity(const struct owner *owner, struct identity *out) {
    /* acquire: `attached` was stored before it. The others are valid if the seal is. */
    out->process = atomic_load_explicit(&owner->process, memory_order_acquire);
    out->attached = atomic_load_explicit(&owner->attached, memory_order_relaxed);
    out->started = atomic_load_explicit(&owner->started, memory_order_relaxed);
    out->family = atomic_load_explicit(&owner->family, memory_order_relaxed);
    return atomic_load_explicit(&owner->seal, memory_order_relaxed) == seal_of_identity(out);
}

void liveness_record_identity(const struct segment *segment, struct owner *owner,
                              bool has_family_lock) {
    struct identity identity;
    atomic_store_explicit(&owner->started, boot_time_in_ticks(), memory_order_relaxed);
    atomic_store_explicit(&owner->family, has_family_lock ? segment->family : 0,
                          memory_order_relaxed);

    (void)read_process_identity(owner, &identity);
    atomic_store_explicit(&owner->seal, seal_of_identity(&identity), memory_order_relaxed);
}

/* ---- families ---- */

/* The family is a random number. The shift makes it fit into the bytes from LOCK_FAMILIES on. */
static uint64_t family_lock_offset(uint64_t family) {
    enum { UNUSED_BITS = 3 };
    return LOCK_FAMILIES + (family >> UNUSED_BITS);
}

int liveness_lock_via_inherited_fd(const struct segment *segment, int fd, struct lock_held *held) {
    if (lock_try_shared(fd, family_lock_offset(segment->family)) != 0) {
        return -1;
    }
    return lock_hold_via_mmap(fd, held);
}

/* Return whether a process is alive whose pid may not be visible from here, and which has no lock
 * of its own any more. */
static bool is_alive_in_other_namespace(const struct segment *segment, int fd,
                                        const struct identity *identity) {
    if (identity->family == 0) {
        /* Without /proc, this process does not know its namespace. That can be the same one. */
        const pid_t pid = (pid_t)(uint32_t)identity->process;
        return segment->pid_namespace == 0 && (kill(pid, 0) == 0 || errno != ESRCH);
    }

    /* A process of this process's family has the same descriptor, which does not show its own
     * locks. So it counts as alive, as it does if there is no descriptor to ask with. */
    return identity->family == segment->family || fd < 0 ||
           lock_range_is_held(fd, family_lock_offset(identity->family), 1) != 0;
}

bool liveness_check_pid(const struct segment *segment, int fd, const struct owner *owner) {
    struct identity identity;
    const bool is_complete = read_process_identity(owner, &identity);
    const pid_t pid = (pid_t)(uint32_t)identity.process;
    char state = '?';
    long threads = 0;
    unsigned long long start = 0;

    if (identity.process == 0) {
        return false; /* the record names no process */
    }

    /* The pid means nothing here if it is from another namespace, or from one that is unknown. */
    if (segment->pid_namespace == 0 ||
        identity.process >> NAMESPACE_SHIFT != segment->pid_namespace) {
        return !is_complete || is_alive_in_other_namespace(segment, fd, &identity);
    }

    if (kill(pid, 0) != 0 && errno == ESRCH) {
        return false;
    }

    /* The pid exists, but can be a zombie or a later process. If that cannot be checked, it counts
     * as alive. */
    if (!proc_shows_own_pid_namespace() || !read_proc_stat(pid, &state, &threads, &start)) {
        return true;
    }

    /* A zombie closes its files when its last thread ends. */
    if ((state == 'Z' || state == 'X') && threads <= 1) {
        return false;
    }
    /* A process that has started after the record was written has only reused the pid. */
    return !is_complete || identity.started == 0 || start <= identity.started;
}

bool liveness_is_alive(const struct segment *segment, int fd, uint32_t leader) {
    const struct owner *owner = owner_at(segment, leader);
    if (fd < 0 || lock_range_is_held(fd, liveness_lock_offset(segment, leader), 1) != 0) {
        return true;
    }
    return owner != NULL && liveness_check_pid(segment, fd, owner);
}

bool liveness_seems_dead(const struct segment *segment, uint32_t leader) {
    const struct owner *owner = &segment->owners[leader];
    /* relaxed: only a hint */
    const uint32_t pid_namespace =
        atomic_load_explicit(&owner->pid_namespace, memory_order_relaxed);
    const pid_t pid = (pid_t)atomic_load_explicit(&owner->pid, memory_order_relaxed);

    /* Test the pid with getpgid() and not with kill(), because security modules log each kill()
     * that they refuse. */
    return pid_namespace == LIVENESS_DETACHED ||
           (pid_namespace != 0 && pid_namespace == segment->pid_namespace && getpgid(pid) < 0 &&
            errno == ESRCH);
}

/* ---- try-locks: {generation of the holder's owner record:32, its index:32}; 0: free ---------- */

enum { GENERATION_SHIFT = 32 };

/* The word of a holder without an owner record, which holds LOCK_GUEST instead. */
#define GUEST (UINT64_MAX << GENERATION_SHIFT)

/* Return the word with which the owner record `me` holds a try-lock. */
static uint64_t lock_word_for_owner(const struct segment *segment, uint32_t me) {
    return me == OWNER_NOBODY ? GUEST
                              : (uint64_t)owner_generation(atomic_load_explicit(
                                    &segment->owners[me].state, memory_order_relaxed))
                                        << GENERATION_SHIFT |
                                    me;
}

static bool lock_holder_is_alive(const struct segment *segment, int fd, uint64_t holder) {
    if (holder == GUEST) {
        return lock_range_is_held(fd, LOCK_GUEST, 1) != 0;
    }

    const struct owner *owner = owner_at(segment, (uint32_t)holder);
    if (owner == NULL) {
        return false;
    }

    /* The record must still belong to the process that took the lock. */
    uint64_t state = atomic_load_explicit(&owner->state, memory_order_acquire);
    return owner_kind(state) != OWNER_FREE &&
           owner_generation(state) == holder >> GENERATION_SHIFT &&
           liveness_is_alive(segment, fd, (uint32_t)holder);
}

bool liveness_try_lock_singleton_task(const struct segment *segment, int fd,
                                      _Atomic uint64_t *task_lock, uint32_t me) {
    /* acquire: the changes of the last holder are visible */
    uint64_t holder = atomic_load_explicit(task_lock, memory_order_acquire);
    if (holder != 0 && lock_holder_is_alive(segment, fd, holder)) {
        return false;
    }

    return atomic_compare_exchange_strong_explicit(task_lock, &holder,
                                                   lock_word_for_owner(segment, me),
                                                   memory_order_acq_rel, memory_order_relaxed);
}

void liveness_unlock_singleton_task(_Atomic uint64_t *task_lock) {
    atomic_store_explicit(task_lock, 0, memory_order_release);
}
