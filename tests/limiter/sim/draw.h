/* SPDX-License-Identifier: MIT */
#pragma once
/** Functions that random scenarios use to draw their steps. All random numbers come from
 * draw->random. */
#include "tests/limiter/sim/sim.h"

struct draw {
    struct sim *sim;
    uint64_t random;
    int n; /**< number of nodes before any are left out */
    double seconds;
};

#define PICK(draw, ...) SIM_PICK(&(draw)->random, __VA_ARGS__)

bool draw_chance(struct draw *draw, double p);
double draw_uniform(struct draw *draw, double from, double to);
int draw_node(struct draw *draw);
/** Return a random mask of some nodes, but not all. */
uint64_t draw_part(struct draw *draw);
/** Return the limit in the newest configuration. */
int32_t draw_limit(const struct sim *sim, int key);

/** Call sim_start() with draw->n nodes, except those that are left out. Some runs have a
 * witness. */
void draw_start(struct draw *draw, uint64_t seed, const int32_t *limits, int keys, uint32_t percent,
                const struct core_timers *timers);
/** Add a step that lasts s seconds. The pointer is valid until the next step is added. */
struct sim_step *draw_fault(struct draw *draw, double at, enum sim_step_type type, int node,
                            double s);
void draw_cut(struct draw *draw, double at, uint64_t mask, bool out, bool in, double s);
/** Add bad weather for the whole run. Each second is one step, so that it can be left out. */
void draw_weather(struct draw *draw, struct sim_network weather, double slow_action);
/** In a fifth of the runs, let replies lower a counter for a while, which ends before `to`. */
void draw_throttle(struct draw *draw, double from, double to);
/** In a quarter of the runs, let some connections need two or three counters. Call this last. */
void draw_sets(struct draw *draw);
/** Add a second configuration, which all nodes load between these times. It has other limits, one
 * more member or one less. */
void draw_reload(struct draw *draw, double from, double to);
