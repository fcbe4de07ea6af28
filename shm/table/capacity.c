/* SPDX-License-Identifier: MIT */
/*
 * Keep the segment's tables from filling up. This file has three mechanisms:
 *
 * - Evicting: when the table of counters is nearly full, a clock hand (header.sweep) goes round
 *   it, and removes each counter that nobody has used since its last visit.
 * - Trimming: while there is room, a slower pass removes idle counters in batches, because
 *   monitors read every counter.
 * - Growing: a table doubles in place, by allocating pages of the file that is mapped already.
 *
 * Evicting and trimming run in one process at a time, under the try-lock header.resizing.
 * Workers use the counters meanwhile. Growing needs no lock.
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

    /* Clear its bit, so that the bridge's scans of rate limits skip it. relaxed: this is published
     * with `entry_state`. */
    atomic_fetch_and_explicit(&segment->rated[index / COUNTER_BITMAP_BITS],
                              ~(UINT64_C(1) << index % COUNTER_BITMAP_BITS), memory_order_relaxed);

    /* If the chain is damaged, the entry cannot be unlinked. It then becomes an ENTRY_PART of no
     * counter, so that it is never used again. */
    enum entry_kind next_kind = ENTRY_PART;
    if (counter_unlink(segment, index)) {
        counter_free_name_entries(segment, index);
        next_kind = ENTRY_FREE;
    }
    atomic_store_explicit(&counter->entry_state, pack_entry_state(0, next_kind),
                          memory_order_release);
    atomic_fetch_sub_explicit(&segment->header->counters_used, 1, memory_order_relaxed);
}

/* Record this visit in counter.swept. Return whether nothing has used the counter since the last
 * visit, and no pin, grant or throttle depends on it. */
static bool note_visit_and_check_idle(const struct segment *segment, struct counter *counter) {
    uint64_t takes = atomic_load_explicit(&counter->takes, memory_order_relaxed);
    uint64_t refusals = atomic_load_explicit(&counter->refusals, memory_order_relaxed);
    uint32_t attempts = (uint32_t)(takes + refusals);
    bool unused_since_last_visit =
        atomic_exchange_explicit(&counter->swept, attempts, memory_order_relaxed) == attempts;

    /* seq_cst: the bridge pins the counter and then replaces its word. Here the word is read first.
     * If this does not see the pin, the word has changed when slot_compare_and_swap_count()
     * compares it. */
    return unused_since_last_visit && counter_in_use(segment, counter) == 0 &&
           atomic_load_explicit(&counter->pinned, memory_order_seq_cst) == 0 &&
           !counter_has_grant(counter) &&
           !throttle_exists(segment, (uint32_t)(counter - segment->counters));
}

/* Evict the counter in this entry if it is idle. @return true: it is evicted */
static bool evict_idle_counter(const struct segment *segment, uint32_t me, uint32_t index) {
    struct counter *counter = &segment->counters[index];
    /* seq_cst: the word before `pinned`. If the bridge pins the counter later, it replaces the
     * word. */
    uint64_t word = atomic_load_explicit(&counter->word, memory_order_seq_cst);
    if (entry_state_kind(atomic_load_explicit(&counter->entry_state, memory_order_acquire)) !=
        ENTRY_LIVE) {
        return false;
    }

    /* Take step 1, unless a process has taken it and then died. A rate limit is empty when its
     * window has no events, and any other counter when `word` counts no slots. */
    bool is_evicted = counter_word_count(word) == COUNT_EVICTED;
    if (!is_evicted && note_visit_and_check_idle(segment, counter) &&
        (counter_is_rate(segment, counter) ? rate_is_idle(segment, me, index)
                                           : counter_word_count(word) == 0)) {
        is_evicted = slot_compare_and_swap_count(segment, me, counter, word, COUNT_EVICTED) != 0;
    }

    if (is_evicted) {
        finish_counter_removal(segment, index);
    }
    return is_evicted;
}

uint32_t capacity_evict_idle_counters(slotshare *handle, uint32_t me, uint32_t visits) {
    const struct segment *segment = &handle->segment;
    if (!handle_try_lock_task(handle, &segment->header->resizing)) {
        return 0;
    }

    uint32_t evicted = 0;
    uint32_t table_size = counter_count(segment);
    table_size = table_size ? table_size : 1; /* damaged: avoid a division by 0 */

    uint32_t hand =
        atomic_load_explicit(&segment->header->sweep, memory_order_relaxed) % table_size;
    for (uint32_t i = 0; i < visits; i++) {
        evicted += evict_idle_counter(segment, me, (hand + i) % table_size);
    }
    atomic_store_explicit(&segment->header->sweep, (hand + visits) % table_size,
                          memory_order_relaxed);

    handle_unlock_task(handle, &segment->header->resizing);
    return evicted;
}

/* ---- trimming -------------------------------------------------------------------------------- */

/* Return whether this is the only counter that its limit can have. Monitors ask for such a counter
 * by name, and the configuration bounds their number. */
static bool is_sole_counter_of_limit(const struct segment *segment, uint32_t index) {
    struct ruleset_match match;
    if (!counter_find_limit(segment, index, &match) || match.each) {
        return false;
    }

    /* match.parts are the names by which the limit counts separately. It has one counter if its
     * section fixes all of these names. */
    const uint8_t named_by_section =
        match.scope == SLOTSHARE_SCOPE_GLOBAL ? 0 : section_default_count_per(match.scope);
    return (match.parts & ~named_by_section) == 0;
}

/* Return whether a counter is unused and was never full. The totals of one that was full show why
 * mail waits, or what a trial has found. */
static bool is_disposable(const struct segment *segment, const struct counter *counter) {
    return counter_is_live(counter) &&
           atomic_load_explicit(&counter->refusals, memory_order_relaxed) == 0 &&
           atomic_load_explicit(&counter->would_refuse, memory_order_relaxed) == 0 &&
           counter_in_use(segment, counter) == 0;
}

void capacity_trim_counters(slotshare *handle, uint32_t me, struct trimming *trimming) {
    enum {
        DISPOSABLE_MAX = 1000, /* if a pass leaves more than this, the next pass evicts them */
        CALLS_PER_PASS = 20,
        VISITS_MAX = 4096, /* in one call */
    };
    const struct segment *segment = &handle->segment;
    const uint32_t used =
        atomic_load_explicit(&segment->header->counters_used, memory_order_relaxed);
    if ((used <= DISPOSABLE_MAX && !trimming->evicts) ||
        !handle_try_lock_task(handle, &segment->header->resizing)) {
        return;
    }

    const uint32_t table_size = counter_count(segment);
    const uint32_t visits = MIN(table_size / CALLS_PER_PASS + 1, (uint32_t)VISITS_MAX);
    const uint32_t end = MIN(trimming->next + visits, table_size);
    for (uint32_t i = trimming->next; i < end; i++) {
        if (is_disposable(segment, &segment->counters[i]) &&
            !is_sole_counter_of_limit(segment, i)) {
            const bool is_evicted = trimming->evicts && evict_idle_counter(segment, me, i);
            trimming->disposable += !is_evicted;
        }
    }
    handle_unlock_task(handle, &segment->header->resizing);

    trimming->next = end;
    /* At the end of the table, begin the next pass. */
    if (end == table_size) {
        *trimming = (struct trimming){.evicts = trimming->disposable > DISPOSABLE_MAX};
    }
}

bool capacity_is_nearly_exhausted(const struct segment *segment) {
    uint32_t used = atomic_load_explicit(&segment->header->counters_used, memory_order_relaxed);
    uint32_t table_size = counter_count(segment);

    /* Seven eighths are in use. `used` can be off by a few after processes have died, and can even
     * wrap below 0. */
    return used <= INT32_MAX && used > table_size - table_size / 8;
}

/* ---- growing --------------------------------------------------------------------------------- */

_Thread_local int capacity_errno;

#ifndef MADV_POPULATE_WRITE /* in Linux since 5.14, in glibc's headers since 2.34 */
#define MADV_POPULATE_WRITE 23
#endif

/* Write to each page without changing it. In a system call, a page without disk space is an error,
 * and not a SIGBUS. @return 0 or -1 and errno */
static int touch_pages(char *start, const char *end, uintptr_t page_size) {
    for (char *address = start; address < end; address += page_size) {
        long result;

        /* This futex operation is an atomic "or 0", and wakes nobody. */
        do {
            result = syscall(SYS_futex, address, FUTEX_WAKE_OP, 0, NULL, address,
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
    const uintptr_t page_size = (uintptr_t)sysconf(_SC_PAGESIZE);
    char *start = (char *)from - (uintptr_t)from % page_size;

    int result;
    do {
        result = madvise(start, (size_t)((char *)to - start), MADV_POPULATE_WRITE);
    } while (result != 0 && errno == EINTR);
    if (result != 0 && errno == EINVAL) { /* Linux before 5.14 */
        result = touch_pages(start, to, page_size);
    }

    /* madvise() and the futex call report a full file system as EFAULT. */
    const int error = result == 0 ? 0 : errno == EFAULT ? ENOSPC : errno;

    /* relaxed: only displayed. Seldom written, because acquires read this cache line. */
    if (atomic_load_explicit(&segment->header->grow_errno, memory_order_relaxed) !=
        (uint32_t)error) {
        atomic_store_explicit(&segment->header->grow_errno, (uint32_t)error, memory_order_relaxed);
    }

    capacity_errno = error;
    return error == 0;
}

/* Double a size, up to `max`. */
static uint32_t next_table_size(uint32_t size, uint32_t max) {
    return size > max / 2 ? max : 2 * size;
}

/* Publish that the table has space for `new_size` entries. If this fails, another process has made
 * it at least as large. */
static void raise_table_size(_Atomic uint32_t *size, uint32_t old_size, uint32_t new_size) {
    /* release: see usable_table_entries() */
    (void)atomic_compare_exchange_strong_explicit(size, &old_size, new_size, memory_order_acq_rel,
                                                  memory_order_relaxed);
}

bool capacity_grow_counter_table(const struct segment *segment, uint32_t old_size) {
    uint32_t new_size = next_table_size(old_size, segment->counter_max);
    if (counter_count(segment) == old_size && new_size > old_size &&
        capacity_allocate_pages(segment, &segment->counters[old_size],
                                &segment->counters[new_size])) {
        raise_table_size(&segment->header->counters_now, old_size, new_size);
    }
    return counter_count(segment) > old_size;
}

bool capacity_grow_owner_table(const struct segment *segment, uint32_t old_size) {
    uint32_t new_size = next_table_size(old_size, segment->owner_max);
    if (owner_count(segment) == old_size && new_size > old_size &&
        capacity_allocate_pages(segment, &segment->owners[old_size], &segment->owners[new_size])) {
        raise_table_size(&segment->header->owners_now, old_size, new_size);
    }
    return owner_count(segment) > old_size;
}

/* The size is in chunks. Each slot record of a chunk also has an entry in the table of names. */
bool capacity_grow_slot_table(const struct segment *segment, uint32_t old_size) {
    uint32_t new_size = next_table_size(old_size, segment->chunk_max);
    if (chunk_count(segment) == old_size && new_size > old_size &&
        capacity_allocate_pages(segment, &segment->chunks[old_size], &segment->chunks[new_size]) &&
        capacity_allocate_pages(segment, &segment->slots[(size_t)old_size * SLOTS_PER_CHUNK],
                                &segment->slots[(size_t)new_size * SLOTS_PER_CHUNK]) &&
        capacity_allocate_pages(segment, &segment->names[(size_t)old_size * SLOTS_PER_CHUNK],
                                &segment->names[(size_t)new_size * SLOTS_PER_CHUNK])) {
        raise_table_size(&segment->header->chunks_now, old_size, new_size);
    }
    return chunk_count(segment) > old_size;
}
