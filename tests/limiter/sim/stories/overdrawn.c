/* SPDX-License-Identifier: MIT */
/* Stories of two senders, each with a quota of 30 in any 100 seconds. The account of the busy one
 * exceeds its limit. That must not stop the other one, even on a host that is left alone. */
#include "tests/limiter/sim/stories/stories.h"

enum { BUSY, OTHER }; /* the counters */
enum {
    FILL_ON_C,
    LOWER,
    REBOOT_B,
    ALL_OFF,
    ON_AB,
    ON_C,
    OFF_A,
    LEAVE_B_ALONE,
    OTHER_SENDS,
    OTHER_HAS_SENT
};

static void switch_on(struct sim *sim, int node) {
    sim_at(sim, 0, (struct sim_event){.type = EVENT_HOST_UP, .node = node});
}

static void overdrawn_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    switch (what) {
    case FILL_ON_C:
        demand(sim, C, 30);
        break;
    case LOWER:
        expect_that(sim, sim->total[BUSY] == 30, "the quota is not full");
        for (int node = A; node <= C; node++) {
            node_load(sim, node);
        }
        break;
    case REBOOT_B:
        expect_that(sim, sim->committed == 1, "the lower quota is not committed");
        node_host_crash(sim, B, .5);
        break;
    case ALL_OFF:
        expect_that(sim, sim->total[BUSY] == 30, "the quota is not full");
        for (int node = A; node <= C; node++) {
            node_host_crash(sim, node, 1000);
        }
        break;
    case ON_AB:
        switch_on(sim, A);
        switch_on(sim, B);
        break;
    case ON_C:
        switch_on(sim, C);
        break;
    case OFF_A:
        node_host_crash(sim, A, 1000);
        break;
    case LEAVE_B_ALONE:
        node_host_crash(sim, A, 1000);
        node_host_crash(sim, C, 1000);
        break;
    case OTHER_SENDS:
        sim->node[B].demand[OTHER] = 30;
        node_workers(sim, B);
        break;
    default: /* B's reserve is at least 5 */
        expect_that(sim, sim->total[OTHER] >= 5, "the other sender has sent only %lld",
                    (long long)sim->total[OTHER]);
        break;
    }
}

static void start_two_quotas(struct sim *sim, uint64_t seed) {
    const int32_t limits[] = {[BUSY] = 30, [OTHER] = 30};
    struct core_timers timers = core_timers_default();

    timers.drain = 2000;
    timers.grace = 600;
    sim->stores = sim->exact = true;
    sim->window_s = 100;
    sim_start(sim, seed, 3, limits, 2, 50, &timers);
    sim->story = overdrawn_story;
}

static void try_other_sender_alone(struct sim *sim, double from_s) {
    at(sim, from_s, LEAVE_B_ALONE);
    at(sim, from_s + 10, OTHER_SENDS);
    at(sim, from_s + 12, OTHER_HAS_SENT);
}

/* C uses the whole quota, which then falls to 12. B reboots. */
void overdrawn_begin(struct sim *sim, uint64_t seed) {
    const int32_t lower[] = {[BUSY] = 12, [OTHER] = 30};

    start_two_quotas(sim, seed);
    sim_add_config(sim, 7, lower);
    at(sim, 8, FILL_ON_C);
    at(sim, 12, LOWER);
    at(sim, moment(sim, 22, 23), REBOOT_B);
    try_other_sender_alone(sim, 36);
}

/* A leads after the outage, and its grants never reach B. The busy sender gets mail on B just when
 * B answers C's join. */
static double late_join_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *for_b = part_of(sim, message, B);

    const bool a_has_returned = seconds(sim) > 15 && sim->node[A].host;
    if (a_has_returned && from != A && message->type == CORE_SEND_VOTE_REQUEST) {
        return -1;
    }
    if (seconds(sim) < 50) {
        return 0;
    }
    if (from == B && part_of(sim, message, C) != NULL) {
        sim->node[B].demand[BUSY] = 15;
    }
    return from == A && to == B && for_b != NULL && for_b->grants > 0 ? -1 : 0;
}

/* A is a witness. C uses the whole quota, and all lose power. C returns last, and A dies before B
 * has a grant of that quota. So B's new account has C's 30 beside B's own base share of 15. B must
 * not use that share, although its restriction to explicit grants must end. */
void overdrawn_late_begin(struct sim *sim, uint64_t seed) {
    sim->witnesses = 1 << A;
    start_two_quotas(sim, seed);
    sim->intercept = late_join_intercept;
    at(sim, 8, FILL_ON_C);
    at(sim, 14, ALL_OFF);
    at(sim, 15, ON_AB);
    at(sim, 50, ON_C);
    at(sim, moment(sim, 53.5, 54), OFF_A);
    try_other_sender_alone(sim, 62);
}
