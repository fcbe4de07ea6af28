/* SPDX-License-Identifier: MIT */
/* Short stories of limits that are allocated before their commit, because the last node is away. */
#include <stdio.h>

#include "tests/limiter/sim/stories/stories.h"

enum { D = C + 1 };
enum { AWAY, BACK, WANT, LOAD, PAUSE, RESTART, BOOT, AT_MOST, HAS };

/* b: a mask of nodes in its lowest byte, and above that a number. */
static void grant_limit_story(struct sim *sim, uint64_t what, uint64_t b) {
    int32_t number = (int32_t)(b >> 8), in_use = 0;

    for (int i = 0; i < sim->nodes; i++) {
        if ((b >> i & 1) == 0) {
            continue;
        }
        in_use += sim->node[i].in_use[0];
        if (what == AWAY || what == BACK) {
            isolate(sim, i, what == AWAY, what == AWAY);
        } else if (what == WANT) {
            demand(sim, i, number);
        } else if (what == LOAD) {
            node_load_file(sim, i, number);
        } else if (what == PAUSE) {
            node_pause(sim, i, number / 10.);
        } else if (what == RESTART) {
            node_bridge_crash(sim, i, .05);
        } else if (what == BOOT) {
            node_host_crash(sim, i, .05);
        }
    }
    if ((what == AT_MOST && in_use > number) || (what == HAS && in_use != number)) {
        (void)snprintf(sim->stuck, sizeof sim->stuck, "%d are in use instead of %d at %.1f s",
                       in_use, number, seconds(sim));
    }
}

enum { OF_A = 1, OF_B = 2, OF_C = 4, OF_D = 8, OF_AB = 3, OF_ABC = 7, OF_ALL = 255 };

static void step(struct sim *sim, double s, uint64_t what, uint64_t nodes, uint64_t number) {
    struct sim_step *step = plan_step(sim, s, STEP_STORY);
    step->a = what;
    step->b = nodes | number << 8;
}

/* ---- a limit of 30 is raised to 60, and then replaced by 40 or withdrawn ---- */

/* From 31 s on, the raise is allocated. */
static void start_raised(struct sim *sim, uint64_t seed, int nodes) {
    struct core_timers timers = core_timers_default();
    const int32_t limit = 30, more = 60, less = 40;
    uint64_t last = (uint64_t)1 << (nodes - 1);

    timers.session = timers.drain = 12000;
    sim_start(sim, seed, nodes, &limit, 1, 50, &timers);
    sim->hold_s = 1e6;
    sim->tail = 0;
    sim->story = grant_limit_story;
    sim_add_config(sim, 2 * last - 1, &more);
    sim_add_config(sim, 2 * last - 1, &less);
    step(sim, 3, AWAY, last, 0);
    step(sim, 5, LOAD, last - 1, 1);
}

/* C receives no allocation messages from 39.9 s on, and only A can lead. */
static double deaf_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    bool allocation = to == C && message->type == CORE_SEND_ALLOCATION;
    bool vote = from != A && message->type == CORE_SEND_VOTE_REQUEST;
    return seconds(sim) > 39.9 && (allocation || vote) ? -1 : 0;
}

/* A leads again before the slots above the next limit have drained, and C keeps its part of 60. So
 * A and B must not take again all that they have released. In some runs, their bridges restart. */
void raise_lowered_begin(struct sim *sim, uint64_t seed) {
    bool withdrawn = seed % 2 == 0;

    start_raised(sim, seed, 4);
    sim->intercept = deaf_intercept;
    step(sim, 4, WANT, OF_ABC, 60);
    step(sim, moment(sim, 40, 40.3), LOAD, OF_ABC, withdrawn ? 0 : 2);
    step(sim, 40.6, seed % 4 < 2 ? PAUSE : RESTART, seed % 4 < 2 ? OF_A : OF_AB, 25);
    step(sim, 45.5, WANT, OF_AB, 0);
    step(sim, 47.5, WANT, OF_AB, 60);
    step(sim, 50, AT_MOST, OF_ALL, withdrawn ? 30 : 40);
}

/* The same, but all members join that were not gone. So they have all but the reserve of C at once.
 */
void raise_gone_begin(struct sim *sim, uint64_t seed) {
    start_raised(sim, seed, 3);
    step(sim, 4, WANT, OF_A, 60);
    step(sim, moment(sim, 40, 40.3), LOAD, OF_AB, 0);
    step(sim, 40.5, PAUSE, OF_A, 25);
    step(sim, 41, WANT, OF_A, 0);
    step(sim, 41, WANT, OF_B, 60);
    step(sim, 47, HAS, OF_B, 25);
}

/* The raise has drained when A fails. So the next coordinator expects no more than 30. */
void raise_drained_begin(struct sim *sim, uint64_t seed) {
    start_raised(sim, seed, 3);
    step(sim, 4, WANT, OF_B, 60);
    step(sim, 35, BACK, OF_C, 0);
    step(sim, 38, WANT, OF_B, 0);
    step(sim, moment(sim, 39, 40), LOAD, OF_AB, 0);
    step(sim, 41, WANT, OF_B, 60);
    step(sim, 43, AWAY, OF_A, 0);
    step(sim, 49, WANT, OF_B, 0);
    step(sim, 49.5, WANT, OF_B, 60);
    step(sim, 52, HAS, OF_B, 25);
}

/* B receives nothing of what A says from 30 s on, except requests for votes. Later only B leads. */
static double untold_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    double from_s = sim->nodes == 4 ? 35 : 29.5;
    bool allocation =
        from == A && to == B && message->type == CORE_SEND_ALLOCATION && seconds(sim) > from_s;
    bool vote = from != B && message->type == CORE_SEND_VOTE_REQUEST && seconds(sim) > 37;
    return allocation || vote ? -1 : 0;
}

/* B misses that the raise is allocated, and leads after it is withdrawn. It must not find A with
 * 50. */
void raise_untold_begin(struct sim *sim, uint64_t seed) {
    start_raised(sim, seed, 3);
    sim->intercept = untold_intercept;
    step(sim, 4, WANT, OF_A, 60);
    step(sim, moment(sim, 35, 36), LOAD, OF_B, 0);
}

/* B misses that D is back, and leads when D is away again. It must not find D with a large share.
 */
void raise_back_begin(struct sim *sim, uint64_t seed) {
    start_raised(sim, seed, 4);
    sim->intercept = untold_intercept;
    step(sim, 4, WANT, OF_A, 60);
    step(sim, 33, WANT, OF_A, 0);
    step(sim, 33, WANT, OF_D, 60);
    step(sim, moment(sim, 35.1, 35.5), BACK, OF_D, 0);
    step(sim, 37, AWAY, OF_D, 0);
    step(sim, 42, WANT, OF_A, 60);
}

/* B receives no allocation messages from 29 s on, and C none for a little more than a session. */
static double rejoin_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const double s = seconds(sim);
    bool is_deaf = (to == B && s > 29) || (to == C && s > 19.5 && s < 32);
    return is_deaf && from == A && message->type == CORE_SEND_ALLOCATION ? -1 : 0;
}

/* C joins again before B knows of the raise. So all stay within 30, of which D can have 3. */
void raise_rejoin_begin(struct sim *sim, uint64_t seed) {
    start_raised(sim, seed, 4);
    sim->intercept = rejoin_intercept;
    step(sim, 4, WANT, OF_A, 60);
    step(sim, 30, WANT, OF_C, 60);
    step(sim, 34, AT_MOST, OF_ABC, 27);
}

/* ---- a limit of 30 is lowered to 4 while a host is down ---- */

static void start_lowered(struct sim *sim, uint64_t seed, int nodes) {
    const int32_t less = 4;
    uint64_t last = (uint64_t)1 << (nodes - 1);

    start_nodes(sim, seed, nodes, grant_limit_story);
    sim_add_config(sim, 2 * last - 1, &less);
    sim_add_absent(sim, last);
    node_host_crash(sim, nodes - 1, 1e6);
    step(sim, moment(sim, 13, 14), LOAD, last - 1, 1);
}

/* The busy node has all of it, also after a restart of its bridge. Two busy ones have equal parts.
 */
void lower_lent_begin(struct sim *sim, uint64_t seed) {
    start_lowered(sim, seed, 3);
    step(sim, 4, WANT, OF_B, 60);
    step(sim, 15, WANT, OF_B, 0);
    step(sim, 16, WANT, OF_B, 60);
    step(sim, 18, HAS, OF_B, 4);
    step(sim, 19, RESTART, OF_B, 0);
    step(sim, 30, HAS, OF_B, 4);
    step(sim, 30, WANT, OF_A, 60);
    step(sim, 34, HAS, OF_A, 2);
    step(sim, 34, WANT, OF_B, 0);
    step(sim, 36, HAS, OF_A, 4);
}

/* D has lent its part, is cut off, and regains its reserve. A must have returned that. */
void lower_regained_begin(struct sim *sim, uint64_t seed) {
    start_lowered(sim, seed, 5);
    step(sim, 15, WANT, OF_A, 60);
    step(sim, 17, HAS, OF_A, 4);
    step(sim, moment(sim, 17, 18), AWAY, OF_D, 0);
    step(sim, 19, WANT, OF_D, 60);
    step(sim, 53, HAS, OF_D, 1);
}

/* A has all of it and is cut off. The next coordinator must not give that to B. */
void lower_unknown_begin(struct sim *sim, uint64_t seed) {
    start_lowered(sim, seed, 5);
    step(sim, 15, WANT, OF_A, 60);
    step(sim, moment(sim, 18, 19), AWAY, OF_A, 0);
    step(sim, 19, WANT, OF_B, 60);
    step(sim, 33, HAS, OF_B, 3);
}

/* D has lent its part, and its host restarts. Its admission must not return that at once. */
void lower_booted_begin(struct sim *sim, uint64_t seed) {
    start_lowered(sim, seed, 5);
    step(sim, 15, WANT, OF_A, 60);
    step(sim, moment(sim, 18, 19), BOOT, OF_D, 0);
    step(sim, 19, WANT, OF_D, 60);
    step(sim, 27, HAS, OF_D, 2);
}

/* B has all of it, and uses it only while its bridge is paused beyond its session. */
void lower_paused_begin(struct sim *sim, uint64_t seed) {
    start_lowered(sim, seed, 5);
    step(sim, 15, WANT, OF_B, 60);
    step(sim, 17, WANT, OF_B, 0);
    step(sim, moment(sim, 18, 18.5), PAUSE, OF_B, 65);
    step(sim, 19, WANT, OF_B, 3);
    step(sim, 19, WANT, OF_A, 60);
}

/* B receives no grants from 13 s on. */
static double drains_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, B);
    (void)from;
    return to == B && part != NULL && part->grants > 0 && seconds(sim) > 13 ? -1 : 0;
}

/* A has more than its new base share in use. B is idle, but does not confirm that it lends its
 * own. */
void lower_drains_begin(struct sim *sim, uint64_t seed) {
    start_lowered(sim, seed, 3);
    sim->intercept = drains_intercept;
    step(sim, 4, WANT, OF_A, 10);
    step(sim, 4, WANT, OF_B, 11);
    step(sim, 12, WANT, OF_B, 0);
    step(sim, 17.5, AT_MOST, OF_A, 2);
}

/* B receives no grants from 28 s on. */
static double returns_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    return seconds(sim) > 28 ? drains_intercept(sim, from, to, message) : 0;
}

/* B has borrowed most of a limit of 12 when D returns without that file. If B keeps the loan, D
 * gets none of it. Otherwise the loan ends, and D has its part of 30. */
void lower_returns_begin(struct sim *sim, uint64_t seed) {
    const int32_t less = 12;

    start_nodes(sim, seed, 5, grant_limit_story);
    sim_add_config(sim, 31, &less);
    sim_add_absent(sim, 16);
    node_host_crash(sim, 4, 1e6);
    step(sim, 4, WANT, OF_B, 60);
    step(sim, 13, AWAY, OF_D, 0);
    step(sim, moment(sim, 22, 23), LOAD, OF_ABC, 1);
    step(sim, 27, HAS, OF_B, 11);
    step(sim, moment(sim, 28, 29), BACK, OF_D, 0);
    step(sim, 31, WANT, OF_D, 60);
    if (seed % 2 == 0) {
        sim->intercept = returns_intercept;
        step(sim, 32, LOAD, OF_D, 1);
        step(sim, 36, AT_MOST, OF_ALL, 12);
    } else {
        step(sim, 39, HAS, OF_D, 23);
    }
}

/* B uses more of its share just before it loads a lower limit. It must not report the old reading.
 */
void lower_unread_begin(struct sim *sim, uint64_t seed) {
    const int32_t less = 9;
    double s = 0;

    start(sim, seed, grant_limit_story);
    sim_add_config(sim, 7, &less);
    s = moment(sim, 6, 7);
    step(sim, 4, WANT, OF_B, 11);
    step(sim, s, WANT, OF_B, 20);
    step(sim, s, LOAD, OF_B, 1);
}

/* ---- replies lower a limit of 30 to 2 while a host is down ---- */

/* The living ones get 2, although the reserve of C is higher. */
void lower_reply_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, grant_limit_story);
    node_host_crash(sim, C, 1e6);
    step(sim, 4, WANT, OF_AB, 60);
    plan_step(sim, moment(sim, 13, 14), STEP_LOWER)->a = 2 + 1;
    step(sim, 18, HAS, OF_AB, 2);
    plan_step(sim, 19, STEP_LOWER);
    step(sim, 21, HAS, OF_AB, 25);
}

static void throttled_story(struct sim *sim, uint64_t step, uint64_t b) {
    (void)b;
    if (step == 0) {
        demand(sim, A, 60);
    } else if (step == 1) {
        demand(sim, C, 60);
    } else {
        expect_that(sim, sim->node[C].takes == 1, "C has taken %d of 2", (int)sim->node[C].takes);
    }
}

/* C reboots under such a throttle. Its admission does not give it its base share of 30. */
void throttled_join_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, throttled_story);
    at(sim, 4, 0);
    plan_step(sim, 6, STEP_LOWER)->a = 2 + 1;
    struct sim_step *crash = plan_step(sim, moment(sim, 12, 13), STEP_HOST_CRASH);
    crash->node = C;
    crash->s = .5;
    at(sim, 14, 1);
    at(sim, 28, 2);
}

/* A and C have one slot each under such a throttle. A does not get both while C's bridge restarts.
 */
void throttled_restart_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, grant_limit_story);
    step(sim, 4, WANT, 1 << A | 1 << C, 60);
    plan_step(sim, 6, STEP_LOWER)->a = 2 + 1;
    struct sim_step *leave = plan_step(sim, moment(sim, 13, 13.5), STEP_LEAVE);
    leave->node = C;
    leave->s = 2;
    step(sim, 14.5, HAS, 1 << A | 1 << C, 2);
    step(sim, 18, HAS, 1 << A | 1 << C, 2);
}
