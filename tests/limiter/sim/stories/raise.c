/* SPDX-License-Identifier: MIT */
/* Short stories of a limit that rises from 30 to 60. Members keep their shares. */
#include "tests/limiter/sim/stories/stories.h"

enum {
    BUSY_A,
    TEN_EACH,
    LOAD_AC,
    LOAD_B,
    HOLD_B,
    FITS_B,
    HAS_30,
    HAS_60,
    MUTE_C,
    FULL,
    ROOM,
    RESTART_A,
    BUSY_B,
    BUSY_C
};

static void expect_a(struct sim *sim, int32_t in_use) {
    const int32_t has = sim->node[A].in_use[0];
    expect_that(sim, has == in_use, "A has %d of %d", has, in_use);
}

static void raise_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    switch (what) {
    case BUSY_A:
        demand(sim, A, 60);
        break;
    case TEN_EACH: /* equal to their base shares, so no records are needed */
        demand(sim, B, 10);
        demand(sim, C, 10);
        break;
    case LOAD_AC:
        node_load(sim, A);
        node_load(sim, C);
        break;
    case LOAD_B:
    case HOLD_B: /* B promises, but is not ready, so the commit waits for FITS_B */
        node_load(sim, B);
        sim->node[B].fits_told = what == HOLD_B;
        break;
    case FITS_B:
        sim->node[B].fits_told = false;
        break;
    case HAS_30:
    case HAS_60:
        expect_a(sim, what == HAS_30 ? 30 : 60);
        break;
    case MUTE_C:
        isolate(sim, C, true, false);
        demand(sim, C, 60);
        break;
    case FULL:
    case ROOM:
        sim->full = what == FULL ? 1 : 0;
        break;
    case RESTART_A:
        node_bridge_crash(sim, A, 0.05);
        break;
    default:
        demand(sim, what == BUSY_B ? B : C, 60);
        break;
    }
}

static void start_raise(struct sim *sim, uint64_t seed) {
    const int32_t limit = 60;

    start(sim, seed, raise_story);
    sim_add_config(sim, 7, &limit);
}

/* B loads the file late. Meanwhile A keeps all of the old limit, and then it has the new one. */
void raise_begin(struct sim *sim, uint64_t seed) {
    start_raise(sim, seed);
    at(sim, 4, BUSY_A);
    at(sim, moment(sim, 6, 7), LOAD_AC);
    at(sim, 7, HAS_30);
    at(sim, 12, HAS_30);
    at(sim, moment(sim, 12, 13), LOAD_B);
    at(sim, 15, HAS_60);
}

/* C has no record, so the commit raises it to its new base share. The coordinator receives no
 * report of this. */
void raise_mute_begin(struct sim *sim, uint64_t seed) {
    start_raise(sim, seed);
    at(sim, 4, TEN_EACH);
    at(sim, 4.5, BUSY_A);
    at(sim, 6, LOAD_AC);
    at(sim, 6.1, HOLD_B);
    at(sim, moment(sim, 9, 9.5), MUTE_C);
    at(sim, 9.5, FITS_B);
}

/* The segment of C refuses its first share. So C has no record, and has its new base share after
 * the commit. The next coordinator must learn this from C, which receives no admission. */
static double refused_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, C);
    return to == C && from != C && seconds(sim) > 9 && part != NULL && part->admission ? -1 : 0;
}

void raise_refused_begin(struct sim *sim, uint64_t seed) {
    start_raise(sim, seed);
    sim->intercept = refused_intercept;
    at(sim, 4, FULL);
    at(sim, 4.1, BUSY_A);
    at(sim, moment(sim, 6, 7), LOAD_AC);
    at(sim, 7, LOAD_B);
    at(sim, 10, RESTART_A);
    at(sim, 10, ROOM);
    at(sim, 14, BUSY_C);
}

/* C has a record, but drops it when a late message says that no counter is contended. So the commit
 * raises it to its new base share, as in `raise-mute`. */
static double dropped_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    bool none = message->type == CORE_SEND_ALLOCATION && message->allocation.whole &&
                message->allocation.contended == 0;
    return to == C && from != C && none && seconds(sim) < 7 ? 7.5 - seconds(sim) : 0;
}

void raise_dropped_begin(struct sim *sim, uint64_t seed) {
    start_raise(sim, seed);
    sim->intercept = dropped_intercept;
    at(sim, 3, BUSY_C);
    at(sim, 3.7, BUSY_A);
    at(sim, 3.8, TEN_EACH);
    at(sim, 8, LOAD_AC);
    at(sim, 8.1, HOLD_B);
    at(sim, moment(sim, 14, 14.5), MUTE_C);
    at(sim, 14.6, FITS_B);
}

/* Only A knows of the commit, and is cut off. B leads, and allocates the raise because A is gone.
 * It receives no confirmation that C has stored a share. Then C learns of the commit, and has its
 * new base share. */
static double elsewhere_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, C);
    bool grants = to == C && part != NULL && part->grants > 0 && seconds(sim) > 16;
    bool alone = sim->node[A].epoch == 2 && from != to && (from == A || to == A);
    bool tells = from == A && to == C && seconds(sim) > 20;
    return grants || (alone && !tells) ? -1 : 0;
}

void raise_elsewhere_begin(struct sim *sim, uint64_t seed) {
    start_raise(sim, seed);
    sim->intercept = elsewhere_intercept;
    at(sim, 3, LOAD_AC);
    at(sim, 3.1, LOAD_B);
    at(sim, moment(sim, 16.5, 17), BUSY_B);
    at(sim, 19, BUSY_C);
    at(sim, 19, BUSY_A);
}

/* ---- the same, while C is down ---- */

enum {
    DOWN_C,
    BACK_C,
    GREEDY_A,
    GREEDY_C,
    FILE_A,
    FILE_B,
    FILE_C,
    OLD_FILE_B,
    LESS_ALL,
    BRIDGE_A,
    DEAD_C,
    VOUCH,
    NEW_C,
    GREEDY_B,
    ALONE_C,
    EXPECT_A /* and more: what A must have */
};

static void down_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    switch (what) {
    case DOWN_C:
        node_host_crash(sim, C, 1e6);
        break;
    case BACK_C:
        sim_at(sim, 0, (struct sim_event){.type = EVENT_HOST_UP, .node = C});
        break;
    case GREEDY_A:
    case GREEDY_C:
        demand(sim, what == GREEDY_A ? A : C, 200);
        break;
    case FILE_A:
    case FILE_B:
    case FILE_C:
        node_load_file(sim, what == FILE_A ? A : what == FILE_B ? B : C, 1);
        break;
    case OLD_FILE_B:
        node_load_file(sim, B, 0);
        break;
    case LESS_ALL:
        for (int i = A; i <= C; i++) {
            node_load_file(sim, i, 2);
        }
        break;
    case BRIDGE_A:
        node_bridge_crash(sim, A, 0.05);
        break;
    case DEAD_C:
        node_bury(sim, C);
        break;
    case VOUCH:
        core_declare_dead(sim->node[A].core, sim_local(sim, A), sim->node[C].hash);
        core_declare_dead(sim->node[B].core, sim_local(sim, B), sim->node[C].hash);
        break;
    case NEW_C:
        node_return(sim, C, 1);
        break;
    case GREEDY_B:
        demand(sim, B, 200);
        break;
    case ALONE_C:
        isolate(sim, C, true, true);
        break;
    default:
        expect_a(sim, (int32_t)what - EXPECT_A);
        break;
    }
}

static void start_down(struct sim *sim, uint64_t seed, int32_t limit) {
    start(sim, seed, down_story);
    sim_add_config(sim, 7, &limit);
    at(sim, 3, DOWN_C);
    at(sim, 4, GREEDY_A);
    at(sim, moment(sim, 5, 6), FILE_A);
}

/* A gets the higher limit, except for the new reserve of C. After a restart of its bridge, it has
 * that without the reserve of B, which is not lent again before the commit. C returns with the old
 * file, and loads the other one later. */
void raise_down_begin(struct sim *sim, uint64_t seed) {
    start_down(sim, seed, 60);
    at(sim, 6, FILE_B);
    at(sim, 14, EXPECT_A + 50);
    at(sim, moment(sim, 15, 16), BRIDGE_A);
    at(sim, 23, EXPECT_A + 45);
    at(sim, moment(sim, 24, 25), BACK_C);
    at(sim, 30, EXPECT_A + 55);
    at(sim, 31, FILE_C);
    at(sim, 36, EXPECT_A + 60);
}

/* B returns to the old file, and C has never had another one. So the old limit counts again. */
void raise_undone_begin(struct sim *sim, uint64_t seed) {
    start_down(sim, seed, 60);
    at(sim, 6, FILE_B);
    at(sim, moment(sim, 14, 15), BACK_C);
    at(sim, 20, OLD_FILE_B);
    at(sim, 30, EXPECT_A + 30);
}

/* C returns with the old file. It uses no more than that allows, and A gets the rest. */
void raise_own_file_begin(struct sim *sim, uint64_t seed) {
    start_down(sim, seed, 90);
    at(sim, 6, FILE_B);
    at(sim, moment(sim, 14, 15), BACK_C);
    at(sim, 18, GREEDY_C);
    at(sim, 28, EXPECT_A + 60);
}

/* All load a file with a limit between the two. It is committed when A is below that. */
void raise_less_begin(struct sim *sim, uint64_t seed) {
    const int32_t less = 45;

    start_down(sim, seed, 60);
    sim_add_config(sim, 7, &less);
    at(sim, 6, FILE_B);
    at(sim, 14, BACK_C);
    at(sim, moment(sim, 20, 21), LESS_ALL);
    at(sim, 29, EXPECT_A + 45);
}

/* C is dead when the limit rises, and returns as a new node. Later it lends its reserve, is cut
 * off, and regains the new one. */
void raise_absent_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 60;

    start(sim, seed, down_story);
    sim_add_config(sim, 7, &limit);
    at(sim, 3, DEAD_C);
    at(sim, 4, GREEDY_A);
    at(sim, moment(sim, 5, 6), BRIDGE_A);
    at(sim, 10, FILE_A);
    at(sim, 10, FILE_B);
    at(sim, 11, VOUCH);
    at(sim, 15, NEW_C);
    at(sim, 22, GREEDY_B);
    at(sim, 28, ALONE_C);
    at(sim, 70, GREEDY_C);
}

/* ---- a coordinator that does not know of a raise ---- */

enum { CUT_C, FULL_AB, RAISE_AB, UNDO_A, UNDO_B, STOP_A, HEAL_C };

static void unseen_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    switch (what) {
    case CUT_C:
    case HEAL_C:
        isolate(sim, C, what == CUT_C, what == CUT_C);
        break;
    case FULL_AB:
        demand(sim, A, 60);
        demand(sim, B, 60);
        break;
    case RAISE_AB:
        node_load_file(sim, A, 1);
        node_load_file(sim, B, 1);
        break;
    case STOP_A:
        node_pause(sim, A, 2.5);
        break;
    default:
        node_load_file(sim, what == UNDO_A ? A : B, 0);
        break;
    }
}

/* After A, only C can become coordinator. */
static double unseen_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    (void)to;
    return from != C && message->type == CORE_SEND_VOTE_REQUEST && seconds(sim) > 40.55 ? -1 : 0;
}

/* A and B share the higher limit while C is cut off, and then withdraw the file. C becomes
 * coordinator before the slots above the old limit have drained. It must not take them for a
 * mistake in its accounts. */
void raise_unseen_begin(struct sim *sim, uint64_t seed) {
    struct core_timers timers = core_timers_default();
    const int32_t limit = 30, more = 60;

    timers.session = timers.drain = 12000;
    sim_start(sim, seed, 3, &limit, 1, 50, &timers);
    sim->hold_s = 1e6;
    sim->tail = 0;
    sim->story = unseen_story;
    sim->intercept = unseen_intercept;
    sim_add_config(sim, 7, &more);
    at(sim, 3, CUT_C);
    at(sim, 4, FULL_AB);
    at(sim, 5, RAISE_AB);
    at(sim, moment(sim, 40, 40.4), UNDO_B);
    at(sim, 40.5, UNDO_A);
    at(sim, 40.5, HEAL_C);
    at(sim, 40.6, STOP_A);
}

/* @param differing  the node with the other file */
static void different_file_story(struct sim *sim, uint64_t step, uint64_t differing) {
    const int busy = (int)(differing + 1) % 3;

    if (step == 0) {
        node_load_file(sim, (int)differing, 2);
    } else if (step == 1) {
        node_load_file(sim, busy, 1);
        node_load_file(sim, (busy + 1) % 3, 1);
        demand(sim, busy, 60);
    } else {
        expect_that(sim, sim->total[0] == 50, "%lld in use", (long long)sim->total[0]);
    }
}

/* One node has another file, perhaps the coordinator, when a warm-up doubles the limit. A busy node
 * gets all of it, except for the reserves of the other two. */
void raise_different_file_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;
    const double times[] = {6, 9, 28};

    start_raise(sim, seed);
    sim->story = different_file_story;
    sim->config[1].membership.same_file = true;
    sim_add_config(sim, 7, &limit);
    for (uint64_t i = 0; i < 3; i++) {
        struct sim_step *step = plan_step(sim, moment(sim, times[i], times[i] + 1), STEP_STORY);
        step->a = i;
        step->b = seed % 3;
    }
}
