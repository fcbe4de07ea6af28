/* SPDX-License-Identifier: MIT */
/* Stories in which the core exceeds a limit. docs/reference/cluster.md names each among the ways to
 * exceed a quota. Their tests expect that, so a rule that fixes one moves it to `sim_directed`. */
#include "tests/limiter/sim/stories/stories.h"

enum { SEND_ALL, SEND_NONE, LOWER, REBOOT, RAISE, SEND_AGAIN };

static void raise_omitted_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    if (what == SEND_ALL || what == SEND_NONE) {
        demand(sim, A, what == SEND_ALL ? 30 : 0);
    } else if (what == REBOOT) {
        node_host_crash(sim, A, .5);
    } else if (what == SEND_AGAIN) {
        demand(sim, C, 10);
    } else {
        for (int node = A; node <= C; node++) {
            node_load_file(sim, node, what == LOWER ? 1 : 2);
        }
    }
}

/* A borrows and sends all 30, and the quota falls to 0. A boots, and its lists omit the quota. In
 * some runs no join names it either, so the next coordinator has no account of it. When the quota
 * is 30 again, C then sends the base share that it had lent to A. */
static void raise_omitted_begin(struct sim *sim, uint64_t seed) {
    const int32_t lower = 0;
    const int32_t as_before = 30;

    sim->stores = sim->hands_over = true;
    sim->crowded = 1;
    sim->window_s = 100;
    start(sim, seed, raise_omitted_story);
    sim_add_config(sim, 7, &lower);
    sim_add_config(sim, 7, &as_before);
    at(sim, 6, SEND_ALL);
    at(sim, 9, SEND_NONE);
    at(sim, 12, LOWER);
    at(sim, 16, REBOOT);
    at(sim, 36, RAISE);
    at(sim, 44, SEND_AGAIN);
}

const struct sim_scenario sim_open_faults[] = {
    {"raise-omitted", 50, false, raise_omitted_begin},
    {NULL, 0, false, NULL},
};
