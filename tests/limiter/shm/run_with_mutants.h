/* SPDX-License-Identifier: MIT */
#pragma once
#include "tests/kit/c/run.h"
#include "tests/limiter/shm/mutants.h"

/** Run all tests; then again with each of these mutants, which must make one fail.
 * @param mutant  a line for each
 * @param first   number of the first one (enum mutant)
 * @return the number of mistakes */
int run_with_mutants(const char *const *mutant, size_t count, int first);

/** Skip a test that takes seconds if there is a mutant. */
void skip_with_mutant(void);
