/* SPDX-License-Identifier: MIT */
/* A bridge that logs each turn of its main loop that takes more than 2 ms of CPU, with the longest
 * step of that turn. CPU time does not depend on what else the machine does. */
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "bridge/daemon/watchdog.h"

static long thread_cpu_us(void) {
    struct timespec now = {0};
    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

/* The linker defines these names, by --wrap.
 * NOLINTBEGIN(bugprone-reserved-identifier) */
void __real_watchdog_note_step(struct watchdog *dog, const char *step);
void __wrap_watchdog_note_step(struct watchdog *dog, const char *step);

void __wrap_watchdog_note_step(struct watchdog *dog, const char *step) {
    static const char *current = "", *longest = "";
    static long turn_began, step_began, longest_us;
    const long now = thread_cpu_us();
    if (now - step_began > longest_us) {
        longest_us = now - step_began;
        longest = current;
    }
    if (strcmp(step, "wait") == 0) {
        if (turn_began != 0 && now - turn_began > 2000) {
            (void)fprintf(stderr, "turn_us=%ld step=%s\n", now - turn_began, longest);
        }
        turn_began = now;
        longest_us = 0;
    }
    step_began = now;
    current = step;
    __real_watchdog_note_step(dog, step);
}
/* NOLINTEND(bugprone-reserved-identifier) */
