/* SPDX-License-Identifier: MIT */
#pragma once
/** The functions that GenMC provides, and those that prelude.h puts into the library. */
#include <stddef.h>
#include <stdint.h>

/* NOLINTBEGIN(bugprone-reserved-identifier): GenMC's names */
int __VERIFIER_thread_create(const void *attributes, void *(*run)(void *), void *argument);
void *__VERIFIER_thread_join(long thread);
_Noreturn void __VERIFIER_thread_exit(void *result);
int __VERIFIER_mutex_lock(int *mutex);
int __VERIFIER_mutex_trylock(int *mutex);
int __VERIFIER_mutex_unlock(int *mutex);
_Noreturn void __VERIFIER_assert_fail(const char *text, const char *file, int line);
/* NOLINTEND(bugprone-reserved-identifier) */

/* GenMC has no thread-local structures, so handle.h declares a pointer instead. */
#define handle_cache (*handle_cache_pointer)

/** Copy whole words, each by a relaxed load and store. */
void world_copy(void *to, const void *from, size_t size);
long world_futex(void *word, int operation, uint32_t value);
/** End the calling thread, if it was killed. */
void world_may_die(void);
