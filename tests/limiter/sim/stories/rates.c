/* SPDX-License-Identifier: MIT */
/* Short stories of a rate: 30 starts in any 20 or 40 seconds. A start counts even if its node
 * fails. */
#include "tests/limiter/sim/stories/stories.h"

enum {
    TAKE_A,
    TAKE_B,
    TAKE_C,
    FEW_A,
    FEW_C,
    ONE_B,
    LONE_A,
    LONE_B,
    LONE_C,
    BOOT_A,
    BOOT_B,
    KILL_A,
    KILL_C,
    BOOT_C,
    REST_C,
    NEW_LEADER,
    JOIN_B,
    VOUCH,
    LEAST_20,
    LOWER_B,
    OLD_FILE_B,
    FILE_1,
    FILE_2,
    FILE_3,
    FILE_4
};

static void rate_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    switch (what) {
    case TAKE_A:
    case TAKE_B:
    case TAKE_C:
        demand(sim, (int)what - TAKE_A, 60);
        break;
    case FEW_A:
        demand(sim, A, 6);
        break;
    case FEW_C:
        demand(sim, C, 10);
        break;
    case ONE_B:
        demand(sim, B, 1);
        break;
    case LONE_A:
    case LONE_B:
    case LONE_C:
        isolate(sim, (int)what - LONE_A, true, true);
        break;
    case BOOT_A:
    case BOOT_B:
        demand(sim, (int)what - BOOT_A, 0);
        node_host_crash(sim, (int)what - BOOT_A, .05);
        break;
    case KILL_A:
        node_host_crash(sim, A, 40);
        break;
    case KILL_C:
        node_bury(sim, C);
        break;
    case BOOT_C:
        demand(sim, C, 0);
        node_host_crash(sim, C, .05);
        break;
    case REST_C:
        node_pause(sim, C, 6);
        break;
    case NEW_LEADER:
        node_bridge_crash(sim, node_leader(sim), .05);
        break;
    case JOIN_B:
        isolate(sim, B, false, false);
        break;
    case VOUCH:
        core_declare_dead(sim->node[A].core, sim_local(sim, A), sim->node[C].hash);
        core_declare_dead(sim->node[B].core, sim_local(sim, B), sim->node[C].hash);
        break;
    case LOWER_B:
    case OLD_FILE_B:
        node_load_file(sim, B, what == LOWER_B ? 1 : 0);
        break;
    case LEAST_20:
        if (sim->total[0] < 20) {
            (void)snprintf(sim->stuck, sizeof sim->stuck, "only %lld starts count at %.1f s",
                           (long long)sim->total[0], seconds(sim));
        }
        break;
    default:
        for (int i = A; i <= C && sim->node[i].exists; i++) {
            node_load_file(sim, i, (int)what - FILE_1 + 1);
        }
        break;
    }
}

/* 12 s and a window after the beginning, all members know that there are no other starts. */
static void start_rate(struct sim *sim, uint64_t seed, double window) {
    sim->window_s = window;
    start(sim, seed, rate_story);
}

/* A member is lost. Its connections have ended, but its starts still count when its part is
 * allocated.
 */
void rate_gone_begin(struct sim *sim, uint64_t seed) {
    start_rate(sim, seed, 20);
    at(sim, 34, TAKE_C);
    at(sim, moment(sim, 36, 37), KILL_C);
    at(sim, 38, TAKE_A);
    at(sim, 38, TAKE_B);
}

/* The same, for a counter that was not contended. */
void rate_row_begin(struct sim *sim, uint64_t seed) {
    start_rate(sim, seed, 20);
    at(sim, 56, FEW_C);
    at(sim, moment(sim, 56.5, 57), KILL_C);
    at(sim, 68, TAKE_A);
    at(sim, 68, TAKE_B);
}

/* A has used B's part when its host restarts. B returns and becomes coordinator, but no member can
 * report the starts of A. C is a witness. */
void rate_usage_known_begin(struct sim *sim, uint64_t seed) {
    sim->witnesses = 1 << C;
    start_rate(sim, seed, 20);
    at(sim, 33, LONE_B);
    at(sim, 64, TAKE_A);
    at(sim, moment(sim, 68, 69), BOOT_A);
    at(sim, 69, JOIN_B);
    at(sim, 73, TAKE_B);
}

/* The same, but B replaces a proposal before it receives a share. It is not the coordinator. */
static double ungranted_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, B);
    bool grants = to == B && part != NULL && !part->admission && part->grants > 0;
    bool leads = from == B && message->type == CORE_SEND_VOTE_REQUEST;
    return (grants && seconds(sim) > 73) || leads ? -1 : 0;
}

void rate_replace_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 28;

    sim->witnesses = 1 << C;
    start_rate(sim, seed, 20);
    sim->intercept = ungranted_intercept;
    sim_add_config(sim, 7, &limit);
    at(sim, 33, LONE_B);
    at(sim, 64, TAKE_A);
    at(sim, moment(sim, 68, 69), BOOT_A);
    at(sim, 69, JOIN_B);
    at(sim, 73, LOWER_B);
    at(sim, 73.5, TAKE_B);
    at(sim, 74.5, OLD_FILE_B);
}

/* The same as `rate-sure` with hosts that store their starts. A does not return in time, so nobody
 * reports them.
 */
void stored_missing_begin(struct sim *sim, uint64_t seed) {
    sim->stores = true;
    sim->witnesses = 1 << C;
    start_rate(sim, seed, 20);
    at(sim, 33, LONE_B);
    at(sim, 64, TAKE_A);
    at(sim, moment(sim, 68, 69), KILL_A);
    at(sim, 69, JOIN_B);
    at(sim, 82.5, TAKE_B);
}

/* C uses the whole limit, and its host restarts. A message makes its bridge join before the first
 * regular reading of the segment. */
void stored_join_begin(struct sim *sim, uint64_t seed) {
    sim->stores = true;
    start_rate(sim, seed, 20);
    at(sim, 34, TAKE_C);
    at(sim, 37, REST_C);
    at(sim, moment(sim, 37.5, 38), BOOT_C);
    at(sim, 43, TAKE_A);
    at(sim, 43, TAKE_B);
}

/* C restarts, and counts 15 stored starts that it has not made. A makes 30 starts before it knows
 * that, and is cut off. When C counts no more, those of A still do. */
void stored_unmade_begin(struct sim *sim, uint64_t seed) {
    sim->stores = true;
    sim->unmade = 15;
    start_rate(sim, seed, 20);
    at(sim, moment(sim, 35, 35.2), TAKE_A); /* again 20.4 s later */
    at(sim, 53.9, BOOT_C);
    at(sim, 57, LONE_A);
    at(sim, 60, TAKE_B);
}

/* C has lent its part when it restarts, and counts 15 stored starts that it has not made. Then the
 * coordinator is new. When these starts count no more, those of A with C's part still do. */
void stored_own_begin(struct sim *sim, uint64_t seed) {
    sim->stores = true;
    sim->unmade = 15;
    start_rate(sim, seed, 20);
    at(sim, moment(sim, 35, 35.2), TAKE_A); /* again 20.4 s later */
    at(sim, 53.9, BOOT_C);
    at(sim, 57, TAKE_C);
    at(sim, 62, NEW_LEADER);
}

/* The others have used C's reserve, and return it. */
void rate_regain_begin(struct sim *sim, uint64_t seed) {
    start_rate(sim, seed, 40);
    at(sim, 54, TAKE_A);
    at(sim, 54, TAKE_B);
    at(sim, moment(sim, 58, 59), LONE_C);
    at(sim, 72, TAKE_C);
}

/* C uses the whole limit, fails, and is removed. */
void rate_left_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    start_rate(sim, seed, 20);
    sim_add_config(sim, 3, &limit);
    at(sim, 34, TAKE_C);
    at(sim, moment(sim, 36.5, 37), KILL_C);
    at(sim, 37.5, FILE_1);
    at(sim, 44, VOUCH);
    at(sim, 48, TAKE_A);
    at(sim, 48, TAKE_B);
}

/* The same, but the file leaves C's part to the others at once. */
void rate_part_begin(struct sim *sim, uint64_t seed) {
    sim->no_quarantined = true;
    rate_left_begin(sim, seed);
}

/* C is removed, and added again. It uses a part of the limit, and is removed. Its part is not
 * divided as soon as the first time is over. */
void rate_again_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    start_rate(sim, seed, 20);
    sim_add_config(sim, 3, &limit);
    sim_add_config(sim, 7, &limit);
    sim_add_config(sim, 3, &limit);
    sim_fill_quarantined(sim);
    at(sim, 34, FILE_1);
    at(sim, 36, FILE_2);
    at(sim, moment(sim, 50, 51), TAKE_C);
    at(sim, 53, LEAST_20);
    at(sim, 54, FILE_3);
    at(sim, 57, FILE_4);
    at(sim, 59, TAKE_A);
    at(sim, 59, TAKE_B);
}

/* B uses the whole limit when C is added, so C's part is not free. Then B becomes coordinator, and
 * C stores no share. B still uses everything when C gets its part. */
void rate_filled_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    start_rate(sim, seed, 20);
    sim_add_config(sim, 3, &limit);
    sim_fill_quarantined(sim);
    sim_add_config(sim, 7, &limit);
    sim_fill_quarantined(sim);
    at(sim, 34, FILE_1);
    at(sim, 57, FILE_2);
    at(sim, 60, TAKE_B);
    at(sim, 62, FILE_3);
    at(sim, moment(sim, 64, 66), NEW_LEADER);
    at(sim, 90, FILE_4);
    at(sim, 93, TAKE_C);
}

/* A uses a high limit, which falls, and returns under another coordinator. B has its base share,
 * and has stored no share. C is a witness. */
void rate_back_begin(struct sim *sim, uint64_t seed) {
    const int32_t low = 2, high = 30;

    sim->witnesses = 1 << C;
    start_rate(sim, seed, 20);
    sim_add_config(sim, 7, &low);
    sim_add_config(sim, 7, &high);
    at(sim, 39, ONE_B);
    at(sim, 40, TAKE_A);
    at(sim, 44, FILE_1);
    at(sim, moment(sim, 46, 47), NEW_LEADER);
    at(sim, 50, TAKE_B);
    at(sim, 51, FILE_2);
}

/* C uses more than its part, and is removed. Then the limit falls below that. The next coordinator
 * cannot know of these starts, and the limit rises again. */
void rate_raised_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30, low = 9;

    start_rate(sim, seed, 20);
    sim_add_config(sim, 3, &low);
    sim_add_config(sim, 3, &limit);
    at(sim, moment(sim, 35, 35.2), TAKE_C);
    at(sim, 37, FILE_1);
    at(sim, 40, NEW_LEADER);
    at(sim, 44, FILE_2);
    at(sim, 46, TAKE_B);
}

/* C uses the whole limit, and is removed. The limit is 0 for a while, and rises again. C's starts
 * still count. */
void rate_forgotten_begin(struct sim *sim, uint64_t seed) {
    const int32_t none = 0, limit = 30;

    start_rate(sim, seed, 40);
    sim_add_config(sim, 3, &none);
    sim_add_config(sim, 3, &limit);
    at(sim, 54, TAKE_C);
    at(sim, moment(sim, 57, 58), FILE_1);
    at(sim, 72, FILE_2);
    at(sim, 84, TAKE_A);
    at(sim, 84, TAKE_B);
}

/* B uses the whole limit, and is cut off. A restarts, and forgets what it has lent. C is a witness.
 */
void stored_lent_begin(struct sim *sim, uint64_t seed) {
    sim->stores = true;
    sim->witnesses = 1 << C;
    start_rate(sim, seed, 20);
    at(sim, 35, TAKE_B);
    at(sim, moment(sim, 36, 37), LONE_B);
    at(sim, 38, BOOT_A);
    at(sim, 51, FEW_A);
}

/* C is removed soon after all hosts have started. The others can use their parts at once. */
void stored_quarantined_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    sim->stores = true;
    start_rate(sim, seed, 40);
    sim_add_config(sim, 3, &limit);
    at(sim, moment(sim, 5, 6), FILE_1);
    at(sim, 8, TAKE_A);
    at(sim, 10, LEAST_20);
}

/* C uses the whole limit, and is removed. A and B restart, and forget what they had lent. */
void stored_former_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    sim->stores = true;
    start_rate(sim, seed, 20);
    sim_add_config(sim, 3, &limit);
    at(sim, 35, TAKE_C);
    at(sim, moment(sim, 36, 37), FILE_1);
    at(sim, 39, BOOT_A);
    at(sim, 39, BOOT_B);
    at(sim, 46, FEW_A);
}
