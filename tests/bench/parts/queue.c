/* SPDX-License-Identifier: MIT */
/* Measure how long slotshare_queue_next() blocks an event loop. */
#include <time.h>

#include <slotshare/slotshare.h>

#include "tests/bench/parts/bench.h"

enum { WAITING = 100, ROUNDS = 7, ROUND_MS = 300 };

/* Return the longest call of a round. The loop makes one call per millisecond. */
static double longest_ns(slotshare_queue *queue) {
    const struct timespec pause = {.tv_nsec = 1000000};
    struct slotshare_ready ready;
    uint64_t longest = 0;
    for (int i = 0; i < ROUND_MS; i++) {
        uint64_t start = bench_now();
        (void)slotshare_queue_next(queue, &ready);
        uint64_t took = bench_now() - start;
        longest = took > longest ? took : longest;
        (void)nanosleep(&pause, NULL);
    }
    return (double)longest;
}

static int wait_in_queue(slotshare *handle, double ns[ROUNDS]) {
    const struct slotshare_connection connection = {.host = "single.example"};
    slotshare_queue *queue = NULL;
    slotshare_slot slot;
    int result = slotshare_acquire(handle, &connection, &slot);
    if (result == SLOTSHARE_OK) {
        result = slotshare_queue_open(handle, &queue);
    }
    for (int i = 0; i < WAITING && result == SLOTSHARE_OK; i++) {
        result = slotshare_queue_add(queue, &connection, NULL, -1);
    }
    for (int i = 0; i < ROUNDS && result == SLOTSHARE_OK; i++) {
        ns[i] = longest_ns(queue);
    }
    slotshare_queue_close(queue);
    return result;
}

int case_queue(struct bench *bench, struct report *report, const struct bench_case *self) {
    double ns[ROUNDS];
    return measure_crowded(bench, report, self, wait_in_queue, SLOTSHARE_OK, ns, ROUNDS);
}
