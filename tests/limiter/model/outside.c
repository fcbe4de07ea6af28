/* SPDX-License-Identifier: MIT */
/* Replace what is outside the lock-free core: the kernel, libc, and the reader of rule sets. */
#include "tests/limiter/model/world.h"

#include <errno.h>
#include <linux/futex.h>
#include <time.h>
#include <unistd.h>

#include "shm/segment/liveness.h"
#include "shm/table/capacity.h"
#include "shm/wait/fairness.h"

/* ---- libc ------------------------------------------------------------------------------------ */

/* NOLINTBEGIN(bugprone-reserved-identifier): what assert() and errno use */
void __assert_fail(const char *text, const char *file, unsigned line, const char *function) {
    (void)function;
    __VERIFIER_assert_fail(text, file, (int)line);
}

int *__errno_location(void) {
    static _Thread_local int number;
    return &number;
}
/* NOLINTEND(bugprone-reserved-identifier) */

void world_copy(void *to, const void *from, size_t size) {
    for (size_t i = 0; i < size / sizeof(uint32_t); i++) {
        WRITE(((_Atomic uint32_t *)to)[i], READ(((const _Atomic uint32_t *)from)[i]));
    }
}

int pthread_mutex_lock(pthread_mutex_t *mutex) {
    return __VERIFIER_mutex_lock((int *)mutex);
}

int pthread_mutex_trylock(pthread_mutex_t *mutex) {
    return __VERIFIER_mutex_trylock((int *)mutex);
}

int pthread_mutex_unlock(pthread_mutex_t *mutex) {
    return __VERIFIER_mutex_unlock((int *)mutex);
}

void *pthread_getspecific(pthread_key_t key) {
    (void)key;
    return NULL;
}

int pthread_setspecific(pthread_key_t key, const void *value) {
    (void)key, (void)value;
    return 0;
}

/* ---- clocks ---------------------------------------------------------------------------------- */

int clock_gettime(clockid_t clock, struct timespec *now) {
    (void)clock;
    now->tv_sec = NOW / 1000;
    now->tv_nsec = 0;
    return 0;
}

uint64_t clock_boot(void) {
    return NOW;
}

/* ---- a futex with one sleeper ---------------------------------------------------------------- */

/* As in the kernel, a sleeper is queued under a lock, and only if the word still has its value. A
 * waker looks for sleepers after a full fence. Nothing times out. */
static int bucket;
static _Atomic int sleepers;
static bool queued; /* under the lock */

/* End the thread here, also if it would retry: a waiter and a waker can do that without an end. */
_Noreturn static void futex_wait(const _Atomic uint32_t *word, uint32_t value) {
    atomic_fetch_add_explicit(&sleepers, 1, memory_order_seq_cst);
    atomic_thread_fence(memory_order_seq_cst);
    (void)__VERIFIER_mutex_lock(&bucket);
    queued = READ(*word) == value;
    (void)__VERIFIER_mutex_unlock(&bucket);
    __VERIFIER_thread_exit(NULL);
}

static long futex_wake(void) {
    bool woken = false;
    atomic_thread_fence(memory_order_seq_cst);
    if (READ(sleepers) != 0) {
        (void)__VERIFIER_mutex_lock(&bucket);
        woken = queued;
        queued = false;
        (void)__VERIFIER_mutex_unlock(&bucket);
    }
    return woken;
}

long world_futex(void *word, int operation, uint32_t value) {
    if (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET) {
        futex_wait(word, value);
    }
    return futex_wake();
}

bool world_sleeps(void) {
    return queued;
}

/* ---- the lock file and the process ----------------------------------------------------------- */

/* Locks never refuse, and order nothing. So only the atomics can keep a promise. */
int lock_try_exclusive(int fd, uint64_t byte) {
    (void)fd, (void)byte;
    return 0;
}

void lock_unlock_byte(int fd, uint64_t byte) {
    (void)fd, (void)byte;
}

int lock_try_shared(int fd, uint64_t byte) {
    return lock_try_exclusive(fd, byte);
}

int lock_hold_via_mmap(int fd, struct lock_held *held) {
    (void)fd, (void)held;
    return 0;
}

void lock_set_in_use_marker(struct lock_location place, struct lock_descriptor *timestamp) {
    (void)place, (void)timestamp;
}

void lock_release(struct lock_held *held) {
    (void)held;
}

int segment_lock_open(const struct segment *segment) {
    (void)segment;
    return 0;
}

int segment_liveness_probe_fd(struct segment *segment) {
    return segment_lock_open(segment);
}

void close_keeping_errno(int fd) {
    (void)fd;
}

ssize_t host_read_file(const char *path, char *out, size_t size) {
    (void)path, (void)out, (void)size;
    return 1;
}

pid_t getpid(void) {
    return 2; /* the same for all, so that they want the same owner record */
}

bool capacity_allocate_pages(const struct segment *segment, void *from, void *to) {
    (void)segment, (void)from, (void)to;
    return true;
}

/* ---- rule sets ------------------------------------------------------------------------------- */

int ruleset_resolve_counter(const struct ruleset *rules, const char *name,
                            struct ruleset_match *out) {
    if (rules->size == 0) {
        return SLOTSHARE_ENAME;
    }
    const _Atomic uint32_t *word = rules->base;
    const uint32_t limit = READ(word[0]);
    out->limit = (int32_t)(READ(word[1]) == limit ? limit : LIMIT_TORN);
    out->scope = SLOTSHARE_SCOPE_GLOBAL;
    out->option = CONF_OPEN;
    out->seconds = out->line = out->back_off.seconds = 0;
    out->observed = out->overridden = out->has_hours = false;
    out->parts = CONF_PART_DOMAIN;
    out->each = false;
    out->opens_at = 0;
    out->utc_offset_min = 0;
    out->length = sizeof(uint32_t);
    world_copy(out->counter, name, out->length);
    return SLOTSHARE_OK;
}

/* Only the set in force adds a match. It is the first one that a caller asks. */
int ruleset_resolve(const struct ruleset *rules, const struct slotshare_connection *connection,
                    bool message, struct ruleset_matches *out) {
    static struct ruleset_matches *first;
    (void)connection, (void)message;
    first = first != NULL ? first : out;
    out->count = 1;
    return out == first ? ruleset_resolve_counter(rules, NAME(0), &out->match[0]) : SLOTSHARE_ENAME;
}

struct ruleset_summary ruleset_summary(const struct ruleset *rules) {
    (void)rules;
    return (struct ruleset_summary){.digest = 1};
}

bool rulesets_have_same_counters(const struct ruleset *one, const struct ruleset *other) {
    (void)one, (void)other;
    return true;
}

bool ruleset_drops_override(const struct ruleset *next, const struct ruleset_match *match) {
    (void)next, (void)match;
    return false; /* these rule sets have no overrides */
}

void ruleset_exclude_absent_members(const struct ruleset *rules, struct share_holders *members) {
    (void)rules, (void)members;
}

uint64_t name_hash(const char *name, size_t length) {
    (void)name;
    return length;
}

bool share_holders_equal(const struct share_holders *one, const struct share_holders *other) {
    (void)one, (void)other;
    return true;
}

bool shares_survive_limit_increase(const struct share_holders *members, int32_t from, int32_t to) {
    (void)members;
    return to > from;
}

uint32_t fairness_hash_binding(const char *binding) {
    (void)binding;
    return 1;
}
