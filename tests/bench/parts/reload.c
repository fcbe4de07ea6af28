/* SPDX-License-Identifier: MIT */
/* Measure how long a bridge's main loop is busy with its segment, if there are many counters. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tests/bench/parts/bench.h"

static const struct {
    const char *call, *name, *what;
} rows[] = {
    {"reload", "reload", "a bridge loads other limits, with 50,000 connections"},
    {"fits", "reload-fits", "the same: do the connections fit them?"},
    {"commit", "reload-commit", "the same: they come into force"},
    {"reserve", "reload-reserve", "what is above the reserve"},
    {"busy", "reload-busy", "what is in use of 50,000 counters"},
    {"reap", "reload-reap", "dead processes, and connections of earlier limits"},
};

static void add(struct report *report, const char *call, double ns) {
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        if (strcmp(rows[i].call, call) == 0) {
            struct result line = {.name = rows[i].name,
                                  .what = rows[i].what,
                                  .unit = "ns",
                                  .processes = 1,
                                  .wanted_value = 1e6};
            line.measured.value[0] = (struct spread){ns, ns, ns};
            line.measured.rounds = 1;
            report_add(report, &line);
        }
    }
}

int case_reload(struct bench *bench, struct report *report, const struct bench_case *self) {
    char helper[PATH_MAX + 16];
    char command[PATH_MAX + BENCH_PATH_MAX + 64];
    char call[32];
    char ns[32];
    if (helper_path(bench, "bridge", helper) != 0) {
        return -1;
    }
    (void)snprintf(command, sizeof command, "'%s' '%s' %u", helper, bench->directory,
                   bench->counters);
    FILE *out = popen(command, "re");
    while (out != NULL && fscanf(out, "%31s %31s", call, ns) == 2) {
        add(report, call, strtod(ns, NULL));
    }
    return out != NULL && pclose(out) == 0 ? 0 : bench_fail(bench, "%s: see above", self->name);
}
