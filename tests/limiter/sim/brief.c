/* SPDX-License-Identifier: MIT */
/* Runs of about ten seconds, with one counter and the shortest timers. They are dense in how a
 * limit is divided: bursts, limits that are allocated before their commit, take-overs and cut
 * links. */
#include "tests/limiter/sim/draw.h"

enum { CUT_LINK, SET_WANT, LOAD_FILE, ALL_BUSY, RESET_PEAK, CHECK_FAIR, SET_FIRST };

/* Callers that go first have what they want, up to three quarters. The others have the rest.
 * Remainder slots can be on their way to the next member. */
static void check_first(struct sim *sim, int busy, int32_t wanted) {
    int32_t limit = sim->config[0].limit[0], most = limit - limit / 4, first = 0;
    int32_t others = 0, firsts = 0, with_shortage = 0;

    for (int i = 0; i < busy; i++) {
        const struct sim_node *n = &sim->node[i];
        first += n->in_use[0] < n->first ? n->in_use[0] : n->first;
        others += n->first < n->demand[0] ? n->in_use[0] : 0;
        firsts += n->first > 0;
        with_shortage += n->first < n->demand[0];
    }
    if (first < (wanted <= most ? wanted : most - (firsts - 1)) ||
        (with_shortage > 0 && others < limit / 4 - (with_shortage - 1)) || sim->peak[0] < limit) {
        (void)snprintf(sim->stuck, sizeof sim->stuck,
                       "%d want to go first and have %d; others have %d; all have had %lld of %d",
                       wanted, first, others, (long long)sim->peak[0], limit);
    }
}

static void check_fair(struct sim *sim, int busy) {
    int32_t limit = sim->config[0].limit[0], first = 0;

    for (int i = 0; i < busy && i < sim->nodes; i++) {
        first += sim->node[i].first;
    }
    if (first > 0) {
        check_first(sim, busy < sim->nodes ? busy : sim->nodes, first);
        return;
    }
    for (int i = 0; i < busy && i < sim->nodes; i++) {
        if (sim->node[i].in_use[0] < limit / busy || sim->peak[0] < limit) {
            (void)snprintf(sim->stuck, sizeof sim->stuck,
                           "node %d of %d busy ones has %d, and all have had %lld of %d", i, busy,
                           sim->node[i].in_use[0], (long long)sim->peak[0], limit);
        }
    }
}

static void set_want(struct sim *sim, int node, int32_t want) {
    sim_log(sim, "node %d wants %d", node, want);
    sim->node[node].demand[0] = want;
    if (want == 0) {
        node_close_all(sim, node, 0);
    }
    node_workers(sim, node);
}

/* b: the number of busy nodes; or a node in its lowest byte, and above that a node or a number. */
static void brief_story(struct sim *sim, uint64_t what, uint64_t b) {
    if (what == CUT_LINK) {
        sim_log(sim, "CUT from node %d to %d", (int)(b & 255), (int)(b >> 8));
        sim->cut[b & 255][b >> 8] = 1;
    } else if (what == SET_WANT && sim->node[b & 255].exists) {
        set_want(sim, (int)(b & 255), (int32_t)(b >> 8));
    } else if (what == SET_FIRST) {
        sim_log(sim, "%d go first on node %d", (int)(b >> 8), (int)(b & 255));
        sim->node[b & 255].first = (int32_t)(b >> 8);
    } else if (what == LOAD_FILE) {
        node_load_file(sim, (int)(b & 255), (int)(b >> 8));
    } else if (what == RESET_PEAK) {
        sim->peak[0] = sim->total[0];
    } else if (what == CHECK_FAIR) {
        check_fair(sim, (int)b);
    }
    for (int i = 0; what == ALL_BUSY && i < sim->nodes; i++) {
        set_want(sim, i, i < (int)b ? 2 * sim->config[0].limit[0] : 0);
    }
}

static void tell(struct draw *draw, double at, uint64_t what, uint64_t b) {
    struct sim_step *step = draw_fault(draw, at, STEP_STORY, 0, 0);
    step->a = what;
    step->b = b;
}

static void start(struct draw *draw, uint64_t seed, int32_t limit) {
    struct core_timers timers = core_timers_default();
    struct sim *sim = draw->sim;

    timers.session = 2400;
    timers.drain = (uint32_t)PICK(draw, 300, 800);
    timers.grace = 600;
    timers.leader = timers.fresh = 1000;
    timers.calm = (uint32_t)PICK(draw, 700, 8000);
    sim->seconds = draw->seconds;
    sim->story = brief_story;
    sim->skips_settling = !draw_chance(draw, .05);
    sim->count[COUNT_LARGE] += draw->n >= 16;
    sim_start(sim, seed, draw->n, &limit, 1, (uint32_t)PICK(draw, 50, 50, 100), &timers);
    sim->hold_s = limit > 100 ? 100 : PICK(draw, 4, 30, 30);
}

static void bursts(struct draw *draw, double from, double to, int busy, int32_t limit) {
    int32_t part = limit / busy + 1;

    for (double at = from; at < to; at += sim_draw_exponential(&draw->random, .5)) {
        double want = PICK(draw, 0, 0, 1, part, .85 * limit, 2 * limit, 2 * limit);
        tell(draw, at, SET_WANT, sim_draw(&draw->random, (uint64_t)busy) | (uint64_t)want << 8);
    }
}

static void weather(struct draw *draw, double from) {
    struct sim *sim = draw->sim;

    sim->weather = (struct sim_network){.loss = PICK(draw, 0, 0, .03, .1),
                                        .doubled = PICK(draw, 0, .1),
                                        .nasty = PICK(draw, 0, 0, .05)};
    sim->weather_slow = PICK(draw, 0, 0, .02);
    sim->weather_full = PICK(draw, 0, 0, 0, 0, .2);
    draw_fault(draw, from, STEP_WEATHER, 0, draw->seconds);
}

/* End a leadership, and often make another member silent or deaf shortly before. */
static void take_over(struct draw *draw, double at) {
    static const enum sim_step_type ways[] = {STEP_BRIDGE_CRASH, STEP_BRIDGE_CRASH, STEP_PAUSE,
                                              STEP_LEAVE, STEP_HOST_CRASH};
    enum sim_step_type way = ways[sim_draw(&draw->random, 5)];
    double other = at - draw_uniform(draw, 0, 1), x = draw_uniform(draw, 0, 1);
    int node = draw_node(draw);

    draw_fault(draw, at, way, SIM_LEADER, way == STEP_PAUSE ? 1.1 : PICK(draw, .05, .05, 20));
    if (x < .4) {
        draw_cut(draw, other, (uint64_t)1 << node, x<.3, x> .1, PICK(draw, 1.5, 20));
    } else if (x < .6) {
        draw_fault(draw, other, STEP_BRIDGE_CRASH, node, PICK(draw, .05, 20));
    }
}

static void load_all(struct draw *draw, double at, int file, double spread) {
    for (int i = 0; i < draw->n; i++) {
        tell(draw, at + draw_uniform(draw, 0, spread), LOAD_FILE, (uint64_t)(i | file << 8));
    }
}

/* The last node is away from the start, and sometimes returns. */
static void away(struct draw *draw, double until) {
    double s = draw_chance(draw, .4) ? until : 100;

    if (draw_chance(draw, .5)) {
        draw_cut(draw, 0, (uint64_t)1 << (draw->n - 1), true, true, s);
    } else {
        draw_fault(draw, 0, STEP_HOST_CRASH, draw->n - 1, s);
    }
}

/* A higher limit is allocated while a node is away. Then it is replaced or withdrawn. */
static void raises(struct draw *draw, uint64_t seed, int32_t limit) {
    struct sim *sim = draw->sim;
    int32_t more = (int32_t)((limit != 0 ? limit : 3) * PICK(draw, 2, 3)),
            less = (limit + more) / 2;
    int32_t half = limit / 2 + 1;
    uint64_t all = ((uint64_t)1 << draw->n) - 1;
    double end = draw_uniform(draw, 5.3, 7);

    draw->seconds = end + 3.5;
    start(draw, seed, limit);
    less = (int32_t)PICK(draw, less, limit, limit, half);
    sim_add_config(sim, all, &more);
    if (less != limit) {
        sim_add_config(sim, all, &less);
    }
    away(draw, end - draw_uniform(draw, -.5, 1.5));
    load_all(draw, 4, 1, .5);
    tell(draw, draw_uniform(draw, 4.5, end), ALL_BUSY,
         (uint64_t)PICK(draw, 1, 2, draw->n, draw->n));
    load_all(draw, end, less != limit ? 2 : 0, PICK(draw, .01, .5, 2));
    bursts(draw, end - .5, draw->seconds, draw->n, more);
    take_over(draw, end + draw_uniform(draw, -.5, 1));
    weather(draw, 4.5);
}

/* A lower limit waits for an absent member. */
static void lowers(struct draw *draw, uint64_t seed, int32_t limit) {
    int32_t half = limit / 2 + 1, less = (int32_t)PICK(draw, 1, limit > 4 ? 4 : 1, half);

    draw->seconds = 10;
    start(draw, seed, limit + 1);
    sim_add_config(draw->sim, ((uint64_t)1 << draw->n) - 1, &less);
    sim_add_absent(draw->sim, (uint64_t)1 << (draw->n - 1));
    draw_fault(draw, 0, STEP_HOST_CRASH, draw->n - 1, PICK(draw, 6, 100, 100));
    load_all(draw, draw_uniform(draw, 2, 5), 1, .3);
    bursts(draw, 3, draw->seconds, draw->n - 1, less);
    if (draw_chance(draw, .7)) {
        take_over(draw, draw_uniform(draw, 5.5, 8));
    }
    if (draw_chance(draw, .5)) {
        draw_fault(draw, draw_uniform(draw, 5.5, 7), STEP_PAUSE, draw_node(draw), 2.6);
    }
    if (draw_chance(draw, .2)) {
        load_all(draw, draw_uniform(draw, 6, 9), 2, 1);
    }
    weather(draw, 5);
}

/* Single links fail, in one direction or both. */
static void links(struct draw *draw, uint64_t seed, int32_t limit) {
    draw->seconds = 11;
    start(draw, seed, limit);
    for (int cuts = (int)PICK(draw, 1, 1, 2, 3); cuts > 0; cuts--) {
        uint64_t a = draw_chance(draw, .6) ? 0 : (uint64_t)draw_node(draw);
        uint64_t b = (uint64_t)draw_node(draw);
        double at = draw_uniform(draw, 1.5, 3), x = draw_uniform(draw, 0, 1);
        tell(draw, at, CUT_LINK, x < .8 ? a | b << 8 : b | a << 8);
        tell(draw, at, CUT_LINK, x < .2 ? a | b << 8 : b | a << 8);
    }
    bursts(draw, 2, draw->seconds, draw->n, limit);
    weather(draw, 2);
}

/* After bursts without faults, the busy nodes use all of the limit, in equal parts. */
static void shares(struct draw *draw, uint64_t seed, int32_t limit) {
    int busy = (int)(draw_chance(draw, .03) ? 16 : PICK(draw, 1, 1, 2, 2, 5));

    draw->n = busy < 3 ? 3 : busy;
    draw->seconds = 7;
    start(draw, seed, limit);
    bursts(draw, 2, 4.2, busy, limit);
    tell(draw, 4.2, ALL_BUSY, (uint64_t)busy);
    tell(draw, 5, RESET_PEAK, 0);
    tell(draw, 6.99, CHECK_FAIR, (uint64_t)busy);
}

void brief_begin(struct sim *sim, uint64_t seed) {
    static void (*const kinds[])(struct draw *, uint64_t, int32_t) = {
        raises, shares, lowers, raises, shares, lowers, raises, links};
    struct draw draw = {.sim = sim, .random = seed * 86028121 + 13};
    int32_t limit = (int32_t)(draw_chance(&draw, .03) ? 1000 : PICK(&draw, 1, 6, 6, 60));

    draw.n = (int)PICK(&draw, 3, 3, 3, 4, 4, 5);
    kinds[seed % 8](&draw, seed, limit);
    draw_throttle(&draw, 2, kinds[seed % 8] == shares ? 4.2 : draw.seconds);
}

/* The same, with callers that go first on some members. They come and go. */
void brief_first_begin(struct sim *sim, uint64_t seed) {
    brief_begin(sim, seed);
    struct draw draw = {.sim = sim, .random = seed * 49979687 + 5, .n = sim->nodes};
    int32_t limit = sim->config[0].limit[0], half = limit / 2 + 1;
    double end = seed % 8 == 1 || seed % 8 == 4 ? 4.2 : sim->seconds; /* see shares() */

    for (double at = 2; at < end; at += sim_draw_exponential(&draw.random, .6)) {
        uint64_t first = (uint64_t)PICK(&draw, 0, 0, 1, 1, half, 2 * limit);
        tell(&draw, at, SET_FIRST, (uint64_t)draw_node(&draw) | first << 8);
    }
}

/* A limit of 0 is raised while a node is away, or replies lower a limit that is only observed. */
void brief_open_begin(struct sim *sim, uint64_t seed) {
    struct draw draw = {.sim = sim, .random = seed * 67867979 + 17, .seconds = 7};

    draw.n = (int)PICK(&draw, 3, 3, 4);
    if (seed % 2 == 0) {
        raises(&draw, seed, 0);
        bursts(&draw, 4, 5, draw.n, 6);
        return;
    }
    start(&draw, seed, 6);
    sim->config[0].observed[0] = true;
    for (int i = 0; i < draw.n; i++) {
        node_observe(sim, i);
    }
    bursts(&draw, 2, draw.seconds, draw.n, 6);
    draw_fault(&draw, draw_uniform(&draw, 2, 4), STEP_LOWER, 0, 0)->a =
        (uint64_t)PICK(&draw, 1, 3, 5);
    take_over(&draw, draw_uniform(&draw, 3, 6));
    weather(&draw, 2);
}
