/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Copy a structure from or to shared memory with relaxed atomic accesses, eight bytes at a time.
 * The size must be a multiple of 8. Another process can change the structure during the copy, so
 * the caller must either detect a torn copy or tolerate it.
 */
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

static inline void atomic_copy_load(void *to, const _Atomic uint64_t *from, size_t size) {
    for (size_t i = 0; i < size / sizeof(uint64_t); i++) {
        const uint64_t word = atomic_load_explicit(&from[i], memory_order_relaxed);
        memcpy((char *)to + i * sizeof word, &word, sizeof word);
    }
}

static inline void atomic_copy_store(_Atomic uint64_t *to, const void *from, size_t size) {
    for (size_t i = 0; i < size / sizeof(uint64_t); i++) {
        uint64_t word;
        memcpy(&word, (const char *)from + i * sizeof word, sizeof word);
        atomic_store_explicit(&to[i], word, memory_order_relaxed);
    }
}

/** Store a row under a sequence lock. Its first word is its number, which is never 0 and never
 * reused. A reader sees either the whole row or none, unless two processes write it at once. */
static inline void atomic_copy_store_row(_Atomic uint64_t *to, uint64_t number, const void *from,
                                         size_t size) {
    atomic_store_explicit(to, 0, memory_order_relaxed);
    /* release: a reader of any store below also sees the 0 */
    atomic_thread_fence(memory_order_release);
    atomic_copy_store(to + 1, (const char *)from + sizeof number, size - sizeof number);
    /* release: the row is whole */
    atomic_store_explicit(to, number, memory_order_release);
}

/** Copy a row that atomic_copy_store_row() has written.
 * @return its number; 0: there is none, or a process is writing it */
static inline uint64_t atomic_copy_load_row(void *to, const _Atomic uint64_t *from, size_t size) {
    /* acquire: the number was stored last */
    const uint64_t number = atomic_load_explicit(from, memory_order_acquire);
    atomic_copy_load(to, from, size);
    memcpy(to, &number, sizeof number);
    /* acquire: the loads above come before the next one */
    atomic_thread_fence(memory_order_acquire);
    return atomic_load_explicit(from, memory_order_relaxed) == number ? number : 0;
}
