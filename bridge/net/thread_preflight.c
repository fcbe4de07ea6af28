/* SPDX-License-Identifier: MIT */
/*
 * Check at the start that this process may create as many threads as nng needs
 * (net_check_threads_can_start() in net.h). If memory or threads run out while nng 1.5.2 starts, it
 * crashes or hangs. So the same number of idle threads is started first, as a trial, and a low
 * ulimit or container limit gives a clear error message instead.
 */
#include "bridge/net/net.h"

#include <errno.h>
#include <malloc.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <nng/nng.h>

#include "base/macros.h"
#include "shm/util/text.h"

enum {
    NNG_FIXED_THREADS = 7, /* the threads that nng starts on any machine */
    /* nng also starts two threads per CPU up to this number, and one more per CPU. */
    NNG_TASK_THREADS_MAX = 16,
    BRIDGE_THREADS = 5,            /* the threads of the bridge itself */
    TABLE_BYTES = 4 * 1024 * 1024, /* the least memory that the bridge needs besides stacks */
};

/* Wait until the mutex `barrier` is unlocked, so that all threads exist at the same time. */
static void *run_idle_test_thread(void *barrier) {
    (void)pthread_mutex_lock(barrier);
    (void)pthread_mutex_unlock(barrier);
    return NULL;
}

/* Run `count` threads at once, while the memory for the bridge's tables is allocated.
 * @return 0, or an errno */
static int try_starting_threads(size_t count) {
    pthread_mutex_t barrier = PTHREAD_MUTEX_INITIALIZER;
    pthread_t *thread = calloc(count, sizeof *thread);
    void *tables = malloc(TABLE_BYTES);
    int error = thread != NULL && tables != NULL ? 0 : ENOMEM;
    size_t started = 0;

    (void)pthread_mutex_lock(&barrier);
    while (error == 0 && started < count) {
        error = pthread_create(&thread[started], NULL, run_idle_test_thread, &barrier);
        if (error == 0) {
            started++;
        }
    }
    (void)pthread_mutex_unlock(&barrier);

    while (started > 0) {
        started--;
        (void)pthread_join(thread[started], NULL);
    }
    free(tables);
    free(thread);
    return error;
}

/* Return how many threads nng and the bridge start on this machine. */
static size_t count_needed_threads(void) {
    const long online = sysconf(_SC_NPROCESSORS_ONLN);
    const size_t processors = online > 0 ? (size_t)online : 1;
    const size_t task_threads = MIN(2 * processors, NNG_TASK_THREADS_MAX);

    return NNG_FIXED_THREADS + BRIDGE_THREADS + task_threads + processors;
}

int net_check_threads_can_start(char *error, size_t error_size) {
    const size_t threads = count_needed_threads();

    /* Use one arena for malloc(). Otherwise each new thread that allocates memory reserves 64 MB of
     * address space, until none is left for the next thread. */
    (void)mallopt(M_ARENA_MAX, 1);

    const int trial_error = try_starting_threads(threads);
    if (trial_error != 0) {
        return text_format_error(
            error, error_size,
            "too little memory for %zu threads, or not so many allowed (%s). Raise the "
            "limits of this process ('ulimit -v', 'ulimit -u'), or those of its unit or "
            "container",
            threads, strerror(trial_error));
    }

    /* The first call starts all threads of nng. Make it before anything else uses up the limits. */
    nng_aio *aio = NULL;
    if (nng_aio_alloc(&aio, NULL, NULL) == 0) {
        nng_aio_free(aio);
    }
    return 0;
}
