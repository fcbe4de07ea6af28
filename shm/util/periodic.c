/* SPDX-License-Identifier: MIT */
/* Repeat a task on a thread, with pauses that grow with the CPU time that it uses. */
#include "shm/util/periodic.h"

#include <poll.h>
#include <pthread.h>

#include "base/macros.h"
#include "shm/system/clock.h"

enum {
    PAUSE_FACTOR = 100,   /* a pause is so many times the CPU time of a call */
    PAUSE_MAX_MS = 10000, /* because a pause of the whole machine can count as CPU time */
};

_Noreturn static void *run_periodic_thread(void *arg) {
    const struct periodic_task *repeat = arg;

    for (;;) {
        const int64_t begin_ms = clock_read_ms(CLOCK_THREAD_CPUTIME_ID);
        repeat->task(repeat->arg);
        const int64_t used_ms = clock_read_ms(CLOCK_THREAD_CPUTIME_ID) - begin_ms;

        const int64_t pause_ms = MIN(used_ms * PAUSE_FACTOR, PAUSE_MAX_MS);
        (void)poll(NULL, 0, (int)MAX(pause_ms, repeat->pause_ms));
    }
}

bool periodic_start(struct periodic_task *repeat, void (*task)(void *arg), void *arg,
                    int64_t pause_ms) {
    pthread_t thread;

    *repeat = (struct periodic_task){.task = task, .arg = arg, .pause_ms = pause_ms};
    if (pthread_create(&thread, NULL, run_periodic_thread, repeat) != 0) {
        return false;
    }
    return pthread_detach(thread) == 0;
}
