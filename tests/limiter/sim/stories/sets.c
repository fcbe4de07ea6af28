/* SPDX-License-Identifier: MIT */
/* Stories of limits below the number of nodes, also of connections that need slots of several
 * counters. Five nodes want the slots, so they use them in turn. No node may wait much longer than
 * all turns take, or use much more than the others, and no slot may be unused for long. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tests/limiter/sim/stories/stories.h"

enum { LOOK, JUDGE, NODES = 5 };

/* Node i wants connections of set i modulo sets, or of the only counter. */
struct set_case {
    int keys, sets; /* sets: 0 if there is one counter */
    int32_t limit;
    uint32_t set[SIM_SETS];
    double hold_s, pause_s; /* mean duration of a connection; time until a worker has a slot */
    double wait_s;          /* longest acceptable wait */
    double used;            /* lowest acceptable average use of all slots */
    double most;            /* highest acceptable use by one node: 1 is an equal part */
};

struct set_watch {
    const struct set_case *what;
    sim_time connected[NODES], wait; /* time of the last connection; longest time without one */
    uint64_t used, slots, by_node[NODES];
};

static void look(const struct sim *sim, struct set_watch *watch) {
    for (int i = 0; i < NODES; i++) {
        const struct sim_node *node = &sim->node[i];
        if ((sim->sets > 0 ? node->set_open[i % sim->sets] : node->in_use[0]) > 0) {
            watch->connected[i] = sim->now;
        }
        sim_time wait = sim->now - watch->connected[i];
        watch->wait = wait > watch->wait ? wait : watch->wait;
        watch->by_node[i] += (uint64_t)node->in_use[0];
    }
    for (int key = 0; key < sim->keys; key++) {
        watch->used += (uint64_t)sim->total[key];
        watch->slots += (uint64_t)watch->what->limit;
    }
}

static void sets_story(struct sim *sim, uint64_t what, uint64_t unused) {
    struct set_watch *watch = sim->story_state;

    (void)unused;
    if (what == LOOK) {
        look(sim, watch);
        return;
    }
    double wait = (double)watch->wait / 1e6;
    double used = (double)watch->used / (double)watch->slots;
    uint64_t most = 0;
    for (int i = 0; i < NODES; i++) {
        most = watch->by_node[i] > most ? watch->by_node[i] : most;
    }
    double part = (double)most * NODES / (double)watch->used;
    if (wait > watch->what->wait_s || used < watch->what->used || part > watch->what->most) {
        snprintf(sim->stuck, sizeof sim->stuck,
                 "longest wait %.1f s, %.1f%% used, at most %.2f equal parts", wait, 100 * used,
                 part);
    }
}

/* Deliver messages in order, as a connection does. */
static double in_order(struct sim *sim, int from, int to, struct sim_message *message) {
    (void)from;
    net_again(sim, to, message, .005);
    return -1;
}

static void sets_begin(struct sim *sim, uint64_t seed, const struct set_case *what) {
    const double begin_s = 5, end_s = 905, look_s = .2;
    const int32_t limits[] = {what->limit, what->limit, what->limit};
    struct core_timers timers = core_timers_default();
    struct set_watch *watch = calloc(1, sizeof *watch);

    if (watch == NULL) {
        abort();
    }
    sim_start(sim, seed, NODES, limits, what->keys, 25, &timers);
    sim->tail = 0;
    sim->story = sets_story;
    sim->intercept = in_order;
    sim->story_state = watch;
    watch->what = what;
    sim->sets = what->sets;
    sim->hold_s = what->hold_s;
    sim->pause_s = what->pause_s;
    memcpy(sim->set, what->set, sizeof sim->set);
    for (int i = 0; i < NODES; i++) {
        struct sim_step *step = plan_step(sim, begin_s, STEP_DEMAND);
        step->node = i;
        step->demand[0] = what->sets > 0 ? -1 : 2;
        if (what->sets > 0) {
            step->set_demand[i % what->sets] = 2;
        }
        watch->connected[i] = (sim_time)(begin_s * 1e6);
    }
    for (double s = begin_s + look_s; s < end_s; s += look_s) {
        at(sim, s, LOOK);
    }
    at(sim, end_s, JUDGE);
}

/* Three nodes need both counters, and two need only the second one. */
void two_counters_begin(struct sim *sim, uint64_t seed) {
    static const struct set_case what = {2, 2, 1, {3, 2}, 2, 0, 80, .78, NODES};
    sets_begin(sim, seed, &what);
}

/* All nodes need the same slot, for a short time each. So the turns are short. */
void short_turns_begin(struct sim *sim, uint64_t seed) {
    static const struct set_case what = {1, 0, 1, {0}, .1, .02, 20, .7, 1.3};
    sets_begin(sim, seed, &what);
}

/* Each node needs two of three counters, so at most two slots are in use at a time. */
void three_counters_begin(struct sim *sim, uint64_t seed) {
    static const struct set_case what = {3, 3, 1, {3, 6, 5}, 2, 0, 80, .65, NODES};
    sets_begin(sim, seed, &what);
}

/* In each turn, two nodes get a slot, and one of the other three keeps its own. */
void kept_turns_begin(struct sim *sim, uint64_t seed) {
    static const struct set_case what = {1, 0, 3, {0}, .1, .02, 20, .7, 1.3};
    sets_begin(sim, seed, &what);
}
