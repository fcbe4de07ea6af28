/* SPDX-License-Identifier: MIT */
#pragma once
/** The steps from which stories of a quota are made: 30 starts in any 100 seconds, which hosts
 * store. */
#include "tests/limiter/sim/stories/stories.h"

enum {
    SEND,
    OFF,
    ON,
    REBOOT,
    RESTART,
    PAUSE,
    STOP,
    REINSTALL,
    DAMAGE,
    CRASH,
    DEAD,
    CUT,
    HEAL,
    LOAD,
    LOAD_ONE,
    FILL,
    COMMITTED,
    BOUND,
    AT_MOST,
    SENT
};

enum { COORDINATOR = 7 }; /* in place of a node: the one that leads at the time of the step */

/** Carry out a step.
 * @param which  a node, and a number above its lowest three bits */
void quota_story(struct sim *sim, uint64_t what, uint64_t which);

static inline void step(struct sim *sim, double s, uint64_t what, int node, int number) {
    struct sim_step *next = plan_step(sim, moment(sim, s, s + .4), STEP_STORY);

    next->a = what;
    next->b = (uint64_t)node + 8 * (uint64_t)number;
}

static inline void start_quota(struct sim *sim, uint64_t seed, double window) {
    sim->stores = sim->exact = true;
    sim->window_s = window;
    start(sim, seed, quota_story);
}
