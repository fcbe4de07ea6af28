/* SPDX-License-Identifier: MIT */
/* Short stories of a member that replaces or withdraws its proposal. In a session, it stores first
 * what the proposal has lowered. */
#include <stdio.h>

#include "tests/limiter/sim/node.h"
#include "tests/limiter/sim/stories/stories.h"

enum {
    FULL_AB,
    FULL_C,
    SEVEN_C,
    NONE_C,
    ONE_ALL,
    FILE_0,
    FILE_1,
    SEVEN_FILE_2,
    RESTART_C,
    NO_ROOM_FILE_0,
    ROOM
};

static void replace_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    switch (what) {
    case FULL_AB:
        demand(sim, A, 60);
        demand(sim, B, 60);
        break;
    case FULL_C:
        demand(sim, C, 60);
        break;
    case SEVEN_C:
    case NONE_C:
        demand(sim, C, what == SEVEN_C ? 7 : 0);
        break;
    case ONE_ALL:
        for (int i = A; i <= C; i++) {
            demand(sim, i, 1);
        }
        break;
    case FILE_0:
    case FILE_1:
        node_load_file(sim, C, what == FILE_0 ? 0 : 1);
        break;
    case SEVEN_FILE_2: /* the bridge has not read the new connections yet */
        demand(sim, C, 7);
        node_load_file(sim, C, 2);
        break;
    case RESTART_C:
        node_bridge_crash(sim, C, 0.05);
        break;
    case NO_ROOM_FILE_0:
        sim->full = 1;
        node_load_file(sim, C, 0);
        break;
    default:
        sim->full = 0;
        break;
    }
}

static void start_replace(struct sim *sim, uint64_t seed, int32_t limit) {
    start(sim, seed, replace_story);
    sim_add_config(sim, 7, &limit);
}

/* The segment of C has no room for the lower share, so C gives its session up. Each admission
 * arrives again after that. C is isolated then. */
static double given_up_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, C);
    if (to == C && from != C && seconds(sim) < 4 && part != NULL && part->admission) {
        net_again(sim, C, message, 5);
    }
    return (from == C || to == C) && from != to && seconds(sim) > 5.9 ? -1 : 0;
}

void old_admission_begin(struct sim *sim, uint64_t seed) {
    start_replace(sim, seed, 9);
    sim->intercept = given_up_intercept;
    at(sim, .5, FULL_C);
    at(sim, moment(sim, 3.2, 3.4), FILE_1);
    at(sim, 5, FULL_AB);
    at(sim, moment(sim, 6, 6.3), NO_ROOM_FILE_0);
    at(sim, 6.5, ROOM);
}

/* C has reported a lower cap, but stored no share. Its next bridge does not know that. */
static double restart_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    (void)message;
    return (from == C || to == C) && from != to && seconds(sim) > 8 ? -1 : 0;
}

void replace_restart_begin(struct sim *sim, uint64_t seed) {
    start_replace(sim, seed, 21);
    sim->intercept = restart_intercept;
    at(sim, 3.5, FILE_1);
    at(sim, 4, SEVEN_C);
    at(sim, 5, FULL_AB);
    at(sim, moment(sim, 8, 8.2), RESTART_C);
    at(sim, 8.5, FILE_0);
    at(sim, 8.6, FULL_C);
}

/* C uses all that its proposal allows when it loads a lower one. Its last reading was less. */
static double unread_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    (void)message;
    return from == C && to != C && seconds(sim) > 10 && seconds(sim) < 12 ? -1 : 0;
}

void replace_unread_begin(struct sim *sim, uint64_t seed) {
    const int32_t least = 9;

    start_replace(sim, seed, 21);
    sim_add_config(sim, 7, &least);
    sim->intercept = unread_intercept;
    at(sim, 3.5, FILE_1);
    at(sim, 4, FULL_AB);
    at(sim, 6, SEVEN_C); /* from now on, the share is stored */
    at(sim, 10, NONE_C);
    at(sim, moment(sim, 12, 12.3), SEVEN_FILE_2);
}

/* The bridge of C has last read one slot. Since then C has taken more, and nobody else wanted any.
 * Most of them are above the first limit when the second one comes. */
void replace_above_begin(struct sim *sim, uint64_t seed) {
    const int32_t none = 0;
    double first = moment(sim, 18, 18.2);

    start_replace(sim, seed, 9);
    sim_add_config(sim, 7, &none);
    at(sim, .5, FULL_C);
    at(sim, moment(sim, 2, 2.2), ONE_ALL);
    at(sim, 17, SEVEN_C);
    at(sim, first, FILE_1);
    at(sim, first + .03, SEVEN_FILE_2);
    at(sim, first + .03, FULL_AB);
}

/* ---- a file that waits ---- */

enum { THEY_FILE_1, NEXT_FILE_2, THEY_FILE_2 };

static void waits_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    for (int i = A; i <= C; i++) {
        if (what == THEY_FILE_1 || (i == C) == (what == NEXT_FILE_2)) {
            node_load_file(sim, i, what == THEY_FILE_1 ? 1 : 2);
        }
    }
}

/* C learns late that all agree on the first file. The others learn late what C reports. */
static double waits_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    bool agreed = message->type == CORE_SEND_ALLOCATION && message->allocation.agreed != 0;
    if (to == C && from != C && agreed && seconds(sim) < 8) {
        return -1;
    }
    return from == C && to != C && seconds(sim) > 9 ? .05 : 0;
}

/* The others have promised the first file when C loads the second one, so that waits. C must not
 * go on counting what it could have in use then. */
void replace_waits_begin(struct sim *sim, uint64_t seed) {
    const int32_t less = 27, least = 24;

    start(sim, seed, waits_story);
    sim_add_config(sim, 7, &less);
    sim_add_config(sim, 7, &least);
    sim->intercept = waits_intercept;
    at(sim, 5, THEY_FILE_1);
    at(sim, moment(sim, 7, 7.5), NEXT_FILE_2);
    at(sim, 10, THEY_FILE_2);
}

/* ---- two agreements in one term ---- */

enum { ALL_FILE_1, ALL_FILE_2, ALONE_FILE_1, HEAL, ALONE_FILE_2, COMMITTED };

static void agreement_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    if (what == ALL_FILE_1 || what == ALL_FILE_2) {
        sim->disks_full = what == ALL_FILE_1;
        for (int i = A; i <= C; i++) {
            node_load_file(sim, i, what == ALL_FILE_1 ? 1 : 2);
        }
    } else if (what == ALONE_FILE_1 || what == ALONE_FILE_2) {
        node_load_file(sim, C, what == ALONE_FILE_1 ? 1 : 2);
    } else if (what == HEAL) {
        sim->intercept = NULL;
    } else if (sim->epoch != 2) {
        (void)snprintf(sim->stuck, sizeof sim->stuck, "nothing committed at %.1f s", seconds(sim));
    }
}

/* C receives the first agreement again later, and nothing else. */
static double agreement_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    if (to == C && from != C && seconds(sim) < 6 && message->type == CORE_SEND_ALLOCATION &&
        message->allocation.agreed != 0 && part_of(sim, message, C) != NULL) {
        net_again(sim, C, message, 2);
    }
    return to == C && from != C && seconds(sim) > 6.1 ? -1 : 0;
}

/* All agree on a file, but cannot store their promises. Then all agree on another one. C returns to
 * the first file before it knows that, and must not promise it. */
void earlier_agreement_begin(struct sim *sim, uint64_t seed) {
    const int32_t less = 21, least = 9;

    start(sim, seed, agreement_story);
    sim_add_config(sim, 7, &less);
    sim_add_config(sim, 7, &least);
    sim->intercept = agreement_intercept;
    at(sim, 5, ALL_FILE_1);
    at(sim, moment(sim, 6.1, 6.2), ALL_FILE_2);
    at(sim, 6.9, ALONE_FILE_1);
    at(sim, 10, HEAL);
    at(sim, 15, ALONE_FILE_2); /* C has not always stored it */
    at(sim, 30, COMMITTED);
}

/* ---- a lower limit while C is down ---- */

enum {
    C_DOWN,
    C_BACK,
    AB_LIMIT_9,
    AB_LIMIT_12,
    C_LIMIT_12,
    ALL_COMMIT_12,
    AB_FULL,
    EPOCH_1,
    EPOCH_2,
    EXPECT /* and more: what all have together */
};

static void expect_epoch(struct sim *sim, uint64_t epoch) {
    expect_that(sim, sim->epoch == epoch, "epoch %llu", (unsigned long long)sim->epoch);
}

static void down_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    if (what == C_DOWN) {
        node_host_crash(sim, C, 1e6);
    } else if (what == C_BACK) {
        sim_at(sim, 0, (struct sim_event){.type = EVENT_HOST_UP, .node = C});
    } else if (what == AB_FULL) {
        demand(sim, A, 60);
        demand(sim, B, 60);
    } else if (what == EPOCH_1 || what == EPOCH_2) {
        expect_epoch(sim, what == EPOCH_1 ? 1 : 2);
    } else if (what >= EXPECT) {
        expect_that(sim, sim->total[0] == (int64_t)what - EXPECT, "%lld of %d",
                    (long long)sim->total[0], (int)what - EXPECT);
    }
    for (int i = A; i <= C && what >= AB_LIMIT_9 && what <= ALL_COMMIT_12; i++) {
        int file = what == AB_LIMIT_9 ? 1 : what == ALL_COMMIT_12 ? 4 : 3;
        if ((i == C) == (what == C_LIMIT_12) || what == ALL_COMMIT_12) {
            node_load_file(sim, i, file);
        }
    }
}

/* C is down, and absent in both files. */
static void start_down(struct sim *sim, uint64_t seed) {
    const int32_t nine = 9, twelve = 12;

    start(sim, seed, down_story);
    sim_add_config(sim, 7, &nine);
    sim_add_absent(sim, 1 << C);
    sim_add_config(sim, 7, &twelve);
    sim_add_absent(sim, 1 << C);
    at(sim, 3, C_DOWN);
    at(sim, 4, AB_FULL);
}

/* A and B use all of the lower limit, then all of one that is a little higher. While C is absent in
 * that proposal, nothing is committed, even if C is back and has it, too. */
void replace_absent_begin(struct sim *sim, uint64_t seed) {
    start_down(sim, seed);
    at(sim, moment(sim, 13, 14), AB_LIMIT_9);
    at(sim, 18, EXPECT + 9);
    at(sim, moment(sim, 18, 19), AB_LIMIT_12);
    at(sim, 20, EXPECT + 12);
    at(sim, moment(sim, 20, 21), C_BACK);
    at(sim, 24, C_LIMIT_12);
    at(sim, 30, EPOCH_1);
    at(sim, 30, EXPECT + 12);
    at(sim, moment(sim, 30, 31), ALL_COMMIT_12);
    at(sim, 40, EPOCH_2);
    at(sim, 40, EXPECT + 12);
}

/* The second limit comes while the slots above the first one drain. A and B use all of it. */
void replace_soon_begin(struct sim *sim, uint64_t seed) {
    start_down(sim, seed);
    at(sim, 13, AB_LIMIT_9);
    at(sim, moment(sim, 13, 15), AB_LIMIT_12);
    at(sim, 20, EXPECT + 12);
}

/* ---- a proposal that is soon withdrawn ---- */

enum { ALL_FULL, ALL_LESS, ALL_AGAIN };

static void drains_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    for (int i = A; i <= C; i++) {
        if (what == ALL_FULL) {
            demand(sim, i, 60);
        } else {
            node_load_file(sim, i, what == ALL_LESS ? 1 : 0);
        }
    }
}

/* Slots above the lower limit drain when all withdraw it. */
void replace_drains_begin(struct sim *sim, uint64_t seed) {
    const int32_t less = 9;

    start(sim, seed, drains_story);
    sim->hold_s = .5;
    sim_add_config(sim, 7, &less);
    at(sim, 5, ALL_FULL);
    for (int i = 0; i < 10; i++) {
        at(sim, 8 + i, ALL_LESS);
        at(sim, moment(sim, 8.001 + i, 8.03 + i), ALL_AGAIN);
    }
}

/* ---- a higher limit after a lower one ---- */

enum { BOTH_FILE_1, A_FULL_B_THIRD, B_FULL, A_FILE_2, B_FILE_2 };

static void higher_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    if (what == A_FULL_B_THIRD || what == B_FULL) {
        demand(sim, A, 60);
        demand(sim, B, what == B_FULL ? 60 : sim->config[1].limit[0] / 3);
    }
    for (int i = A; i <= B; i++) {
        if (what == BOTH_FILE_1 || (what >= A_FILE_2 && (i == A) == (what == A_FILE_2))) {
            node_load_file(sim, i, what == BOTH_FILE_1 ? 1 : 2);
        }
    }
}

/* The first file adds a member, and so lowers both base shares. A replaces it, and gets what B has
 * given up. Then B replaces it, too. The commit must not return its base share while A has that. */
void replace_higher_begin(struct sim *sim, uint64_t seed) {
    const int32_t more = 33 + 3 * (int32_t)(seed % 3);

    start_nodes(sim, seed, 2, higher_story);
    sim->hold_s = 4;
    sim_add_config(sim, 7, &more);
    sim_add_config(sim, 3, &more);
    at(sim, 5, BOTH_FILE_1);
    at(sim, 7, A_FULL_B_THIRD);
    at(sim, moment(sim, 12, 12.3), A_FILE_2);
    at(sim, moment(sim, 12.31, 12.5), B_FILE_2);
    at(sim, moment(sim, 12.31, 12.5), B_FULL);
}

/* ---- a coordinator replaces its proposal before it has a session of its own term ---- */

enum { SHORTAGE_BC, LESS_B, UNDO_B };

static void joins_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    if (what == UNDO_B) {
        demand(sim, B, 0);
    }
    if (what != LESS_B) {
        demand(sim, B, 60);
        demand(sim, C, 60);
    }
    if (what != SHORTAGE_BC) {
        node_load_file(sim, B, what == LESS_B ? 1 : 0);
    }
}

/* B becomes coordinator, because nobody votes for A again. C does not receive that it must return
 * slots. */
static double joins_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, C);
    bool vote = from == A && message->type == CORE_SEND_VOTE_REQUEST && seconds(sim) > 6;
    bool less = from == B && to == C && part != NULL && !part->admission && part->grants > 0 &&
                part->grant[0].share <= 15;
    return vote || less ? -1 : 0;
}

/* B and C have borrowed the reserve of A, so B does not admit itself before A has joined. Before
 * its next join, B withdraws a file that lowers its share to 10. It must not be admitted while it
 * does that: C would get what B has given up, and B would have that again. */
void replace_joins_begin(struct sim *sim, uint64_t seed) {
    struct core_timers timers = core_timers_default();
    const int32_t limit = 30, more = 40;

    timers.drain = 2000;
    sim_start(sim, seed, 3, &limit, 1, 100, &timers);
    sim->hold_s = 1e6;
    sim->tail = 0;
    sim->story = joins_story;
    sim->intercept = joins_intercept;
    sim_add_config(sim, 15, &more);
    at(sim, 3, SHORTAGE_BC);
    at(sim, 9, LESS_B);
    at(sim, moment(sim, 9.9, 10.2), UNDO_B);
}
