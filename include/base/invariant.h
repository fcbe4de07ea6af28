/* SPDX-License-Identifier: MIT */
/* Assertions for test builds. A build with the tests checks them at every level of optimisation.
 * Packages are built without the tests and check nothing, because a leak costs less mail than a
 * service that aborts. An invariant is about our own data. It never judges outside input.
 */
#pragma once

#include <stdio.h>
#include <stdlib.h>

/** 1 in test builds. Write `if (CHECKS_INVARIANTS)` around a whole check, so that every build
 * compiles it. */
#ifndef CHECKS_INVARIANTS
#define CHECKS_INVARIANTS 0
#endif

static inline void invariant_check(int holds, const char *condition, const char *file, int line) {
    if (!holds) {
        (void)fprintf(stderr, "%s:%d: invariant violated: %s\n", file, line, condition);
        abort();
    }
}

/** Abort a test build unless the condition holds. Other builds do not evaluate it. */
#if CHECKS_INVARIANTS
#define INVARIANT(condition) invariant_check((condition), #condition, __FILE__, __LINE__)
#else
#define INVARIANT(condition) ((void)(0 && (condition)))
#endif
