/* SPDX-License-Identifier: MIT */
/* Short stories of a quota that rises or falls, or that gets a new member. */
#include "bridge/core/internal.h"
#include "tests/limiter/sim/node.h"
#include "tests/limiter/sim/stories/quota_steps.h"

/* The coordinator refuses the joins of C for a minute. */
static double unadmitted_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    (void)to;
    if (from == C && message->type == CORE_SEND_HEARTBEAT && seconds(sim) < 60) {
        message->heartbeat.incomplete = true;
    }
    return 0;
}

/* C has been drained for longer than the window, and A has sent the whole quota. C is resumed, and
 * its part is filled before it has a session. It must not get a reserve on top of what A has sent.
 */
void reserve_rises_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    sim->hands_over = sim->no_vacancy = true;
    sim->witnesses = 1 << C;
    start_quota(sim, seed, 20);
    sim->intercept = unadmitted_intercept;
    sim->witnesses = 0;
    sim_add_config(sim, 7, &limit);
    sim_fill_quarantined(sim);
    step(sim, 50, SEND, A, 30);
    step(sim, 52, SENT, A, 30);
    step(sim, 53, LOAD, A, 1);
    step(sim, 54, SEND, C, 10);
    step(sim, 56, LOAD, A, 2);
    step(sim, 64, COMMITTED, A, 2);
}

enum { NEW_NODE = C + 1 };

/* The new node hears nothing from the moment when all have proposed to add it, for a minute. */
static double deaf_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    (void)from;
    (void)message;
    return to == NEW_NODE && sim->node[C].file != 0 && seconds(sim) < 70 ? -1 : 0;
}

/* A new node misses the commit that adds it. A uses the whole limit, and the new node's part is
 * filled. That commit must not wait for an admission, which cannot come before it. And the node
 * must not use its reserve on top of what A has sent. Odd seeds have a quota. */
void new_filled_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    sim->stores = sim->exact = sim->hands_over = seed % 2 == 1;
    sim->window_s = 20;
    start(sim, seed, quota_story);
    sim->intercept = deaf_intercept;
    sim_add_config(sim, 15, &limit);
    sim_fill_quarantined(sim);
    step(sim, 5, LOAD_ONE, NEW_NODE, 1);
    step(sim, 6, LOAD_ONE, A, 1);
    step(sim, 6, LOAD_ONE, B, 1);
    step(sim, 8, LOAD_ONE, C, 1);
    step(sim, 12, COMMITTED, A, 1);
    step(sim, 60, SEND, A, 30);
    step(sim, 62, SENT, A, 30);
    step(sim, 63, SEND, NEW_NODE, 10);
    step(sim, 64, LOAD, A, 2);
    step(sim, 64, LOAD_ONE, NEW_NODE, 2);
    step(sim, 75, COMMITTED, A, 2);
}

/* C has sent 10, and is off when the quota rises to 60. A can send the rest, except for the
 * reserve of B, which cannot be lent during a proposal (21). */
void quota_raise_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 60;

    start_quota(sim, seed, 100);
    sim_add_config(sim, 7, &limit);
    step(sim, 6, SEND, C, 10);
    step(sim, 10, OFF, C, 0);
    step(sim, 22, LOAD, A, 1);
    step(sim, 24, SEND, A, 60);
    step(sim, 28, SENT, A, 55);
}

/* The coordinator A has sent 20, and the quota is closed. A is off, and B restarts. When the quota
 * opens again, the note of A says 0, which was its part of the closed one. */
void quota_reopens_begin(struct sim *sim, uint64_t seed) {
    const int32_t closed = 0, open = 30;

    start_quota(sim, seed, 100);
    sim_add_config(sim, 7, &closed);
    sim_add_config(sim, 7, &open);
    step(sim, 6, SEND, A, 20);
    step(sim, 9, LOAD, A, 1);
    step(sim, 12, OFF, A, 0);
    step(sim, 30, RESTART, B, 0);
    step(sim, 46, LOAD, A, 2);
    step(sim, 48, SEND, C, 60);
}

/* C has been off for longer than the window when the coordinator restarts and the quota rises. The
 * next coordinator does not wait for another window. */
void raise_after_restart_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 60;

    start_quota(sim, seed, 20);
    sim_add_config(sim, 7, &limit);
    step(sim, 6, OFF, C, 0);
    step(sim, 46, RESTART, A, 0);
    step(sim, 52, LOAD, A, 1);
    step(sim, 54, SEND, A, 60);
    step(sim, 60, SENT, A, 45);
}

/* C sends less than its reserve, which needs no report. The quota is closed, C is removed
 * without a hand-over, and the quota opens again while A waits for it. */
void quarantine_grows_begin(struct sim *sim, uint64_t seed) {
    const int32_t closed = 0, open = 30;

    sim->hands_over = true;
    start_quota(sim, seed, 100);
    sim->node[C].cannot_hand_over = true;
    sim_add_config(sim, 7, &closed);
    sim_add_config(sim, 3, &closed);
    sim_add_config(sim, 3, &open);
    step(sim, 8, SEND, C, 4);
    step(sim, 10, LOAD, A, 1);
    step(sim, 12, LOAD, A, 2);
    step(sim, 14, SEND, A, 60);
    step(sim, 16, LOAD, A, 3);
    step(sim, 22, SENT, A, 20);
}

enum { HEARS_AGAIN_S = 24 };

/* C hears nothing from its promise on. Its scan for a join under the new epoch must be later. */
static double old_scan_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    if (from == C && message->type == CORE_SEND_HEARTBEAT &&
        message->heartbeat.join == CORE_JOIN_EXPIRED && message->heartbeat.epoch == 2) {
        const uint64_t age_ms = sim_local(sim, C) - sim->node[C].core->member.scan_from;
        expect_that(sim, seconds(sim) - (double)age_ms / 1000 > HEARS_AGAIN_S - 1,
                    "C joins with a scan from before the commit");
    }
    return to == C && sim->node[C].promise >= 0 && seconds(sim) < HEARS_AGAIN_S ? -1 : 0;
}

/* C has sent its reserve, which no scan lists. It promises to add a member, restarts and scans, and
 * only then learns of the commit, which lowers its reserve. A driver mostly reports such usage by
 * itself, too, so the story looks at the scan, and does not wait for a quota to be exceeded. */
void old_scan_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    start_quota(sim, seed, 100);
    sim_add_config(sim, 15, &limit);
    sim->intercept = old_scan_intercept;
    step(sim, 6, SEND, C, 5);
    step(sim, 8, SEND, C, 0);
    step(sim, 12, LOAD, A, 1);
    step(sim, 12, LOAD_ONE, NEW_NODE, 1);
    step(sim, 16, PAUSE, C, 0);
    step(sim, 17, SEND, A, 60);
    step(sim, 28, COMMITTED, A, 1);
}

/* C has sent 18, and is off when the quota falls to 20. The others may send only the rest. */
void lowered_off_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 20;

    start_quota(sim, seed, 100);
    sim_add_config(sim, 7, &limit);
    sim_add_absent(sim, 1 << C);
    step(sim, 6, SEND, C, 18);
    step(sim, 12, OFF, C, 0);
    step(sim, 26, LOAD, A, 1);
    if (seed % 2 == 0) {
        step(sim, 28, RESTART, A, 0);
    }
    step(sim, 46, SEND, A, 60);
    step(sim, 46, SEND, B, 60);
    step(sim, 50, AT_MOST, A, 20);
    step(sim, 50, SENT, A, seed % 2 == 0 ? 18 : 20);
}

/* A sends what C has left of the lower quota, and is off until B's session has ended. Then both
 * wait for their admissions, and B can get its own first. */
void lowered_return_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 20;

    sim->leave_s = 3;
    start_quota(sim, seed, 100);
    sim_add_config(sim, 7, &limit);
    sim_add_absent(sim, 1 << C);
    step(sim, 6, SEND, C, 12);
    step(sim, 10, STOP, C, 0);
    step(sim, 26, LOAD, A, 1);
    step(sim, 30, SEND, A, 60);
    step(sim, 34, OFF, A, 0);
    step(sim, 50, SEND, B, 60);
    step(sim, 52, ON, A, 0);
    step(sim, 76, AT_MOST, A, 20);
}

/* C has sent 14 when the quota falls to 6, and is off. After two elections, the quota rises again.
 * The note still has what C had reported. */
void reopens_reported_begin(struct sim *sim, uint64_t seed) {
    const int32_t low = 6, open = 30;

    sim->hands_over = true;
    start_quota(sim, seed, 100);
    sim_add_config(sim, 7, &low);
    sim_add_config(sim, 7, &open);
    step(sim, 6, SEND, C, 14);
    step(sim, 8, SEND, C, 0);
    step(sim, 9, LOAD, A, 1);
    step(sim, 13, OFF, C, 0);
    step(sim, 26, REBOOT, A, 0);
    step(sim, 26, REBOOT, B, 0);
    step(sim, 50, CUT, A, 0);
    step(sim, 53, HEAL, A, 0);
    step(sim, 70, LOAD, A, 2);
    step(sim, 74, SEND, A, 60);
    step(sim, 80, SENT, A, 27);
}

/* B has not learned that the quota is contended, and leaves before it learns of the commit. */
static double old_reserve_intercept(struct sim *sim, int from, int to,
                                    struct sim_message *message) {
    if (to == B && sim->committed == 1) {
        node_bridge_leave(sim, B, 1000);
        return -1;
    }
    if (from == B && message->type == CORE_SEND_HEARTBEAT && message->heartbeat.leaving) {
        message->heartbeat.records = 0;
    }
    return 0;
}

/* B has sent its reserve of 7, which no join lists. C is added, and that makes the reserve 5. */
void old_reserve_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    sim->witnesses = 1 << C;
    start_quota(sim, seed, 100);
    sim->intercept = old_reserve_intercept;
    sim->witnesses = 0;
    sim_add_config(sim, 7, &limit);
    step(sim, 6, SEND, B, 7);
    step(sim, 8, SEND, A, 60);
    step(sim, 12, LOAD, A, 1);
    step(sim, 18, COMMITTED, A, 1);
}

/* As while the usage of some member is unknown, C may use only what it is granted. */
static double grants_only_intercept(struct sim *sim, int from, int to,
                                    struct sim_message *message) {
    (void)sim, (void)from;
    if (to == C && message->type == CORE_SEND_ALLOCATION) {
        message->allocation.starts_known = false;
    }
    return 0;
}

/* A has sent 15 when the quota falls to 18. C gets the other 3, although its share is 9. */
void lowered_rest_begin(struct sim *sim, uint64_t seed) {
    const int32_t lower = 18;

    sim->hands_over = true;
    sim->crowded = 1;
    sim->witnesses = 1 << B;
    start_quota(sim, seed, 100);
    sim->intercept = grants_only_intercept;
    sim_add_config(sim, 7, &lower);
    step(sim, 16, SEND, A, 15);
    step(sim, 18, SEND, A, 0);
    step(sim, 30, LOAD, A, 1);
    for (int node = A; node <= C; node++) {
        struct sim_step *shortage = plan_step(sim, 34, STEP_DEMAND);
        shortage->node = node;
        shortage->demand[0] = 60;
    }
    step(sim, 40, SENT, A, 18);
}
