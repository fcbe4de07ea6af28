/* SPDX-License-Identifier: MIT */
#pragma once
/** Tables of a fixed size, in which a key has a few possible places. */
#include <stddef.h>
#include <stdint.h>

/** The first member of each entry. All 0: it is free. */
struct cached {
    uint64_t key;
    int64_t used_at; /**< in the table's own unit of time */
};

/** @return the entry with this key, or else the one to replace, which was used longest ago */
static inline void *cache_place(void *table, size_t count, size_t size, uint64_t key) {
    enum { WAYS = 8 };
    char *set = (char *)table + key / 2 % (count / WAYS) * WAYS * size; /* many keys are odd */
    struct cached *best = (void *)set;
    for (size_t i = 1; i < WAYS && best->key != key; i++) {
        struct cached *entry = (void *)(set + i * size);
        best = entry->key == key || entry->used_at < best->used_at ? entry : best;
    }
    return best;
}

#define CACHE_PLACE(array, key)                                                                    \
    cache_place(array, sizeof(array) / sizeof *(array), sizeof *(array), key)
