/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Find the real function of libc, with dlsym(RTLD_NEXT), that a library in LD_PRELOAD has replaced
 * by its own. Thread-safe.
 */
#include <dlfcn.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#define EXPORT __attribute__((visibility("default")))

typedef void any_function(void);

/** Find the next function of this name. cache: stores it for the next time */
static inline any_function *find_interposed_function(any_function *_Atomic *cache,
                                                     const char *name) {
    /* relaxed: each thread would find the same address */
    any_function *next = atomic_load_explicit(cache, memory_order_relaxed);
    if (next == NULL) {
        void *found = dlsym(RTLD_NEXT, name);
        if (found == NULL) {
            abort(); /* the program has just called it, so a library has it */
        }
        memcpy(&next, &found, sizeof next); /* C cannot convert a data pointer to a function */
        atomic_store_explicit(cache, next, memory_order_relaxed);
    }
    return next;
}

/** Return the function that the program would call without this library. */
#define NEXT(name)                                                                                 \
    __extension__({                                                                                \
        static any_function *_Atomic found_next;                                                   \
        (__typeof__(&(name)))find_interposed_function(&found_next, #name);                         \
    })

/** Also export a function of the resolver as programs call it that were built with a glibc before
 * 2.34. */
#define OLD_NAME(name)                                                                             \
    extern __typeof__(name) old_##name __asm__("__" #name)                                         \
        __attribute__((alias(#name), leaf, nothrow)) EXPORT;
