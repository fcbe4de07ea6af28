/* SPDX-License-Identifier: MIT */
/* A program that loads and unloads the library while its threads run and fork. It is not linked to
 * any library that libslotshare needs. */
#include <dlfcn.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <slotshare/slotshare.h>

#include "tests/kit/c/run.h"

enum { ROUNDS = 100, THREADS = 2, HOSTS = 1500 /* more than the cache of a process */ };

struct library {
    void *loaded;
    __typeof__(&slotshare_open) open;
    __typeof__(&slotshare_close) close;
    __typeof__(&slotshare_acquire) acquire;
    __typeof__(&slotshare_release) release;
    slotshare *handle;
    atomic_bool forked;
    sem_t used, unloaded;
};

static char directory[] = "/tmp/slotshare-load-XXXXXX";

static void *function(const struct library *library, const char *name) {
    void *found = dlsym(library->loaded, name);
    assert_non_null(found);
    return found;
}

static void load(struct library *library) {
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;
    char config[64];
    (void)snprintf(config, sizeof config, "%s/conf", directory);
    options.directory = directory;
    options.config = config;
    library->loaded = dlopen(SLOTSHARE_LIBRARY, RTLD_NOW | RTLD_LOCAL);
    assert_non_null(library->loaded);
    *(void **)&library->open = function(library, "slotshare_open");
    *(void **)&library->close = function(library, "slotshare_close");
    *(void **)&library->acquire = function(library, "slotshare_acquire");
    *(void **)&library->release = function(library, "slotshare_release");
    assert_int_equal(library->open(&library->handle, "load", &options), SLOTSHARE_OK);
}

static int use(const struct library *library, int hosts) {
    int result = SLOTSHARE_OK;
    for (int i = 0; i < hosts && result == SLOTSHARE_OK; i++) {
        char host[16];
        const struct slotshare_connection to = {NULL, "one", host};
        slotshare_slot slot;
        (void)snprintf(host, sizeof host, "mx%d", i);
        result = library->acquire(library->handle, &to, &slot);
        result = result == SLOTSHARE_OK ? library->release(library->handle, slot) : result;
    }
    return result;
}

/* Run until the library is unloaded. */
static void *run(void *arg) {
    struct library *library = arg;
    int result = use(library, HOSTS);
    while (result == SLOTSHARE_OK && !atomic_load(&library->forked)) {
        result = use(library, 1);
    }
    (void)sem_post(&library->used);
    (void)sem_wait(&library->unloaded);
    return result == SLOTSHARE_OK ? NULL : arg;
}

/* Fork while the other threads use the library. Not with ThreadSanitizer: it holds its own locks
 * while handlers of pthread_atfork() run, so it can deadlock with a thread that has the mutex of
 * such a handler. */
static void fork_one(const struct library *library) {
#ifdef __SANITIZE_THREAD__
    assert_int_equal(use(library, HOSTS), SLOTSHARE_OK);
    return;
#endif
    int status;
    pid_t pid = fork();
    if (pid == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
        _exit(use(library, HOSTS) == SLOTSHARE_OK ? 0 : 1);
    }
    assert_true(pid > 0);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
}

static int setup(void **state) {
    char path[64];
    (void)state;
    if (mkdtemp(directory) == NULL) {
        return -1;
    }
    (void)snprintf(path, sizeof path, "%s/conf", directory);
    FILE *file = fopen(path, "we");
    if (file == NULL) {
        return -1;
    }
    (void)fputs("[node]\nname = mta1\ncounters = 64\n"
                "[domain \"one\"]\ncluster_max_outbound_connections = 100\n",
                file);
    return fclose(file);
}

static int teardown(void **state) {
    static const char *const files[] = {"conf", "load.seg", "load.lock"};
    char path[64];
    (void)state;
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        (void)snprintf(path, sizeof path, "%s/%s", directory, files[i]);
        (void)unlink(path);
    }
    return rmdir(directory);
}

TEST_WITH(loaded_and_unloaded, void, , setup, teardown, NULL) {
    for (int round = 0; round < ROUNDS; round++) {
        struct library library = {0};
        pthread_t thread[THREADS];
        (void)sem_init(&library.used, 0, 0);
        (void)sem_init(&library.unloaded, 0, 0);
        load(&library);
        for (int i = 0; i < THREADS; i++) {
            assert_int_equal(pthread_create(&thread[i], NULL, run, &library), 0);
        }
        fork_one(&library);
        atomic_store(&library.forked, true);
        for (int i = 0; i < THREADS; i++) {
            (void)sem_wait(&library.used);
        }
        if (round % 2 == 0) {
            library.close(library.handle);
        }
        assert_int_equal(dlclose(library.loaded), 0);
        for (int i = 0; i < THREADS; i++) {
            (void)sem_post(&library.unloaded);
        }
        for (int i = 0; i < THREADS; i++) {
            void *result;
            assert_int_equal(pthread_join(thread[i], &result), 0);
            assert_null(result);
        }
    }
}
