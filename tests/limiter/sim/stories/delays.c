/* SPDX-License-Identifier: MIT */
/* Short stories of rules that keep no limit, but without which slots are unused for longer. */
#include "tests/limiter/sim/stories/stories.h"

enum {
    SHORTAGE_C,
    IDLE_C,
    TAKE_AB,
    DEAF_A,
    LEAVE_A,
    STOP_A,
    LATER_C,
    C_HAS_ALL,
    OTHER_LEADS,
    AT_BASE_SHARE
};

static void delay_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    switch (what) {
    case SHORTAGE_C:
    case IDLE_C:
        demand(sim, C, what == SHORTAGE_C ? 60 : 0);
        break;
    case TAKE_AB:
        demand(sim, A, 10);
        demand(sim, B, 20);
        break;
    case DEAF_A:
        isolate(sim, A, false, true);
        break;
    case LEAVE_A:
        node_bridge_leave(sim, A, 60);
        break;
    case STOP_A:
        node_bridge_crash(sim, A, 0.05);
        break;
    case LATER_C: /* as if it had obeyed a coordinator that no other member knows of */
        node_bridge_crash(sim, C, 0.05);
        sim->node[C].persistent.term.number += 5;
        break;
    case C_HAS_ALL:
        expect_that(sim, sim->node[C].in_use[0] == 30, "C does not have the limit");
        break;
    case OTHER_LEADS:
        expect_that(sim, node_leader(sim) > A, "neither B nor C leads");
        break;
    default:
        for (int i = A; i <= C; i++) {
            expect_that(sim, !sim->node[i].counter[0].record, "a share is not at home");
        }
        break;
    }
}

/* ---- elections ---- */

/* A can send, but not receive. Its requests must not keep the votes of the others forever. */
void deaf_candidate_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, delay_story);
    at(sim, moment(sim, 5, 6), DEAF_A);
    at(sim, 40, OTHER_LEADS);
}

/* C ignores the coordinator, because it knows a higher term. */
void later_term_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, delay_story);
    at(sim, moment(sim, 5, 6), LATER_C);
    at(sim, 13, SHORTAGE_C);
    at(sim, 20, C_HAS_ALL);
}

/* The coordinator leaves. The next one need not wait until its votes have ended. */
void resign_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, delay_story);
    sim->leave_s = 3;
    const double leaves = moment(sim, 9, 10);
    at(sim, leaves, LEAVE_A);
    at(sim, leaves + 1, OTHER_LEADS);
}

/* ---- records ---- */

void calm_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, delay_story);
    at(sim, 5, SHORTAGE_C);
    at(sim, moment(sim, 6, 7), IDLE_C);
    at(sim, 22, AT_BASE_SHARE);
}

/* C gets the base shares of the others when these have reported that they do not want them. */
void idle_base_shares_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, delay_story);
    const double wants = moment(sim, 5, 15);
    at(sim, wants, SHORTAGE_C);
    at(sim, wants + 1, C_HAS_ALL);
}

static double lost_record_intercept(struct sim *sim, int from, int to,
                                    struct sim_message *message) {
    const bool lost = from == C && to == A && message->type == CORE_SEND_HEARTBEAT &&
                      message->heartbeat.records > 0 && seconds(sim) < 10.3;
    return lost ? -1 : 0;
}

/* The first heartbeats in which C wants more are lost. */
void lost_record_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, delay_story);
    sim->intercept = lost_record_intercept;
    at(sim, moment(sim, 9, 10), SHORTAGE_C);
    at(sim, 14, C_HAS_ALL);
}

/* ---- a lender joins after the member that has its reserve ---- */

static double lender_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, B);

    if (part != NULL && part->admission && seconds(sim) > 8) {
        expect_that(sim, part->grants > 0 && part->grant[0].share >= 20, "B loses its loan");
    }
    (void)to;
    return from == C && message->type == CORE_SEND_HEARTBEAT && seconds(sim) > 8 ? 0.1 : 0;
}

void late_lender_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, delay_story);
    sim->intercept = lender_intercept;
    at(sim, 4, TAKE_AB);
    at(sim, moment(sim, 9, 10), STOP_A);
}
