/* SPDX-License-Identifier: MIT */
/*
 * Keep the segment's tables from filling up, by evicting idle counters and by growing the tables in
 * place. See capacity.h.
 */
#include "shm/table/capacity.h"

#include <errno.h>
#include <linux/futex.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/base/parser.h"
#include "shm/limits/caps.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"
#include "shm/table/slot.h"
#include "shm/table/throttle.h"

/* ---- evicting -------------------------------------------------------------------------------- */

/* An entry leaves the table in steps. If the process dies in between, the next pass that visits the
 * entry repeats them from step 2 on:
 *
 *  1. Its word changes from count 0 to COUNT_EVICTED. Now every acquire fails, even one that has
 *     read the old word, because its compare-and-swap fails. This step is final. Look-ups ignore
 *     the entry (counter.c): they create a new one for the name, and need not wait for this
 *     process, even if it is stopped.
 *  2. Its generation becomes odd. Handles and look-ups no longer use it.
 *  3. It is removed from its chain, and the chain's version is raised.
 *  4. Its parts and then the entry itself become free, and can be claimed again. */
static void finish_counter_removal(const struct segment *segment, uint32_t index) {
    struct counter *counter = &segment->counters[index];
    uint32_t generation = atomic_load_explicit(&counter->generation, memory_order_relaxed);
    if (generation % 2 == 0) {
        /* release: a process that finds the entry reused also sees the new generation */
        atomic_store_explicit(&counter->generation, generation + 1, memory_order_release);
    }
    /* So that the bridge's scans of rate limits skip it. relaxed: published with `use` */
    atomic_fetch_and_explicit(&segment->rated[index / 64], ~(UINT64_C(1) << index % 64),
                              memory_order_relaxed);
    enum entry_kind next = ENTRY_PART; /* in a damaged chain: it is never used again */
    if (counter_unlink(segment, index)) {
        counter_free_name_entries(segment, index);
        next = ENTRY_FREE;
    }
    atomic_store_explicit(&counter->use, pack_entry_state(0, next), memory_order_release);
    atomic_fetch_sub_explicit(&segment->header->counters_used, 1, memory_order_relaxed);
}

static bool counter_is_idle(const struct segment *segment, struct counter *counter) {
    uint64_t takes = atomic_load_explicit(&counter->takes, memory_order_relaxed);
    uint64_t refusals = atomic_load_explicit(&counter->refusals, memory_order_relaxed);
    uint32_t sum = (uint32_t)(takes + refusals);
    bool same = atomic_exchange_explicit(&counter->swept, sum, memory_order_relaxed) == sum;
    /* seq_cst: the bridge pins the counter and then replaces its word. Here the word is read first.
     * If this does not see the pin, the word has changed when slot_compare_and_swap_count()
     * compares it. */
    return same && counter_in_use(segment, counter) == 0 &&
           atomic_load_explicit(&counter->pinned, memory_order_seq_cst) == 0 &&
           !counter_has_grant(counter) &&
           !throttle_exists(segment, (uint32_t)(counter - segment->counters));
}

static bool evict_idle_counter(const struct segment *segment, uint32_t me, uint32_t index) {
    struct counter *counter = &segment->counters[index];
    /* seq_cst: the word before `pinned`. If the bridge pins the counter later, it replaces the
     * word. */
    uint64_t word = atomic_load_explicit(&counter->word, memory_order_seq_cst);
    if (entry_state_kind(atomic_load_explicit(&counter->use, memory_order_acquire)) != ENTRY_LIVE) {
        return false;
    }
    bool turned = counter_word_count(word) == COUNT_EVICTED; /* by a process that died */
    if (!turned && counter_is_idle(segment, counter) &&
        (counter_is_rate(segment, counter) ? rate_is_idle(segment, me, index)
                                           : counter_word_count(word) == 0)) {
        turned = slot_compare_and_swap_count(segment, me, counter, word, COUNT_EVICTED) != 0;
    }
    if (turned) {
        finish_counter_removal(segment, index);
    }
    return turned;
}

uint32_t capacity_evict_idle_counters(slotshare *handle, uint32_t me, uint32_t visits) {
    const struct segment *segment = &handle->segment;
    if (!handle_try_lock_task(handle, &segment->header->resizing)) {
        return 0;
    }

    uint32_t retired = 0;
    uint32_t count = counter_count(segment);
    count = count ? count : 1; /* damaged: avoid a division by 0 */
    uint32_t at = atomic_load_explicit(&segment->header->sweep, memory_order_relaxed) % count;
    for (uint32_t i = 0; i < visits; i++) {
        retired += evict_idle_counter(segment, me, (at + i) % count);
    }
    atomic_store_explicit(&segment->header->sweep, (at + visits) % count, memory_order_relaxed);

    handle_unlock_task(handle, &segment->header->resizing);
    return retired;
}

/* Monitors ask for such a counter by name, and the configuration bounds their number. */
static bool is_sole_counter_of_limit(const struct segment *segment, uint32_t index) {
    struct ruleset_match match;
    if (!counter_find_limit(segment, index, &match) || match.each) {
        return false;
    }
    const uint8_t named_by_section =
        match.scope == SLOTSHARE_SCOPE_GLOBAL ? 0 : section_default_count_per(match.scope);
    return (match.parts & ~named_by_section) == 0;
}

/* The totals of a counter that was ever full tell why mail waits, or what a trial has found. */
static bool is_disposable(const struct segment *segment, const struct counter *counter) {
    return counter_is_live(counter) &&
           atomic_load_explicit(&counter->refusals, memory_order_relaxed) == 0 &&
           atomic_load_explicit(&counter->would_refuse, memory_order_relaxed) == 0 &&
           counter_in_use(segment, counter) == 0;
}

void capacity_trim_counters(slotshare *handle, uint32_t me, struct trimming *trimming) {
    enum { DISPOSABLE_MAX = 1000, CALLS_PER_PASS = 20, VISITS_MAX = 4096 };
    const struct segment *segment = &handle->segment;
    const uint32_t used =
        atomic_load_explicit(&segment->header->counters_used, memory_order_relaxed);
    if ((used <= DISPOSABLE_MAX && !trimming->evicts) ||
        !handle_try_lock_task(handle, &segment->header->resizing)) {
        return;
    }

    const uint32_t count = counter_count(segment);
    const uint32_t visits = MIN(count / CALLS_PER_PASS + 1, (uint32_t)VISITS_MAX);
    const uint32_t end = MIN(trimming->next + visits, count);
    for (uint32_t i = trimming->next; i < end; i++) {
        if (is_disposable(segment, &segment->counters[i]) &&
            !is_sole_counter_of_limit(segment, i)) {
            const bool is_gone = trimming->evicts && evict_idle_counter(segment, me, i);
            trimming->disposable += !is_gone;
        }
    }
    handle_unlock_task(handle, &segment->header->resizing);

    trimming->next = end;
    if (end == count) {
        *trimming = (struct trimming){.evicts = trimming->disposable > DISPOSABLE_MAX};
    }
}

bool capacity_is_nearly_exhausted(const struct segment *segment) {
    uint32_t used = atomic_load_explicit(&segment->header->counters_used, memory_order_relaxed);
    uint32_t count = counter_count(segment);
    /* This number can be off by a few after deaths, and even below 0. */
    return used <= INT32_MAX && used > count - count / 8;
}

/* ---- growing --------------------------------------------------------------------------------- */

_Thread_local int capacity_errno;

#ifndef MADV_POPULATE_WRITE /* in Linux since 5.14, in glibc's headers since 2.34 */
#define MADV_POPULATE_WRITE 23
#endif

/* Write to each page without changing it. In a system call, a page without disk space is an error,
 * and not a SIGBUS. @return 0 or -1 and errno */
static int touch_pages(char *start, const char *end, uintptr_t page) {
    for (char *at = start; at < end; at += page) {
        long result;
        do { /* an atomic "or 0"; it wakes nobody */
            result = syscall(SYS_futex, at, FUTEX_WAKE_OP, 0, NULL, at,
                             FUTEX_OP(FUTEX_OP_OR, 0, FUTEX_OP_CMP_EQ, 0));
        } while (result < 0 && (errno == EINTR || errno == EAGAIN));
        if (result < 0) {
            return -1;
        }
    }
    return 0;
}

/* Allocate by the mapping, because the process may be unable to open the file. */
bool capacity_allocate_pages(const struct segment *segment, void *from, void *to) {
    const uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
    char *start = (char *)from - (uintptr_t)from % page;
    int result;
    do {
        result = madvise(start, (size_t)((char *)to - start), MADV_POPULATE_WRITE);
    } while (result != 0 && errno == EINTR);
    if (result != 0 && errno == EINVAL) { /* Linux before 5.14 */
        result = touch_pages(start, to, page);
    }
    /* EFAULT: the file system is full. */
    const int why = result == 0 ? 0 : errno == EFAULT ? ENOSPC : errno;
    /* relaxed: only displayed. Seldom written, because acquires read this cache line. */
    if (atomic_load_explicit(&segment->header->grow_errno, memory_order_relaxed) != (uint32_t)why) {
        atomic_store_explicit(&segment->header->grow_errno, (uint32_t)why, memory_order_relaxed);
    }
    capacity_errno = why;
    return why == 0;
}

static uint32_t next_table_size(uint32_t now, uint32_t max) {
    return now > max / 2 ? max : 2 * now;
}

/* There is room up to `next`. If this fails, another process has made at least as much room. */
static void raise_table_size(_Atomic uint32_t *now, uint32_t before, uint32_t next) {
    /* release: see usable_table_entries() */
    (void)atomic_compare_exchange_strong_explicit(now, &before, next, memory_order_acq_rel,
                                                  memory_order_relaxed);
}

bool capacity_grow_counter_table(const struct segment *segment, uint32_t before) {
    uint32_t next = next_table_size(before, segment->counter_max);
    if (counter_count(segment) == before && next > before &&
        capacity_allocate_pages(segment, &segment->counters[before], &segment->counters[next])) {
        raise_table_size(&segment->header->counters_now, before, next);
    }
    return counter_count(segment) > before;
}

bool capacity_grow_owner_table(const struct segment *segment, uint32_t before) {
    uint32_t next = next_table_size(before, segment->owner_max);
    if (owner_count(segment) == before && next > before &&
        capacity_allocate_pages(segment, &segment->owners[before], &segment->owners[next])) {
        raise_table_size(&segment->header->owners_now, before, next);
    }
    return owner_count(segment) > before;
}

bool capacity_grow_slot_table(const struct segment *segment, uint32_t before) {
    uint32_t next = next_table_size(before, segment->chunk_max);
    if (chunk_count(segment) == before && next > before &&
        capacity_allocate_pages(segment, &segment->chunks[before], &segment->chunks[next]) &&
        capacity_allocate_pages(segment, &segment->slots[(size_t)before * SLOTS_PER_CHUNK],
                                &segment->slots[(size_t)next * SLOTS_PER_CHUNK]) &&
        capacity_allocate_pages(segment, &segment->names[(size_t)before * SLOTS_PER_CHUNK],
                                &segment->names[(size_t)next * SLOTS_PER_CHUNK])) {
        raise_table_size(&segment->header->chunks_now, before, next);
    }
    return chunk_count(segment) > before;
}
