/* SPDX-License-Identifier: MIT */
#include "shm/util/periodic.h"

#include <poll.h>
#include <pthread.h>

#include "shm/system/clock.h"

enum {
    COST = 100, /* limits the CPU time to 1/100 */
    MOST_MS = 10000,
};

_Noreturn static void *run_periodic_thread(void *arg) {
    const struct periodic_task *repeat = arg;
    for (;;) {
        const int64_t begin = clock_read_ms(CLOCK_THREAD_CPUTIME_ID);
        repeat->task(repeat->arg);
        int64_t pause = (clock_read_ms(CLOCK_THREAD_CPUTIME_ID) - begin) * COST;
        pause = pause < MOST_MS ? pause : MOST_MS; /* a machine's own pause can count as used */
        (void)poll(NULL, 0, (int)(pause > repeat->pause_ms ? pause : repeat->pause_ms));
    }
}

bool periodic_start(struct periodic_task *repeat, void (*task)(void *arg), void *arg,
                    int64_t pause_ms) {
    pthread_t thread;
    *repeat = (struct periodic_task){.task = task, .arg = arg, .pause_ms = pause_ms};
    return pthread_create(&thread, NULL, run_periodic_thread, repeat) == 0 &&
           pthread_detach(thread) == 0;
}
