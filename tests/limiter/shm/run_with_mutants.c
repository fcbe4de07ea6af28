/* SPDX-License-Identifier: MIT */
#include "tests/limiter/shm/run_with_mutants.h"

#include <stdbool.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

enum mutant mutant_on;
uint32_t mutant_reaper;

/* Run the tests with this mutant, in a child. On a slow machine, it can be missed once. */
static bool is_caught(enum mutant mutant) {
    enum { TRIES = 20 };
    int status = 0;
    for (int i = 0; i < TRIES && status == 0; i++) {
        (void)fflush(NULL);
        const pid_t pid = fork();
        if (pid == 0) {
            mutant_on = mutant;
            _exit(freopen("/dev/null", "w", stdout) != NULL &&
                  freopen("/dev/null", "w", stderr) != NULL && test_run() != 0);
        }
        if (pid < 0 || waitpid(pid, &status, 0) != pid) {
            return false;
        }
    }
    return status != 0;
}

int run_with_mutants(const char *const *mutant, size_t count, int first) {
    int wrong = test_run();
#ifdef WITHOUT_MUTANTS
    count = 0; /* the plain build shows that they are caught, in much less time */
#endif
    for (size_t i = 0; wrong == 0 && i < count; i++) {
        const bool caught = is_caught((enum mutant)(first + (int)i));
        (void)printf("%s %s\n", caught ? "caught    " : "NOT CAUGHT", mutant[i]);
        wrong += !caught;
    }
    return wrong;
}

void skip_with_mutant(void) {
    if (mutant_on != MUTANT_NONE) {
        skip();
    }
}
