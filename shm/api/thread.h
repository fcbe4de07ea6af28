/* SPDX-License-Identifier: MIT */
#pragma once
/** Start a thread of the library inside somebody else's program. */
#include <pthread.h>
#include <signal.h>

/** As pthread_create(), but block all signals in the thread: they are for the program's own. */
static inline int thread_start(pthread_t *thread, void *(*run)(void *), void *arg) {
    sigset_t all;
    sigset_t before;
    sigfillset(&all);

    int why = pthread_sigmask(SIG_SETMASK, &all, &before);
    if (why == 0) {
        why = pthread_create(thread, NULL, run, arg);
        (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    }
    return why;
}
