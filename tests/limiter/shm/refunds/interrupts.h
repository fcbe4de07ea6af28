/* SPDX-License-Identifier: MIT */
#pragma once
/** Included before rate_window.c, so that a test can act before each of its atomic operations. */
#include "shm/table/rate_window.h"

void test_interrupt(void);

#undef atomic_load_explicit
#undef atomic_compare_exchange_strong_explicit
#undef atomic_compare_exchange_weak_explicit
#define atomic_load_explicit(place, order) (test_interrupt(), *(place))
#define atomic_compare_exchange_strong_explicit(place, before, after, success, failure)            \
    (test_interrupt(),                                                                             \
     __atomic_compare_exchange_n((uint64_t *)(place), before, after, false, success, failure))
#define atomic_compare_exchange_weak_explicit atomic_compare_exchange_strong_explicit
#define slot_compare_and_swap_count(...)                                                           \
    (test_interrupt(), slot_compare_and_swap_count(__VA_ARGS__))
