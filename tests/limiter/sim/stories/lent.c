/* SPDX-License-Identifier: MIT */
/* Short stories of lent reserves. C is idle, so the others use the whole limit. Then C needs its
 * reserve. Without contact, C has it again 27.3 s after the end of its session. */
#include "tests/limiter/sim/stories/stories.h"

enum {
    TAKE_AB,
    TAKE_C,
    LONE_C,
    SLEEP_C,
    BOOT_C,
    NOTHING_C,
    RESERVE_C,
    TAKE_30,
    STOP_A,
    WANT_3,
    TAKE_A,
    DEAF_B,
    FILE_1,
    TAKE_BC
};

/* One slot can be on its way between A and B. */
static void expect(struct sim *sim, int32_t of_c, int64_t of_all) {
    if (sim->node[C].in_use[0] != of_c || sim->total[0] > of_all || sim->total[0] < of_all - 1) {
        snprintf(sim->stuck, sizeof sim->stuck, "C has %d, all have %lld, at %.1f s",
                 sim->node[C].in_use[0], (long long)sim->total[0], seconds(sim));
    }
}

static void lent_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    switch (what) {
    case TAKE_AB:
        demand(sim, A, 60);
        demand(sim, B, 60);
        break;
    case TAKE_C:
        demand(sim, C, 60);
        break;
    case LONE_C:
        isolate(sim, C, true, true);
        break;
    case SLEEP_C:
        node_pause(sim, C, 7.5);
        break;
    case BOOT_C:
        node_host_crash(sim, C, 0.05);
        break;
    case TAKE_30:
        demand(sim, A, 20);
        demand(sim, B, 10);
        break;
    case STOP_A:
        node_bridge_crash(sim, A, 3.6);
        break;
    case WANT_3:
        demand(sim, C, 3);
        break;
    case TAKE_A:
        demand(sim, A, 60);
        break;
    case DEAF_B:
        isolate(sim, B, false, true);
        break;
    case FILE_1:
        for (int i = 0; i < sim->nodes; i++) {
            node_load_file(sim, i, 1);
        }
        break;
    case TAKE_BC:
        demand(sim, B, 60);
        demand(sim, C, 60);
        break;
    case NOTHING_C:
        expect(sim, 0, 25); /* the others have returned the reserve, but C cannot know this */
        break;
    default:
        expect(sim, 5, 30);
        break;
    }
}

/* After it is isolated, C has no slots at first, and later its reserve. */
void lent_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, lent_story);
    at(sim, 5, TAKE_AB);
    at(sim, moment(sim, 9, 10), LONE_C);
    at(sim, 15.5, TAKE_C);
    at(sim, 35, NOTHING_C);
    at(sim, 45, RESERVE_C);
}

/* A host that has just started does not know which reserves are lent. */
void lent_boot_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, lent_story);
    at(sim, 5, TAKE_AB);
    at(sim, moment(sim, 9, 10), BOOT_C);
    at(sim, 10.1, TAKE_C);
}

/* C continues without a session, while the others still use its reserve. */
void lent_join_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, lent_story);
    at(sim, 5, TAKE_AB);
    at(sim, moment(sim, 9, 9.2), SLEEP_C);
    at(sim, 16, TAKE_C);
}

/* B receives acknowledgements, but never the grants that lower its share. */
static double unconfirmed_intercept(struct sim *sim, int from, int to,
                                    struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, B);
    bool grants = part != NULL && part->grants > 0 && !part->admission;

    (void)from;
    return to == B && grants && seconds(sim) > 9 ? -1 : 0;
}

void lent_unconfirmed_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, lent_story);
    sim->intercept = unconfirmed_intercept;
    at(sim, 5, TAKE_AB);
    at(sim, moment(sim, 9, 10), LONE_C);
    at(sim, 40, TAKE_C);
}

/* After a boot, C requests a session again and again, but receives no admission. */
static double unheard_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, C);

    (void)from;
    return to == C && part != NULL && part->admission && seconds(sim) > 9 ? -1 : 0;
}

void lent_unheard_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, lent_story);
    sim->intercept = unheard_intercept;
    at(sim, 5, TAKE_AB);
    at(sim, moment(sim, 9, 10), BOOT_C);
    at(sim, 40, TAKE_C);
}

/* C joins B, the next coordinator. Its session ends before the admission arrives. So C joins again,
 * and is counted with its reserve, but A and B still use that. */
static double late_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, C);

    if (to != C || from == C || part == NULL || seconds(sim) < 6) {
        return 0;
    }
    if (from == A && seconds(sim) < 9.1) {
        return -1;
    }
    return part->admission && seconds(sim) < 12.5 ? 12.5 - seconds(sim) : 0;
}

void lent_late_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, lent_story);
    sim->intercept = late_intercept;
    at(sim, 4, TAKE_30);
    at(sim, moment(sim, 8.8, 9), STOP_A);
    at(sim, 9.5, WANT_3);
}

/* Four of five nodes promise a lower limit that will only be observed, and B does not receive this.
 * So it is not committed. Then C is isolated, and has its reserve of the limit in force. */
void lent_observed_begin(struct sim *sim, uint64_t seed) {
    const int32_t low = 5;

    start_nodes(sim, seed, 5, lent_story);
    sim_add_config(sim, 31, &low);
    sim->config[1].observed[0] = true;
    at(sim, 5, TAKE_A);
    at(sim, 8.9, DEAF_B);
    at(sim, 9, FILE_1);
    at(sim, moment(sim, 10, 11), LONE_C);
    at(sim, 46, TAKE_BC);
}
