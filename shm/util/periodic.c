/* SPDX-License-Identifier: MIT */
/*
 * Repeat a task on a thread of its own. The pause after each call grows with the CPU time that
 * the call has used, so that a task that becomes expensive does not take more of the CPU. The
 * pause is never shorter than the caller has asked for.
 */
#include "shm/util/periodic.h"

#include <poll.h>
#include <pthread.h>

#include "base/macros.h"
#include "shm/system/clock.h"

enum {
    PAUSE_FACTOR = 100,   /* the ratio of a pause to the CPU time of the call before it */
    PAUSE_MAX_MS = 10000, /* a bound, because a stop of the whole machine can count as CPU time */
};

_Noreturn static void *run_periodic_thread(void *arg) {
    const struct periodic_task *periodic = arg;

    for (;;) {
        const int64_t begin_ms = clock_read_ms(CLOCK_THREAD_CPUTIME_ID);
        periodic->task(periodic->arg);
        const int64_t used_ms = clock_read_ms(CLOCK_THREAD_CPUTIME_ID) - begin_ms;

        const int64_t pause_ms = MIN(used_ms * PAUSE_FACTOR, PAUSE_MAX_MS);
        (void)poll(NULL, 0, (int)MAX(pause_ms, periodic->pause_ms));
    }
}

bool periodic_start(struct periodic_task *periodic, void (*task)(void *arg), void *arg,
                    int64_t pause_ms) {
    pthread_t thread;

    *periodic = (struct periodic_task){.task = task, .arg = arg, .pause_ms = pause_ms};
    if (pthread_create(&thread, NULL, run_periodic_thread, periodic) != 0) {
        return false;
    }
    return pthread_detach(thread) == 0;
}
