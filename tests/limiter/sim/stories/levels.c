/* SPDX-License-Identifier: MIT */
/* Short stories of slots that a member gets before it wants them, of callers that go first, and of
 * a link that is cut. */

#include "tests/limiter/sim/stories/stories.h"

/* ---- bursts ---- */

enum {
    A_HAS_22,
    A_HAS_26,
    A_HAS_30,
    RESERVES,
    B_USES_4,
    B_KEEPS_4,
    A_WANTS /* and more: how many */
};

static void burst_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    if (what >= A_WANTS) {
        demand(sim, A, (int32_t)what - A_WANTS);
    } else if (what == RESERVES) {
        expect_that(sim, node_cap(sim, B, 0) == 2 && node_cap(sim, C, 0) == 2,
                    "idle members lack what nobody wants of their reserves");
    } else if (what == B_USES_4) {
        demand(sim, B, 4);
    } else if (what == B_KEEPS_4) {
        expect_that(sim, node_cap(sim, B, 0) >= 4, "B has lost slots that it uses");
    } else {
        int32_t share = what == A_HAS_22 ? 22 : what == A_HAS_26 ? 26 : 30;
        expect_that(sim, node_cap(sim, A, 0) == share, "A has another share");
    }
}

/* A gets twice what it wants. After the burst, the others have back what A has not wanted of their
 * reserves. A keeps the rest, also when it uses less. */
void burst_begin(struct sim *sim, uint64_t seed) {
    double s = 0;

    start(sim, seed, burst_story);
    s = moment(sim, 4, 5);
    at(sim, s, A_WANTS + 11);
    at(sim, s + .2, A_HAS_22);
    at(sim, s + .3, A_WANTS + 23);
    at(sim, s + .5, A_HAS_30);
    at(sim, s + .6, A_WANTS + 26);
    at(sim, s + 3, RESERVES);
    at(sim, s + 3.1, A_WANTS);
    at(sim, s + 4, A_HAS_26);
}

/* B begins to use its reserve just before A gets it ahead. B has not reported that yet. */
void burst_unreported_begin(struct sim *sim, uint64_t seed) {
    double s = 0;

    start(sim, seed, burst_story);
    s = moment(sim, 5.5, 6);
    at(sim, 3, A_WANTS + 11);
    at(sim, s, B_USES_4);
    at(sim, s, A_WANTS + 21);
    for (int i = 1; i < 100; i++) {
        at(sim, s + i * .002, B_KEEPS_4);
    }
}

/* ---- callers that go first ---- */

enum { ALL_WANT, TWO_WANT, ONE_FIRST, MORE_FIRST, ALL_FIRST, ENDS, SERVED, PARTS, QUARTER, TURN };

static void first_story(struct sim *sim, uint64_t what, uint64_t b) {
    const struct sim_node *n = sim->node;

    if (what == ALL_WANT || what == TWO_WANT) {
        for (int i = A; i <= (what == ALL_WANT ? C : B); i++) {
            demand(sim, i, 60);
        }
    } else if (what <= ALL_FIRST) {
        sim->node[C].first = what == ONE_FIRST ? 1 : what == MORE_FIRST ? 12 : 60;
        demand(sim, C, what == ONE_FIRST ? 1 : 60);
    } else if (what == ENDS) {
        node_close_all(sim, (int)b, 0);
        node_workers(sim, (int)b);
    } else if (what == SERVED) {
        expect_that(sim, n[C].in_use[0] == 1, "the caller that goes first still waits");
    } else if (what == PARTS) {
        expect_that(sim, n[A].in_use[0] == 9 && n[B].in_use[0] == 9 && n[C].in_use[0] == 12,
                    "12 that go first do not leave 9 and 9");
    } else if (what == QUARTER) {
        expect_that(sim, n[A].in_use[0] + n[B].in_use[0] == 7 && n[C].in_use[0] == 23,
                    "the others do not have a quarter");
    } else {
        expect_that(sim, n[A].in_use[0] + n[B].in_use[0] == (int32_t)b && sim->total[0] == 2,
                    "the others have a slot in the wrong turn");
    }
}

static void start_two_slots(struct sim *sim, uint64_t seed) {
    struct core_timers timers = core_timers_default();
    const int32_t limit = 2;

    timers.drain = 2000;
    timers.grace = 600;
    sim_start(sim, seed, 3, &limit, 1, 50, &timers);
    sim->hold_s = 1e6;
    sim->tail = 0;
    sim->story = first_story;
    at(sim, 3, TWO_WANT);
}

static void at_with(struct sim *sim, double s, uint64_t what, uint64_t b) {
    struct sim_step *step = plan_step(sim, s, STEP_STORY);
    step->a = what;
    step->b = b;
}

/* A and B have one slot each. C gets the one that is released next, whichever that is. */
void first_next_begin(struct sim *sim, uint64_t seed) {
    start_two_slots(sim, seed);
    double s = moment(sim, 8, 14);
    if (seed % 4 >= 2) { /* C has asked before, and waits for its turn */
        at(sim, s - .1, ALL_WANT);
    }
    at(sim, s, ONE_FIRST);
    at_with(sim, s + .3, ENDS, seed % 2);
    at(sim, s + .4, SERVED);
}

/* C wants both slots without end. The others get one after three turns of 5 s, until it has
 * drained. */
void first_turns_begin(struct sim *sim, uint64_t seed) {
    start_two_slots(sim, seed);
    double s = moment(sim, 8, 14);
    at(sim, s, ALL_FIRST);
    at_with(sim, s + 14, TURN, 0);
    at_with(sim, s + 18.5, TURN, 1);
    at_with(sim, s + 26, TURN, 0);
}

/* Of 30 slots, C gets what goes first, but no more for that, and at most three quarters. */
void first_parts_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, first_story);
    at(sim, 3, ALL_WANT);
    at(sim, moment(sim, 5, 6), MORE_FIRST);
    at(sim, 10, PARTS);
    at(sim, 10.2, ALL_FIRST);
    at(sim, 14.5, QUARTER);
}

/* ---- allocation messages are full ---- */

/* With one counter, a message has room for two grants. In this run, 16 members share 1,000 slots,
 * and half of them go first. So the shares of the first members change all the time. The last ones
 * must get their grants, too. */
void full_allocations_begin(struct sim *sim, uint64_t seed) {
    (void)seed;
    brief_first_begin(sim, 758804);
}

/* ---- a link to the coordinator is cut ---- */

enum { CUT_BOTH, CUT_TO_A, CUT_FROM_A, HAS_ALL, ONE_LEADS };

static void link_story(struct sim *sim, uint64_t what, uint64_t b) {
    int last = sim->nodes - 1;

    (void)b;
    if (what == ONE_LEADS) {
        expect_that(sim, node_leader(sim) >= 0, "nobody leads");
        return;
    }
    if (what == HAS_ALL) {
        expect_that(sim, sim->node[last].in_use[0] == 30, "the last node does not have the limit");
        return;
    }
    for (int i = A; i < last - 1; i++) {
        set_cut(sim, last, i, what != CUT_FROM_A);
        set_cut(sim, i, last, what != CUT_TO_A);
    }
    demand(sim, last, 60);
}

/* The last of three or four nodes has a link only to the one before it. So that one must lead. */
void cut_link_begin(struct sim *sim, uint64_t seed) {
    start_nodes(sim, seed, 3 + (int)(seed % 2), link_story);
    at(sim, moment(sim, 4, 5), seed % 3);
    at(sim, 25, HAS_ALL);
    at(sim, 60, HAS_ALL);
}

static double unable_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    (void)sim;
    (void)to;
    return from == B && message->type == CORE_SEND_VOTE_REQUEST ? -1 : 0;
}

/* B reaches most, but its requests for votes are lost. So the others must not wait for it forever.
 */
void link_unable_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, link_story);
    sim->intercept = unable_intercept;
    at(sim, moment(sim, 4, 5), CUT_BOTH);
    at(sim, 27, ONE_LEADS);
}

static void large_story(struct sim *sim, uint64_t step, uint64_t b) {
    (void)b;
    if (step == 0) {
        demand(sim, A, 60);
    } else if (step == 1) {
        sim->node[C].one_message = true;
        sim->node[C].first = 28;
        demand(sim, C, 28);
    } else {
        expect_that(sim, sim->node[C].takes >= 28, "the large message still waits");
    }
}

/* A sends small messages at a rate of 30 in 2 s. C has an overdue one for 28 recipients. */
void first_large_begin(struct sim *sim, uint64_t seed) {
    sim->window_s = 2;
    start(sim, seed, large_story);
    at(sim, 6, 0);
    at(sim, moment(sim, 9, 11), 1);
    at(sim, 20, 2);
}
