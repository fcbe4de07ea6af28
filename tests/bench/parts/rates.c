/* SPDX-License-Identifier: MIT */
/* Compare the last of a million connections in a day with the first ones. */
#include <slotshare/slotshare.h>

#include "tests/bench/parts/bench.h"

enum { MOST = 1000000, BLOCKS = 7, BLOCK = 20000 };

/* The limit is only observed, because a new host begins nothing for a day. */
static const char limits[] = "[host \"one.example\"]\nenforce = no\n"
                             "cluster_outbound_throttle_connections = 1000000/86400\n";

/* @return nanoseconds for each; negative: an error of the library */
static double begin(slotshare *handle, int count) {
    const struct slotshare_connection connection = {.host = "one.example"};
    const uint64_t start = bench_charged();
    for (int i = 0; i < count; i++) {
        slotshare_slot slot;
        int result = slotshare_acquire(handle, &connection, &slot);
        result = result == SLOTSHARE_OK ? slotshare_release(handle, slot) : result;
        if (result != SLOTSHARE_OK) {
            return result > 0 ? -result : result;
        }
    }
    return (double)(bench_charged() - start) / count;
}

static double begin_all(slotshare *handle, struct measurement *out) {
    double value[2][BLOCKS] = {{0}};
    double ratio[BLOCKS];
    double result = 0;
    for (int i = 0; result >= 0 && i < 2 * BLOCKS; i++) {
        if (i == BLOCKS) {
            result = begin(handle, MOST - 2 * BLOCKS * BLOCK);
        }
        if (result >= 0) {
            result = value[i < BLOCKS ? 1 : 0][i % BLOCKS] = begin(handle, BLOCK);
        }
    }
    for (int i = 0; result >= 0 && i < BLOCKS; i++) {
        ratio[i] = value[0][i] / value[1][i];
    }
    if (result >= 0) {
        *out = (struct measurement){
            .value = {spread_of(value[0], BLOCKS), spread_of(value[1], BLOCKS)},
            .ratio = spread_of(ratio, BLOCKS),
            .rounds = BLOCKS};
    }
    return result;
}

int case_rates(struct bench *bench, struct report *report, const struct bench_case *self) {
    struct result line = {.name = self->name,
                          .what = self->what,
                          .unit = "ns",
                          .peer = "the first ones",
                          .processes = 1,
                          .wanted_ratio = 1.2};
    slotshare *handle =
        segment_host(bench, self->name, 1024, limits) == 0 ? segment_open(bench, self->name) : NULL;
    if (handle == NULL) {
        return -1;
    }
    const double result = begin_all(handle, &line.measured);
    slotshare_close(handle);
    if (result < 0) {
        return bench_fail(bench, "%s: %s", self->name, slotshare_strerror((int)-result));
    }
    report_add(report, &line);
    return 0;
}
