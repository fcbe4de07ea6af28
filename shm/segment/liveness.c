/* SPDX-License-Identifier: MIT */
/*
 * Find out whether the process behind an owner record is still alive, by its file lock or its pid.
 * Also a try-lock that survives the death of its holder. liveness.h explains both.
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

/* ---- processes without a lock ---------------------------------------------------------------- */

uint64_t liveness_process_id(const struct segment *segment) {
    return segment->pid_namespace == 0
               ? 0
               : (uint64_t)segment->pid_namespace << 32 | (uint32_t)getpid();
}

/* Read /proc/PID/stat. @return false: it cannot be read. */
static bool read_proc_stat(pid_t pid, char *state, long *threads, unsigned long long *start) {
    enum { STATE = 0, THREADS = 17, START = 19, WORDS }; /* after the name; proc(5) adds 3 */
    char path[32], text[1024], *word[WORDS];
    (void)snprintf(path, sizeof path, "/proc/%d/stat", (int)pid);
    if (host_read_file(path, text, sizeof text) <= 0) {
        return false;
    }
    char *after = strrchr(text, ')'); /* a program's name can have any character */
    if (after == NULL || !split_into_words(after + 1, word, WORDS)) {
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
    const long ticks = sysconf(_SC_CLK_TCK);
    if (ticks <= 0 || clock_gettime(CLOCK_BOOTTIME, &now) != 0) {
        return 0;
    }
    return (uint64_t)now.tv_sec * (uint64_t)ticks +
           (uint64_t)now.tv_nsec / (1000000000 / (uint64_t)ticks);
}

/* ---- the description of a process in its record ---- */

struct description {
    uint64_t process, attached, family;
    uint64_t started; /* boot_time_in_ticks() when it was described: a later process with its pid
                         started later */
};

static uint64_t identity_checksum(const struct description *description) {
    return hash_pair(hash_pair(description->process, description->attached),
                     hash_pair(description->started, description->family));
}

/* @return false: written by a program that does not know these fields, or just being written */
static bool read_process_identity(const struct owner *owner, struct description *out) {
    /* acquire: `attached` was stored before it. The others are valid if the seal is. */
    out->process = atomic_load_explicit(&owner->process, memory_order_acquire);
    out->attached = atomic_load_explicit(&owner->attached, memory_order_relaxed);
    out->started = atomic_load_explicit(&owner->started, memory_order_relaxed);
    out->family = atomic_load_explicit(&owner->family, memory_order_relaxed);
    return atomic_load_explicit(&owner->seal, memory_order_relaxed) == identity_checksum(out);
}

void liveness_record_identity(const struct segment *segment, struct owner *owner, bool family) {
    struct description mine;
    atomic_store_explicit(&owner->started, boot_time_in_ticks(), memory_order_relaxed);
    atomic_store_explicit(&owner->family, family ? segment->family : 0, memory_order_relaxed);
    (void)read_process_identity(owner, &mine);
    atomic_store_explicit(&owner->seal, identity_checksum(&mine), memory_order_relaxed);
}

/* ---- families ---- */

static uint64_t inherited_lock_offset(uint64_t family) {
    return LOCK_FAMILIES + (family >> 3);
}

int liveness_lock_via_inherited_fd(const struct segment *segment, int fd, struct lock_held *held) {
    return lock_try_shared(fd, inherited_lock_offset(segment->family)) == 0
               ? lock_hold_via_mmap(fd, held)
               : -1;
}

/* Is a process alive that may not be visible from here? It has no lock of its own any more. */
static bool is_alive_in_other_namespace(const struct segment *segment, int fd,
                                        const struct description *description) {
    if (description->family == 0) {
        /* Without /proc, this process does not know its namespace. It can be the same. */
        const pid_t pid = (pid_t)(uint32_t)description->process;
        return segment->pid_namespace == 0 && (kill(pid, 0) == 0 || errno != ESRCH);
    }
    /* Our own family has the same descriptor, which does not show its own locks. */
    return description->family == segment->family || fd < 0 ||
           lock_range_is_held(fd, inherited_lock_offset(description->family), 1) != 0;
}

bool liveness_check_pid(const struct segment *segment, int fd, const struct owner *owner) {
    struct description description;
    const bool sealed = read_process_identity(owner, &description);
    const pid_t pid = (pid_t)(uint32_t)description.process;
    char state = '?';
    long threads = 0;
    unsigned long long start = 0;
    if (description.process == 0) {
        return false;
    }
    if (segment->pid_namespace == 0 || description.process >> 32 != segment->pid_namespace) {
        return !sealed || is_alive_in_other_namespace(segment, fd, &description);
    }
    if (kill(pid, 0) != 0 && errno == ESRCH) {
        return false;
    }
    if (!proc_shows_own_pid_namespace() || !read_proc_stat(pid, &state, &threads, &start)) {
        return true;
    }
    /* A zombie closes its files when its last thread ends. */
    if ((state == 'Z' || state == 'X') && threads <= 1) {
        return false;
    }
    return !sealed || description.started == 0 || start <= description.started;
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
    const uint32_t pids = atomic_load_explicit(&owner->pid_namespace, memory_order_relaxed);
    const pid_t pid = (pid_t)atomic_load_explicit(&owner->pid, memory_order_relaxed);
    /* Not kill(), because security modules log each refusal. */
    return pids == LIVENESS_DETACHED ||
           (pids != 0 && pids == segment->pid_namespace && getpgid(pid) < 0 && errno == ESRCH);
}

/* ---- claims: {generation of the owner record:32, its index:32}; 0: free ---------------------- */

#define GUEST (UINT64_MAX << 32)

static uint64_t lock_word_for_owner(const struct segment *segment, uint32_t me) {
    return me == OWNER_NOBODY ? GUEST
                              : (uint64_t)owner_generation(atomic_load_explicit(
                                    &segment->owners[me].state, memory_order_relaxed))
                                        << 32 |
                                    me;
}

static bool lock_holder_is_alive(const struct segment *segment, int fd, uint64_t claim) {
    if (claim == GUEST) {
        return lock_range_is_held(fd, LOCK_GUEST, 1) != 0;
    }
    const struct owner *owner = owner_at(segment, (uint32_t)claim);
    if (owner == NULL) {
        return false;
    }
    uint64_t state = atomic_load_explicit(&owner->state, memory_order_acquire);
    return owner_kind(state) != OWNER_FREE && owner_generation(state) == claim >> 32 &&
           liveness_is_alive(segment, fd, (uint32_t)claim);
}

bool liveness_try_lock_singleton_task(const struct segment *segment, int fd,
                                      _Atomic uint64_t *claim, uint32_t me) {
    /* acquire: the changes of the last claimant are visible */
    uint64_t now = atomic_load_explicit(claim, memory_order_acquire);
    if (now != 0 && lock_holder_is_alive(segment, fd, now)) {
        return false;
    }
    return atomic_compare_exchange_strong_explicit(claim, &now, lock_word_for_owner(segment, me),
                                                   memory_order_acq_rel, memory_order_relaxed);
}

void liveness_unlock_singleton_task(_Atomic uint64_t *claim) {
    atomic_store_explicit(claim, 0, memory_order_release);
}
