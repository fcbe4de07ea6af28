/* SPDX-License-Identifier: MIT */
/* Measure how long a refused worker looks for dead processes, if there are many processes. */
#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <slotshare/slotshare.h>

#include "tests/bench/parts/bench.h"

/* Simulate many processes. One process can have several hundred handles. */
enum { NEIGHBOURS = 4, NEIGHBOURS_EACH = 1000 };
enum { ROUNDS = 15, PAUSE_MS = 130 /* longer than the time between two looks */ };

/* ---- many neighbours ------------------------------------------------------------------------- */

/* A handle has its own owner record and lock, like a process. */
static void attach_all(struct bench *bench, const char *segment, const int gate[2]) {
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
        files.rlim_cur = files.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &files);
    }
    bool ready = true;
    for (int i = 0; i < NEIGHBOURS_EACH && ready; i++) {
        ready = segment_open(bench, segment) != NULL;
    }
    (void)!write(gate[1], &ready, sizeof ready);
    (void)pause();
}

static int neighbours_start(struct bench *bench, const char *segment, pid_t pid[NEIGHBOURS]) {
    int gate[2];
    bool ready = true;
    if (pipe(gate) != 0) {
        return bench_fail(bench, "pipe: %s", strerror(errno));
    }
    for (int i = 0; i < NEIGHBOURS; i++) {
        pid[i] = ready ? fork() : -1;
        if (pid[i] == 0) {
            (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
            attach_all(bench, segment, gate);
            _exit(1);
        }
        ready = pid[i] > 0 && read(gate[0], &ready, sizeof ready) == 1 && ready;
    }
    (void)close(gate[0]);
    (void)close(gate[1]);
    return ready ? 0 : bench_fail(bench, "%s: no room for so many processes", segment);
}

static void neighbours_end(const pid_t pid[NEIGHBOURS]) {
    for (int i = 0; i < NEIGHBOURS; i++) {
        if (pid[i] > 0) {
            (void)kill(pid[i], SIGKILL);
            (void)waitpid(pid[i], NULL, 0);
        }
    }
}

int measure_crowded(struct bench *bench, struct report *report, const struct bench_case *self,
                    int (*run)(slotshare *handle, double *ns), int expected, double *ns,
                    unsigned rounds) {
    pid_t pid[NEIGHBOURS] = {0};
    if (segment_host(bench, self->name, 1024,
                     "[host \"single.example\"]\ncluster_max_outbound_connections = 1\n") != 0) {
        return -1;
    }
    int result = neighbours_start(bench, self->name, pid);
    slotshare *handle = result == 0 ? segment_open(bench, self->name) : NULL;
    if (handle != NULL) {
        result = run(handle, ns);
        slotshare_close(handle);
    }
    neighbours_end(pid);
    if (handle == NULL || result != expected) {
        return handle == NULL ? -1
                              : bench_fail(bench, "%s: %s", self->name, slotshare_strerror(result));
    }
    struct result line = {.name = self->name,
                          .what = self->what,
                          .unit = "ns",
                          .processes = NEIGHBOURS * NEIGHBOURS_EACH,
                          .wanted_value = 1e6};
    line.measured.value[0] = spread_of(ns, rounds);
    line.measured.rounds = rounds;
    report_add(report, &line);
    return 0;
}

/* ---- refusals -------------------------------------------------------------------------------- */

static int refuse(slotshare *handle, double ns[ROUNDS]) {
    const struct slotshare_connection connection = {.host = "single.example"};
    const struct timespec pause = {.tv_nsec = PAUSE_MS * 1000000L};
    slotshare_slot slot;
    int result = slotshare_acquire(handle, &connection, &slot);
    for (int i = 0; i < ROUNDS && result >= 0; i++) {
        (void)nanosleep(&pause, NULL);
        uint64_t start = bench_charged();
        result = slotshare_acquire(handle, &connection, &slot);
        ns[i] = (double)(bench_charged() - start);
    }
    return result;
}

int case_reaping(struct bench *bench, struct report *report, const struct bench_case *self) {
    double ns[ROUNDS];
    return measure_crowded(bench, report, self, refuse, SLOTSHARE_FULL, ns, ROUNDS);
}
