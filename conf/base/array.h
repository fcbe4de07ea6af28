/* SPDX-License-Identifier: MIT */
#pragma once
/** Growable arrays, and wrappers of qsort() and bsearch() that accept empty arrays. */
#include <search.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/**
 * Append a zeroed element, and grow the array if necessary.
 *
 * @param array  address of the pointer to the elements, which can move
 * @param capacity  the number of elements that are allocated
 * @param size   of an element
 * @return the element; NULL: out of memory, and nothing has changed
 */
static inline void *array_add(void *array, size_t *count, size_t *capacity, size_t size) {
    void *items;
    memcpy(&items, array, sizeof items);
    if (*count == *capacity) {
        const size_t larger = 2 * *capacity + 16;
        items = reallocarray(items, larger, size);
        if (items == NULL) {
            return NULL;
        }
        memcpy(array, &items, sizeof items);
        *capacity = larger;
    }

    void *added = (char *)items + size * *count;
    (*count)++;
    return memset(added, 0, size);
}

/** As qsort() and bsearch(), but an array without elements can be NULL. */
static inline void array_sort(void *array, size_t count, size_t size,
                              int (*order)(const void *, const void *)) {
    if (count > 0) {
        qsort(array, count, size, order);
    }
}

static inline void *array_search(const void *key, const void *array, size_t count, size_t size,
                                 int (*order)(const void *, const void *)) {
    return count > 0 ? (void *)bsearch(key, array, count, size, order) : NULL;
}

/** Compare elements that begin with a uint32_t. */
static inline int array_compare_numbers(const void *one, const void *other) {
    const uint32_t a = *(const uint32_t *)one, b = *(const uint32_t *)other;
    return (a > b) - (a < b);
}

static inline int array_compare_names(const void *name, const void *element) {
    return strcmp(name, element);
}

/** Find the element that begins with this name. @return NULL: there is none */
static inline void *array_find(const void *array, size_t count, size_t size, const char *name) {
    return lfind(name, array, &count, size, array_compare_names);
}
