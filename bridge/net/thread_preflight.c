/* SPDX-License-Identifier: MIT */
/*
 * Check at the start that this process may create as many threads as nng needs, so that a low
 * ulimit or container limit gives a clear error message.
 */
#include "bridge/net/net.h"

#include <errno.h>
#include <malloc.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <nng/nng.h>

#include "shm/util/text.h"

enum {
    THREADS = 7 + 5, /* of nng on any machine, and of the bridge itself */
    TASKS_MAX = 16,  /* further threads of nng: two per CPU up to this, and one per CPU */
    TABLES = 4 << 20 /* bytes that the bridge needs besides, at least */
};

static void *run_idle_test_thread(void *gate) {
    (void)pthread_mutex_lock(gate);
    (void)pthread_mutex_unlock(gate);
    return NULL;
}

/* Run `count` threads at once. @return 0; an errno */
static int try_starting_threads(size_t count) {
    pthread_mutex_t gate = PTHREAD_MUTEX_INITIALIZER;
    pthread_t *thread = calloc(count, sizeof *thread);
    void *tables = malloc(TABLES);
    int why = thread != NULL && tables != NULL ? 0 : ENOMEM;
    size_t started = 0;
    (void)pthread_mutex_lock(&gate);
    while (why == 0 && started < count) {
        why = pthread_create(&thread[started], NULL, run_idle_test_thread, &gate);
        started += why == 0 ? 1 : 0;
    }
    (void)pthread_mutex_unlock(&gate);
    while (started > 0) {
        (void)pthread_join(thread[--started], NULL);
    }
    free(tables);
    free(thread);
    return why;
}

int net_check_threads_can_start(char *error, size_t error_size) {
    const long online = sysconf(_SC_NPROCESSORS_ONLN);
    const size_t processors = online > 0 ? (size_t)online : 1;
    const size_t tasks = 2 * processors < TASKS_MAX ? 2 * processors : TASKS_MAX;
    const size_t threads = THREADS + tasks + processors;
    /* Otherwise each new thread that allocates memory reserves 64 MB of addresses, as long as there
     * are so many, and there is no room for the next thread. */
    (void)mallopt(M_ARENA_MAX, 1);
    const int why = try_starting_threads(threads);
    if (why != 0) {
        return text_format_error(
            error, error_size,
            "too little memory for %zu threads, or not so many allowed (%s). Raise the "
            "limits of this process ('ulimit -v', 'ulimit -u'), or those of its unit or "
            "container",
            threads, strerror(why));
    }
    /* The first call starts all threads of nng. Make it before anything else takes the room. */
    nng_aio *aio = NULL;
    if (nng_aio_alloc(&aio, NULL, NULL) == 0) {
        nng_aio_free(aio);
    }
    return 0;
}
