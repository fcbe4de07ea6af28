/* SPDX-License-Identifier: MIT */
/* Measure how long it takes to ask which connections must end, on a host with many. */
#include <stdlib.h>

#include <slotshare/slotshare.h>

#include "tests/bench/parts/bench.h"

enum { HELD = 50000, ABOVE = 4000, ASKED = 5000, ROUNDS = 7 };

static int hold(slotshare *handle, slotshare_slot *slot) {
    const struct slotshare_connection connection = {.host = "one.example"};
    const struct slotshare_section section = {.host = "one.example"};
    int result = SLOTSHARE_OK;
    for (int i = 0; result == SLOTSHARE_OK && i < HELD; i++) {
        result = slotshare_acquire(handle, &connection, &slot[i]);
    }
    return result == SLOTSHARE_OK
               ? slotshare_override_set(handle, &section, HELD - ABOVE, 3600, NULL, 0)
               : result;
}

/* Act as an event loop that watches some of its connections while others end. */
static int ask(slotshare *handle, const slotshare_slot *slot, int round, double *first,
               double *all) {
    int result = slotshare_release(handle, slot[HELD - 1 - round]);
    uint64_t start = bench_charged();
    for (int i = 0; result >= 0 && i < ASKED; i++) {
        result = slotshare_excess(handle, slot[i], NULL);
        *first = i == 0 ? (double)(bench_charged() - start) : *first;
    }
    *all = (double)(bench_charged() - start);
    return result < 0 ? result : SLOTSHARE_OK;
}

static void add(struct report *report, const char *name, const char *what, double *values) {
    struct result line = {
        .name = name, .what = what, .unit = "ns", .processes = 1, .wanted_value = 1e6};
    line.measured.value[0] = spread_of(values, ROUNDS);
    line.measured.rounds = ROUNDS;
    report_add(report, &line);
}

int case_excess(struct bench *bench, struct report *report, const struct bench_case *self) {
    double first[ROUNDS], all[ROUNDS];
    slotshare_slot *slot = calloc(HELD, sizeof *slot);
    slotshare *handle = NULL;
    if (slot != NULL && segment_host(bench, "excess", 1024,
                                     "[host \"one.example\"]\n"
                                     "cluster_max_outbound_connections = 50000\n") == 0) {
        handle = segment_open(bench, "excess");
    }
    int result = handle != NULL ? hold(handle, slot) : SLOTSHARE_ENOSEGMENT;
    for (int i = 0; result == SLOTSHARE_OK && i < ROUNDS; i++) {
        result = ask(handle, slot, i, &first[i], &all[i]);
    }
    slotshare_close(handle);
    free(slot);
    if (result != SLOTSHARE_OK) {
        return bench_fail(bench, "excess: %s", slotshare_strerror(result));
    }
    add(report, self->name, self->what, first);
    add(report, "excess-all", "the same, about 5,000 connections", all);
    return 0;
}
