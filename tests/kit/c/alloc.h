/* SPDX-License-Identifier: MIT */
#pragma once
/** Make allocations fail. Link with slotshare_failing_alloc(TARGET), which replaces those of the C
 * library. Thread-safe. */
#include <stdbool.h>

/** Of the next allocations, let only the n-th (from 0) fail. */
void alloc_fail(int n);

/** Let no further allocation fail. @return false: one has failed. */
bool alloc_all(void);
