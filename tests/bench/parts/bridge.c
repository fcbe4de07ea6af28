/* SPDX-License-Identifier: MIT */
/* slot-bench-bridge DIRECTORY COUNTERS: measure how long a bridge's main loop is busy with its
 * segment, on a host with this many counters, some with slots in use. Prints a line for each call:
 * its name, and the longest time in nanoseconds of CPU time. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "conf/conf.h"
#include "tests/kit/c/control_open.h"

enum { HELD = 50000, SESSION_MS = 3600 * 1000, TURNS = 20 };

struct bridge {
    struct control *control;
    slotshare *worker;
    uint32_t counters;
    int result;
    char error[512];
};

static int fail(const struct bridge *bridge, const char *what, int result) {
    fprintf(stderr, "slot-bench-bridge: %s: %s\n", what,
            *bridge->error ? bridge->error : slotshare_strerror(result));
    return -1;
}

static struct conf *configuration(const struct bridge *bridge, const char *directory,
                                  unsigned limit) {
    char text[1024];
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    (void)snprintf(text, sizeof text,
                   "[node]\nname = bench\ndirectory = %s\nsegment = reload\ncounters = %u\n"
                   "[cluster]\ntls = off\nreplicate = outbound_domains\n"
                   "member bench = tcp://127.0.0.1:1\nmember other = tcp://127.0.0.1:2\n"
                   "[global]\ncluster_max_outbound_connections = %u\n",
                   directory, bridge->counters + bridge->counters / 7, limit);
    (void)conf_load_text("bench", text, strlen(text), "bench", &conf, &errors);
    for (size_t i = 0; i < errors.count; i++) {
        fprintf(stderr, "slot-bench-bridge: %s\n", errors.line[i]);
    }
    conf_errors_free(&errors);
    return conf;
}

static uint64_t charged(void) {
    struct timespec now;
    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
}

/* Use each counter once, and keep the last slots. */
static int work(struct bridge *bridge) {
    for (uint32_t i = 0; i < bridge->counters; i++) {
        char name[32];
        slotshare_slot slot;
        (void)snprintf(name, sizeof name, "recipient-%u.example", i);
        const struct slotshare_connection connection = {.domain = name};
        int result = slotshare_acquire(bridge->worker, &connection, &slot);
        if (result == SLOTSHARE_OK && i + HELD < bridge->counters) {
            result = slotshare_release(bridge->worker, slot);
        }
        if (result != SLOTSHARE_OK) {
            return fail(bridge, name, result);
        }
    }
    return 0;
}

static int visit(const struct control_counter *counter, void *arg) {
    *(int64_t *)arg += counter->in_use;
    return 0;
}

enum { BUSY, RESERVE, RELOAD, FITS, COMMIT, REAP, CALLS };
static const struct {
    const char *name;
    int turns;
} calls[CALLS] = {{"busy", 3}, {"reserve", 3}, {"reload", 1},
                  {"fits", 0}, {"commit", 1},  {"reap", 20}};

/* @return true: there is more to do. */
static bool make_call(struct bridge *bridge, int call, const struct conf *next) {
    int64_t sum = 0;
    bool more = false;
    switch (call) {
    case BUSY:
        more = control_each_busy_counter(bridge->control, visit, &sum);
        break;
    case RESERVE:
        control_each_counter_over_reserve(bridge->control, visit, &sum);
        break;
    case RELOAD:
        bridge->result = control_publish_pending_config(bridge->control, next, bridge->error,
                                                        sizeof bridge->error);
        break;
    case FITS:
        (void)control_usage_fits_pending_config(bridge->control, &more);
        break;
    case COMMIT:
        control_commit_pending_config(bridge->control);
        break;
    default:
        (void)control_reap_dead_owners(bridge->control);
        (void)nanosleep(&(struct timespec){.tv_nsec = 60000000}, NULL);
    }
    return more;
}

static int measure(struct bridge *bridge, const struct conf *next) {
    while (make_call(bridge, BUSY, next)) { /* so that its memory is allocated */
    }
    for (int call = 0; call < CALLS; call++) {
        uint64_t longest = 0;
        bool more = true;
        for (int turn = 0; turn < calls[call].turns || more; turn++) {
            uint64_t start = charged();
            more = make_call(bridge, call, next);
            uint64_t took = charged() - start;
            longest = took > longest ? took : longest;
        }
        printf("%s %lu\n", calls[call].name, (unsigned long)longest);
    }
    return bridge->result == SLOTSHARE_OK ? 0 : fail(bridge, "reload", bridge->result);
}

static int run(struct bridge *bridge, const struct conf *now, const struct conf *next) {
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;
    struct core_persistent memory;
    int result =
        control_open(&bridge->control, now, NULL, NULL, bridge->error, sizeof bridge->error);
    if (result != SLOTSHARE_OK) {
        return fail(bridge, "segment", result);
    }
    control_load_protocol_state(bridge->control, &memory);
    memory.session_end = control_now() + SESSION_MS;
    control_store_protocol_state(bridge->control, &memory);
    options.directory = now->directory;
    result = slotshare_open(&bridge->worker, now->segment, &options);
    return result != SLOTSHARE_OK ? fail(bridge, "worker", result)
           : work(bridge) != 0    ? -1
                                  : measure(bridge, next);
}

int main(int argc, char **argv) {
    struct bridge bridge = {.counters = argc == 3 ? (uint32_t)strtoul(argv[2], NULL, 10) : 0};
    if (bridge.counters == 0) {
        fputs("usage: slot-bench-bridge DIRECTORY COUNTERS\n", stderr);
        return EXIT_FAILURE;
    }
    struct conf *now = configuration(&bridge, argv[1], 20);
    struct conf *next = configuration(&bridge, argv[1], 10);
    int result = now != NULL && next != NULL ? run(&bridge, now, next) : -1;
    slotshare_close(bridge.worker);
    control_close(bridge.control);
    conf_free(now);
    conf_free(next);
    return result == 0 ? EXIT_SUCCESS : EXIT_FAILURE;
}
