/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Included before each source of the library, to replace what GenMC cannot run. GenMC has no system
 * calls, and each address must always be accessed with the same size.
 */
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "shm/segment/atomic_copy.h"
#include "tests/limiter/model/genmc.h"

/* A name is one word, and all names share a chain. */
#define memcpy world_copy
#define strlen(name) sizeof(uint32_t)
#define strcmp(a, b) (*(const uint32_t *)(a) != *(const uint32_t *)(b))
#undef XXH3_64bits
#undef XXH3_64bits_withSecret
#define XXH3_64bits(text, length) UINT64_C(0)
#define XXH3_64bits_withSecret(name, length, secret, size) UINT64_C(0)

/* The command of an owner is only displayed. */
#define strcspn(text, ends) 0
#define atomic_copy_store(to, from, size) ((void)0)

#define syscall(number, word, operation, value, ...) world_futex(word, operation, value)

/* A thread can die before each change of the table. */
#undef atomic_store_explicit
#undef atomic_compare_exchange_strong_explicit
#define atomic_store_explicit(...) (world_may_die(), __c11_atomic_store(__VA_ARGS__))
#define atomic_compare_exchange_strong_explicit(...)                                               \
    (world_may_die(), __c11_atomic_compare_exchange_strong(__VA_ARGS__))
