/* SPDX-License-Identifier: MIT */
/* Change configurations while other faults happen. Files reach nodes late or in the wrong order,
 * nodes are added, members are removed or die, promises survive reboots, and some commits are known
 * to only one node. */
#include <string.h>

#include "tests/limiter/sim/sim.h"

enum { MEMBERS = 8, FILES = 7 /* at most, with the one that fills quarantined parts at the end */ };

struct draw {
    struct sim *sim;
    uint64_t random;
    double seconds;
    uint64_t members; /* in the newest file */
    uint64_t all;     /* members in any file so far */
    uint64_t dead;    /* dead, and not set up again */
    int anchor;       /* member in all files: any two must share one */
    bool drains;      /* drain and resume members */
    bool observes;    /* switch limits between enforced and only observed */
    bool absents;     /* propose some files first as if members were absent */
    bool scales;      /* only add and remove members, several at once */
};

#define PICK(draw, ...) SIM_PICK(&(draw)->random, __VA_ARGS__)

static double uniform(struct draw *draw, double from, double to) {
    return sim_draw_uniform(&draw->random, from, to);
}

static bool chance(struct draw *draw, double p) {
    return uniform(draw, 0, 1) < p;
}

/* Return a random node of the mask. -1: it is empty. */
static int one_of(struct draw *draw, uint64_t mask) {
    int found[MEMBERS], count = 0;

    for (int i = 0; i < MEMBERS; i++) {
        if ((mask >> i & 1) != 0) {
            found[count++] = i;
        }
    }
    return count == 0 ? -1 : found[sim_draw(&draw->random, (uint64_t)count)];
}

static struct sim_step *step(struct draw *draw, double at, enum sim_step_type type, int node,
                             double s) {
    struct sim_step *step = plan_step(draw->sim, at, type);
    step->node = node;
    step->s = s;
    return step;
}

static void demands(struct draw *draw) {
    for (double at = 0; at < draw->seconds; at += uniform(draw, 1, 8)) {
        for (int i = 0; i < MEMBERS; i++) {
            if (chance(draw, .4)) {
                continue;
            }
            struct sim_step *demand = step(draw, at, STEP_DEMAND, i, 0);
            for (int key = 0; key < draw->sim->keys; key++) {
                demand->demand[key] = (int32_t)PICK(draw, 0, 1, 20, 60, 120);
            }
        }
    }
}

static void faults(struct draw *draw) {
    for (double at = uniform(draw, 4, 15); at < draw->seconds;
         at += sim_draw_exponential(&draw->random, 6)) {
        int any = one_of(draw, draw->all), node = chance(draw, .4) ? SIM_LEADER : any;
        double x = uniform(draw, 0, 1), y = uniform(draw, 0, 1);
        if (x < .25) {
            step(draw, at, STEP_HOST_CRASH, node, PICK(draw, .05, .3, 5, 20));
        } else if (x < .45) {
            step(draw, at, STEP_BRIDGE_CRASH, node, PICK(draw, .05, 2, 10));
        } else if (x < .6) {
            step(draw, at, STEP_PAUSE, node, PICK(draw, 1, 3, 12));
        } else {
            struct sim_step *cut = step(draw, at, STEP_CUT, 0, PICK(draw, 1, 5, 15, 30));
            cut->mask = (uint64_t)1 << any;
            cut->out = y < .8;
            cut->in = y > .2;
        }
    }
}

/* ---- changes ---- */

static void load(struct draw *draw, double at, int node, int file) {
    step(draw, at, STEP_LOAD, node, 0)->a = (uint64_t)file;
}

/* Load a file on all nodes at different times. Sometimes, another file is loaded first by
 * mistake. */
static void roll_out(struct draw *draw, double at, uint64_t nodes, int file) {
    bool hurry = chance(draw, .5);

    for (int i = 0; i < MEMBERS; i++) {
        double late = hurry ? uniform(draw, 0, 2) : PICK(draw, .1, 3, 10, 25);
        if ((nodes >> i & 1) != 0) {
            if (chance(draw, .2) && file > 1) {
                load(draw, at + late * .8, i, 1 + (int)sim_draw(&draw->random, (uint64_t)file - 1));
            }
            load(draw, at + late + .2, i, file);
        }
    }
}

static void new_limits(struct draw *draw, int32_t *limits) {
    for (int key = 0; key < draw->sim->keys; key++) {
        double next = limits[key] * PICK(draw, .3, .6, 1, 1.05, 2, 3);
        limits[key] = next < 1 ? 1 : next > 100 ? 100 : (int32_t)next;
    }
}

static int count_of(uint64_t mask) {
    return __builtin_popcountll(mask);
}

static void add_one(struct draw *draw, double at, int file) {
    int node = one_of(draw, ~draw->members & (((uint64_t)1 << MEMBERS) - 1));

    if (node < 0) {
        return;
    }
    draw->members |= (uint64_t)1 << node;
    if ((draw->dead >> node & 1) != 0) {
        /* Set up a dead node's name again. Try this repeatedly, because its removal must be
         * committed first. */
        draw->dead &= ~((uint64_t)1 << node);
        for (double later = at; later < draw->seconds; later += 3) {
            step(draw, later, STEP_RETURN, node, 0)->a = (uint64_t)file;
        }
    }
}

static void remove_one(struct draw *draw, double at) {
    int node = count_of(draw->members) > 2
                   ? one_of(draw, draw->members & ~((uint64_t)1 << draw->anchor))
                   : -1;

    if (node < 0) {
        return;
    }
    draw->members &= ~((uint64_t)1 << node);
    draw->sim->count[COUNT_REMOVALS]++;
    if (chance(draw, .5)) {
        draw->dead |= (uint64_t)1 << node;
        step(draw, at, STEP_BURY, node, 0);
    }
}

/* Drain or resume a member, but always leave one that holds slots. */
static void drain_one(struct draw *draw) {
    uint64_t bit = (uint64_t)1 << one_of(draw, draw->members);

    if ((draw->members & ~(draw->sim->witnesses ^ bit)) != 0) {
        draw->sim->witnesses ^= bit;
    }
}

/* Switch some limits. Most become enforced, because that can fail. */
static void switch_some(struct draw *draw, const struct sim_config *from, struct sim_config *to) {
    for (int key = 0; key < draw->sim->keys; key++) {
        bool switches = chance(draw, from->observed[key] ? .7 : .4);
        to->observed[key] = from->observed[key] != switches;
    }
}

/* Propose the last file without some members. Most of them are down. @return for how long */
static double leave_absent(struct draw *draw, double at, uint64_t nodes, int file) {
    double s = PICK(draw, .3, 4, 10, 25);
    int down = one_of(draw, draw->members);

    if (chance(draw, .3)) {
        roll_out(draw, at, nodes, file);
    }
    for (int i = 0; i < MEMBERS; i++) {
        if ((nodes >> i & 1) != 0) {
            load(draw, at + uniform(draw, 0, 1), i, file);
        }
    }
    if (chance(draw, .8)) {
        step(draw, at - 1, STEP_HOST_CRASH, down, s + PICK(draw, .1, 1, 2, 10));
    }
    sim_add_absent(draw->sim, (uint64_t)1 << down | (chance(draw, .2) ? draw->random & 7 : 0));
    return s;
}

/* Nodes come and go by themselves. One that goes holds nothing, and ends when it is removed, or
 * sometimes earlier. It returns as a new one. */
static void scale(struct draw *draw, double at) {
    struct sim *sim = draw->sim;
    const int file = sim->configs, target = (int)PICK(draw, 2, 3, 5, MEMBERS);
    const uint64_t old = draw->members;

    while (count_of(draw->members) < target) {
        add_one(draw, at, file);
    }
    while (count_of(draw->members) > target) {
        int node = one_of(draw, draw->members & ~((uint64_t)1 << draw->anchor));
        draw->members &= ~((uint64_t)1 << node);
        draw->dead |= (uint64_t)1 << node;
        sim->count[COUNT_REMOVALS]++;
        step(draw, at, STEP_DEMAND, node, 0);
        step(draw, at + PICK(draw, .5, 3, 3, 6), STEP_BURY, node, 0);
    }
    draw->all |= draw->members;
    sim_add_config(sim, draw->members, sim->config[0].limit);
    for (int i = 0; i < MEMBERS; i++) {
        if (((old | draw->members) >> i & 1) != 0) {
            load(draw, at + uniform(draw, 0, .5), i, file);
        }
    }
}

static void change(struct draw *draw, double at) {
    struct sim *sim = draw->sim;
    int32_t limits[SIM_KEYS];
    uint64_t old = draw->members;
    int y = (int)sim_draw(&draw->random, 6), file = sim->configs;

    if (sim->rates && sim->config[file - 1].membership.quarantined != 0 && chance(draw, .5)) {
        sim_fill_quarantined(sim);
        roll_out(draw, at, draw->members, file);
        return;
    }
    memcpy(limits, sim->config[file - 1].limit, sizeof limits);
    if (y <= 2) {
        new_limits(draw, limits);
    }
    if (y == 2 || y == 3) {
        add_one(draw, at, file);
    } else if (y > 3) {
        remove_one(draw, at);
    }
    if (draw->drains) {
        drain_one(draw);
        /* The only member that was not drained may have been removed. */
        draw->sim->witnesses &= (draw->members & ~draw->sim->witnesses) != 0 ? UINT64_MAX : 0;
    }
    draw->all |= draw->members;
    sim_add_config(sim, draw->members, limits);
    sim->config[file].membership.same_file = sim_mix(sim->planner) % 2 == 0;
    if (draw->observes) {
        switch_some(draw, &sim->config[file - 1], &sim->config[file]);
    }
    if (draw->absents && sim->configs < FILES - 1 && chance(draw, .7)) {
        at += leave_absent(draw, at, old | draw->members, file++);
    }
    roll_out(draw, at, old | draw->members, file);
    if (chance(draw, .4)) {
        step(draw, at, STEP_LONE, 0, PICK(draw, 2, 10, 30))->in = chance(draw, .5);
    }
}

static void begin(struct sim *sim, uint64_t seed, bool drains, bool observes, bool scales) {
    struct draw draw = {.sim = sim,
                        .random = seed * 32452843 + 5,
                        .drains = drains,
                        .observes = observes,
                        .absents = seed % 3 == 0,
                        .scales = scales};
    int n = (int)PICK(&draw, 2, 3, 3, 4, 5);
    int32_t limits[2] = {(int32_t)PICK(&draw, 2, n, 20), (int32_t)PICK(&draw, 30, 60)};
    struct core_timers timers = sim_short_timers();

    sim->drawn_nodes = n;
    sim->new_nodes = chance(&draw, .3);
    sim->reboot_clock = chance(&draw, .5);
    sim->seconds = draw.seconds = PICK(&draw, 40, 80);
    sim_start(sim, seed, n, limits, 2, (uint32_t)PICK(&draw, 25, 50, 100), &timers);
    if (observes) {
        switch_some(&draw, &sim->config[0], &sim->config[0]);
        for (int i = 0; i < sim->top; i++) {
            node_observe(sim, i);
        }
    }
    sim->hold_s = PICK(&draw, 1, 4, 30);
    sim->weather = (struct sim_network){.loss = PICK(&draw, 0, .02, .1),
                                        .doubled = PICK(&draw, 0, .2),
                                        .nasty = PICK(&draw, 0, .02, .1)};
    sim->weather_slow = PICK(&draw, 0, .05);
    sim->weather_full = sim_full_segments(seed);
    for (double at = 0; at < draw.seconds; at += 1) {
        step(&draw, at, STEP_WEATHER, 0, 1);
    }
    draw.anchor = (int)sim_draw(&draw.random, (uint64_t)n);
    draw.members = draw.all = ((uint64_t)1 << n) - 1;
    for (double at = uniform(&draw, 3, 12); at < draw.seconds && sim->configs < FILES - 1;
         at += drains && chance(&draw, .5) ? uniform(&draw, 1, 5) : uniform(&draw, 5, 30)) {
        (scales ? scale : change)(&draw, at);
    }
    sim->count[COUNT_RELOADS]++;
    demands(&draw);
    faults(&draw);
    bool operated = chance(&draw, .7);
    for (double at = 10; operated && at < draw.seconds; at += uniform(&draw, 3, 20)) {
        step(&draw, at, STEP_OPERATE, 0, 0);
    }
}

void reloads_begin(struct sim *sim, uint64_t seed) {
    begin(sim, seed, false, false, false);
}

void drains_begin(struct sim *sim, uint64_t seed) {
    begin(sim, seed, true, false, false);
}

void scaling_begin(struct sim *sim, uint64_t seed) {
    begin(sim, seed, false, false, true);
}

void observe_begin(struct sim *sim, uint64_t seed) {
    begin(sim, seed, seed % 3 == 0, true, false);
}
