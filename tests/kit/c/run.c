/* SPDX-License-Identifier: MIT */
#include "tests/kit/c/run.h"

#include <stdlib.h>

static struct CMUnitTest tests[64];
static size_t count;

void test_add(const char *name, CMUnitTestFunction test, CMFixtureFunction setup,
              CMFixtureFunction teardown, void *initial) {
    if (count == sizeof tests / sizeof *tests) {
        abort(); /* make `tests` larger */
    }
    tests[count++] = (struct CMUnitTest){name, test, setup, teardown, initial};
}

int test_run(void) {
    return _cmocka_run_group_tests("tests", tests, count, NULL, NULL);
}

__attribute__((weak)) int main(void) {
    return test_run();
}
