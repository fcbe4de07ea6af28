/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Tests that register themselves: write TEST(name) { ... }, and no list and no main(). A program
 * runs its tests in their order.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h> /* needs the headers above */

#define TEST(name) TEST_WITH(name, void, , NULL, NULL, NULL)

/** Define a test with a parameter.
 * @param parameter, value          its declaration, and its value from the test's `void **state`
 * @param setup, teardown, initial  as in struct CMUnitTest */
#define TEST_WITH(name, parameter, value, setup, teardown, initial)                                \
    static void name(parameter);                                                                   \
    static void test_run_##name(void **state) {                                                    \
        (void)state;                                                                               \
        name(value);                                                                               \
    }                                                                                              \
    __attribute__((constructor)) static void test_add_##name(void) {                               \
        test_add(#name, test_run_##name, setup, teardown, (void *)(initial));                      \
    }                                                                                              \
    static void name(parameter)

void test_add(const char *name, CMUnitTestFunction test, CMFixtureFunction setup,
              CMFixtureFunction teardown, void *initial);

/** Run all tests. @return the number of those that failed. A program with a main() of its own calls
 * it. */
int test_run(void);

static inline bool is_under_valgrind(void) {
    const char *checker = getenv("SLOTSHARE_SANITIZE");
    return checker != NULL && strcmp(checker, "valgrind") == 0;
}

static inline void skip_under_valgrind(void) {
    if (is_under_valgrind()) {
        skip();
    }
}
