/* SPDX-License-Identifier: MIT */
/*
 * The random scenario `rare`: three states of the core that the other scenarios never reach. The
 * seeds take them in turn, each among crashes and changing demand.
 *
 * - Most hosts die, and the others elect a coordinator without a majority (rule 28). The network
 *   stays whole, because a partition would then exceed the limits by design.
 * - A host that has lost its disk is started with --found, and so has the others' file under
 * epoch 1.
 * - A commit removes the limit of a contended counter.
 *
 * One more state is left to core_careless_test.c: an event while a promise is being stored. A
 * bridge cannot reach it, because daemon_promise_config() answers before it returns.
 */
#include "bridge/core/internal.h"
#include "tests/limiter/sim/draw.h"
#include "tests/limiter/sim/node.h"
#include "tests/limiter/sim/stories/stories.h"

enum { KEYS = 2, REMOVED = 1 };
enum { FOUND_AGAIN, MINORITY_USES_LIMIT, COUNTER_IS_FORGOTTEN };

static void found_again(struct sim *sim, int node) {
    struct sim_node *n = &sim->node[node];

    if (n->host && n->epoch > 1) {
        node_host_crash(sim, node, 1);
        n->epoch = 1;
    }
}

/* Each survivor has at most its share in use, so they have taken over if they exceed their base
 * shares together. */
static void expect_take_over(struct sim *sim) {
    int32_t base_shares = 0;

    for (int i = 0; i < sim->top; i++) {
        base_shares += sim->node[i].host ? sim->node[i].base_share[1][0] : 0;
    }
    expect_that(sim, sim->total[0] > base_shares, "the minority has only %lld slots",
                (long long)sim->total[0]);
}

static void expect_counter_forgotten(struct sim *sim) {
    for (int i = 0; i < sim->top; i++) {
        const struct sim_node *n = &sim->node[i];
        if (n->bridge && files_lack_counter(sim, n, REMOVED)) {
            const struct counter *counter = &n->core->counter[REMOVED];
            expect_that(sim, counter->account == NULL && counter->record == RECORD_NONE,
                        "node %d still divides a counter without a limit", i);
        }
    }
}

static void rare_story(struct sim *sim, uint64_t what, uint64_t node) {
    if (what == FOUND_AGAIN) {
        found_again(sim, (int)node);
    } else if (what == MINORITY_USES_LIMIT) {
        expect_take_over(sim);
    } else {
        expect_counter_forgotten(sim);
    }
}

static void tell(struct sim *sim, double at_s, uint64_t what, int node) {
    struct sim_step *step = plan_step(sim, at_s, STEP_STORY);

    step->a = what;
    step->b = (uint64_t)node;
}

static void draw_demand(struct draw *draw, double at_s, int node, bool is_full) {
    struct sim_step *step = draw_fault(draw, at_s, STEP_DEMAND, node, 0);

    for (int key = 0; key < KEYS; key++) {
        const int32_t limit = draw_limit(draw->sim, key);
        step->demand[key] = is_full ? 2 * limit : (int32_t)PICK(draw, 0, 1, limit, 2 * limit);
    }
}

static void draw_demands_and_crashes(struct draw *draw, double until_s) {
    for (double at_s = 0; at_s < until_s; at_s += draw_uniform(draw, .5, 3)) {
        draw_demand(draw, at_s, draw_node(draw), /* is_full = */ false);
    }
    for (double at_s = 4; at_s < until_s; at_s += draw_uniform(draw, 2, 12)) {
        const enum sim_step_type type = draw_chance(draw, .5) ? STEP_BRIDGE_CRASH : STEP_LEAVE;
        const int node = draw_chance(draw, .5) ? SIM_LEADER : draw_node(draw);
        draw_fault(draw, at_s, type, node, PICK(draw, .1, 2));
    }
}

static void draw_loss_of_majority(struct draw *draw) {
    const int first_survivor = draw_node(draw);
    const int survivors = (draw->n - 1) / 2;

    draw->seconds = 90;
    draw_demands_and_crashes(draw, 35);
    for (int i = 0; i < draw->n; i++) {
        const int node = (first_survivor + i) % draw->n;
        if (i < survivors) {
            draw_demand(draw, 36, node, /* is_full = */ true);
        } else {
            draw_fault(draw, draw_uniform(draw, 6, 20), STEP_HOST_CRASH, node, 1000);
        }
    }
    tell(draw->sim, 89, MINORITY_USES_LIMIT, 0);
}

/* Add a configuration with the same members, and let all load it. */
static struct sim_config *draw_next_file(struct draw *draw, const int32_t *limits) {
    struct sim *sim = draw->sim;
    const int file = sim_add_config(sim, sim->config[0].mask, limits);

    for (int i = 0; i < draw->n; i++) {
        draw_fault(draw, draw_uniform(draw, 6, 10), STEP_LOAD, i, 0);
    }
    return &sim->config[file];
}

static void draw_lost_epochs(struct draw *draw) {
    const int32_t limits[KEYS] = {(int32_t)PICK(draw, 10, 40), 20};

    draw_next_file(draw, limits);
    draw_demands_and_crashes(draw, draw->seconds);
    /* Node 0 keeps its epoch, or the cluster could lose it altogether. */
    for (int node = 1; node < draw->n; node++) {
        tell(draw->sim, draw_uniform(draw, 12, draw->seconds), FOUND_AGAIN, node);
    }
}

/* A bridge stops enforcing a limit when it loads a file without it. Here it is never enforced,
 * which divides it in the same way. The other counter must not suffer. */
static void draw_removal_of_counter(struct draw *draw) {
    struct sim *sim = draw->sim;
    struct sim_config *next = draw_next_file(draw, sim->config[0].limit);

    next->removed[REMOVED] = next->observed[REMOVED] = sim->config[0].observed[REMOVED] = true;
    for (int i = 0; i < draw->n; i++) {
        node_observe(sim, i);
    }
    draw_demands_and_crashes(draw, draw->seconds - 10);
    tell(draw->sim, draw->seconds - 1, COUNTER_IS_FORGOTTEN, 0);
}

void rare_begin(struct sim *sim, uint64_t seed) {
    static void (*const kinds[])(struct draw *) = {draw_loss_of_majority, draw_lost_epochs,
                                                   draw_removal_of_counter};
    struct draw draw = {.sim = sim, .random = seed * 86028121 + 13, .seconds = 40};
    const int32_t limits[KEYS] = {30, 20};
    struct core_timers timers = sim_short_timers();

    draw.n = sim->drawn_nodes = (int)PICK(&draw, 3, 4, 5);
    if (kinds[seed % 3] == draw_loss_of_majority) {
        timers.take_over_after = (uint32_t)PICK(&draw, 8000, 15000);
    }
    sim_start(sim, seed, draw.n, limits, KEYS, 50, &timers);
    sim->story = rare_story;

    kinds[seed % 3](&draw);
    sim->seconds = draw.seconds;
    draw_weather(&draw, (struct sim_network){.loss = PICK(&draw, 0, .02), .doubled = .05}, 0);
}
