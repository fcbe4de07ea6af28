/* SPDX-License-Identifier: MIT */
/* Short stories of configuration changes and promises. */
#include <stdio.h>

#include "tests/limiter/sim/node.h"
#include "tests/limiter/sim/stories/stories.h"

/* ---- configurations ---- */

enum {
    LOAD_A,
    LOAD_B,
    LOAD_C,
    LOAD_B_BUSY,
    FITS_B,
    ALONE_C,
    HEAR_C,
    SHORTAGE_ALL,
    SHORTAGE_B_ONLY,
    MODEST,
    GREEDY_C,
    FIRST,
    HEAL_C,
    BUSY_C,
    GO_C,
    IDLE_C,
    SEVEN_C,
    NO_ROOM,
    ROOM
};

static void config_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    switch (what) {
    case LOAD_A:
    case LOAD_B:
    case LOAD_C:
        node_load(sim, what == LOAD_A ? A : what == LOAD_B ? B : C);
        break;
    case LOAD_B_BUSY: /* B promises, but does not fit yet, as if it had too many connections */
        node_load(sim, B);
        sim->node[B].fits_told = true;
        break;
    case FITS_B:
        sim->node[B].fits_told = false;
        break;
    case ALONE_C:
        isolate(sim, C, true, true);
        break;
    case HEAR_C:
        isolate(sim, C, true, false);
        demand(sim, C, 60);
        break;
    case SHORTAGE_ALL:
        demand(sim, A, 60);
        demand(sim, B, 60);
        break;
    case SHORTAGE_B_ONLY:
        demand(sim, A, 20); /* equals its base share in the second configuration */
        demand(sim, B, 60);
        break;
    case MODEST:
        demand(sim, C, 10);
        break;
    case BUSY_C:
        demand(sim, C, 15);
        break;
    case GREEDY_C:
        demand(sim, C, 60);
        break;
    case IDLE_C:
        demand(sim, C, 0);
        break;
    case SEVEN_C:
        demand(sim, C, 7); /* too near the limit for slots ahead, so less than its base share */
        break;
    case NO_ROOM:
    case ROOM:
        sim->full = what == NO_ROOM ? 1 : 0;
        break;
    case GO_C:
        node_bridge_leave(sim, C, 60);
        break;
    case HEAL_C:
        isolate(sim, C, false, false);
        break;
    default:
        node_bridge_crash(sim, A, 0.05);
        break;
    }
}

/* Add a configuration that changes all counters. A higher limit alone would not end any shares, so
 * the reserve changes, too. */
static void doubled_limit(struct sim *sim) {
    const int32_t limit = 60;
    struct sim_config *config = &sim->config[sim_add_config(sim, 7, &limit)];
    config->membership.reserve_percent = config->allocation.reserve_percent = 49;
    for (int i = A; i <= C; i++) {
        host_allocation(sim, i);
    }
}

/* A member without a session receives a commit. It must not raise its share to the new base
 * share. */
void commit_alone_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, config_story);
    doubled_limit(sim);
    at(sim, 5, LOAD_A);
    at(sim, 5.1, LOAD_C);
    at(sim, 5.2, LOAD_B_BUSY);
    at(sim, moment(sim, 9.5, 10), ALONE_C);
    at(sim, 30, SHORTAGE_ALL);
    at(sim, 40, FITS_B);
    at(sim, 56, HEAR_C);
}

/* A report from before a commit arrives after it, and lowers what the coordinator counts, because C
 * receives the commit late. */
static double old_report_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    if (from == A && to == C && message->type == CORE_SEND_ALLOCATION &&
        message->allocation.epoch == 2) {
        return seconds(sim) < 33 ? .8 : 0;
    }
    if (to == C && message->type != CORE_SEND_ALLOCATION && seconds(sim) > 29) {
        return -1; /* heartbeats would also report the commit */
    }
    bool after = message->type == CORE_SEND_HEARTBEAT && message->heartbeat.epoch == 2;
    return from == C && to == A && after && seconds(sim) < 36 ? .6 : 0;
}

void old_report_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, config_story);
    sim->intercept = old_report_intercept;
    doubled_limit(sim);
    at(sim, 5, LOAD_B);
    at(sim, 5.1, LOAD_C);
    at(sim, 10, MODEST);
    at(sim, 12, SHORTAGE_B_ONLY);
    at(sim, moment(sim, 29.5, 30), LOAD_A);
    at(sim, 31.2, GREEDY_C);
}

/* A grant from before the commit arrives again after it. C has returned those slots, and has no
 * record any more, so it cannot compare sequence numbers. */
static double old_grant_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const struct core_part *part = part_of(sim, message, C);
    if (from == A && to == C && part != NULL && seconds(sim) < 6 && part->grants > 0 &&
        part->grant[0].share > 15) {
        net_again(sim, C, message, 15 - seconds(sim));
    }
    return 0;
}

void old_grant_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 27;

    start(sim, seed, config_story);
    sim->intercept = old_grant_intercept;
    sim_add_config(sim, 7, &limit);
    at(sim, 3, GREEDY_C);
    at(sim, moment(sim, 6, 7), IDLE_C);
    at(sim, 8, LOAD_A);
    at(sim, 8.1, LOAD_B);
    at(sim, 8.2, LOAD_C);
    at(sim, 13, SHORTAGE_ALL);
    at(sim, 13, GREEDY_C);
}

/* A commit happens while a member without a session uses more than its new reserve. */
static double unknown_b_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    (void)to;
    bool quiet = seconds(sim) > 18 && seconds(sim) < 22 && from == B;
    return quiet && message->type != CORE_SEND_VOTE ? -1 : 0;
}

void commit_use_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, config_story);
    sim->timers.drain = 8000;
    for (int i = 0; i < 3; i++) {
        node_host_crash(sim, i, 0.001); /* restart with the new timers */
    }
    sim->intercept = unknown_b_intercept;
    doubled_limit(sim);
    at(sim, 5, LOAD_A);
    at(sim, 5.1, LOAD_C);
    at(sim, 5.2, LOAD_B_BUSY);
    at(sim, 10, BUSY_C);
    at(sim, 13, ALONE_C);
    at(sim, 19, FITS_B);
    at(sim, moment(sim, 17.9, 18.1), FIRST);
    at(sim, 20.7, HEAL_C);
    at(sim, 21, SHORTAGE_ALL);
}

/* A commit happens while C drains. C has promised its new base share, and can still use that many
 * slots. */
void leave_commit_begin(struct sim *sim, uint64_t seed) {
    start(sim, seed, config_story);
    sim->timers.drain = 8000;
    for (int i = 0; i < 3; i++) {
        node_host_crash(sim, i, 0.001); /* restart with the new timers */
    }
    doubled_limit(sim);
    at(sim, 5, BUSY_C);
    at(sim, 6, LOAD_C);
    at(sim, 6.1, LOAD_A);
    at(sim, 6.2, LOAD_B_BUSY);
    at(sim, moment(sim, 9, 10), GO_C);
    at(sim, 10.2, FITS_B);
    at(sim, 11.5, SHORTAGE_ALL);
}

/* C joins the next coordinator before it has applied the commit, because its segment has no room
 * for a share. Then C changes to its new base share. Between the commit and the new term, C
 * receives only a late allocation message with that share. After that, it receives everything
 * except admissions. */
static double behind_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    const double s = seconds(sim);
    const struct core_part *part = part_of(sim, message, C);
    bool grants = part != NULL && part->grants > 0 && message->allocation.epoch == 1;

    if (message->type == CORE_SEND_VOTE_REQUEST && s > 9.8) {
        return from == A ? 0 : -1;
    }
    if (to != C || from == C || s < 9.8 || s > 16) {
        return 0;
    }
    return s > 13.1 ? (part != NULL && part->admission ? -1 : 0) : grants ? 13.1 - s : -1;
}

void behind_join_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 27;

    start(sim, seed, config_story);
    sim->intercept = behind_intercept;
    sim_add_config(sim, 7, &limit);
    at(sim, 3, SHORTAGE_ALL);
    at(sim, 5, LOAD_A);
    at(sim, 5.1, LOAD_C);
    at(sim, 5.2, LOAD_B_BUSY);
    at(sim, moment(sim, 9.85, 9.95), SEVEN_C);
    at(sim, 10.2, FITS_B);
    at(sim, moment(sim, 10.9, 11), FIRST);
    at(sim, 13, NO_ROOM);
    at(sim, 13.15, ROOM);
    at(sim, 14.4, GREEDY_C);
}

/* ---- a restarted bridge does not report slots that a proposal withholds from it ---- */

enum { LESS_C, MORE_C, WITHOUT_C, WANT_A, WANT_B, WANT_AB, RESTART_AC };

static void pending_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    if (what == LESS_C) {
        demand(sim, C, 3);
        node_load_file(sim, C, 1);
    } else if (what == MORE_C) {
        demand(sim, C, 60);
    } else if (what == WITHOUT_C) {
        demand(sim, C, 0);
        for (int i = A; i <= C; i++) {
            node_load_file(sim, i, 1);
        }
        sim->node[B].fits_told = true; /* prevent the commit, as if something did not fit */
    } else if (what == WANT_A || what == WANT_AB) {
        demand(sim, A, 60);
        demand(sim, B, what == WANT_AB ? 60 : sim->node[B].demand[0]);
    } else if (what == WANT_B) {
        demand(sim, A, 10); /* equals its base share, so there is no record */
        demand(sim, B, 17); /* and the slots that C does not use */
    } else {
        node_bridge_crash(sim, A, 0.05);
        node_bridge_crash(sim, C, 0.05);
        node_pause(sim, C, 2.6); /* C receives messages of A before it has read its counters */
    }
}

/* After A has become coordinator again, it receives no heartbeats of B. */
static double pending_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    if (seconds(sim) < 8.9 || from == to) {
        return 0;
    }
    if (message->type == CORE_SEND_VOTE_REQUEST) {
        return from == A ? 0 : -1;
    }
    return from == B && message->type == CORE_SEND_HEARTBEAT ? -1 : 0;
}

void pending_join_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 9;

    start(sim, seed, pending_story);
    sim->intercept = pending_intercept;
    sim_add_config(sim, 7, &limit);
    at(sim, 3, LESS_C);
    at(sim, 5, WANT_AB);
    at(sim, moment(sim, 9, 9.1), RESTART_AC);
}

/* No join reports the counter. So it becomes contended when all members except B are known. */
void pending_row_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 9;

    start(sim, seed, pending_story);
    sim->intercept = pending_intercept;
    sim_add_config(sim, 7, &limit);
    at(sim, 3, LESS_C);
    at(sim, 5, WANT_B);
    at(sim, moment(sim, 9, 9.1), RESTART_AC);
    at(sim, 12.5, WANT_A);
}

/* The configuration that C has promised leaves it nothing, not even its reserve. The others use
 * those slots. */
void promised_join_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 60;

    start(sim, seed, pending_story);
    sim->intercept = pending_intercept;
    sim_add_config(sim, 3, &limit);
    at(sim, 3, MORE_C);
    at(sim, 4, WITHOUT_C);
    at(sim, 5, WANT_AB);
    at(sim, moment(sim, 9, 9.1), RESTART_AC);
}

/* ---- a promise is overtaken, and a third file is loaded ---- */

enum { FIRST_ALL, SECOND_AB, SHORTAGE_ALL_THREE, SECOND_C, THIRD_C };

static void overtaken_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    for (int i = A; i <= C; i++) {
        if (what == FIRST_ALL) {
            node_load_file(sim, i, 1);
        } else if (what == SECOND_AB && i != C) {
            node_load_file(sim, i, 2);
        } else if (what == SHORTAGE_ALL_THREE) {
            demand(sim, i, 60);
        }
    }
    if (what == SECOND_C || what == THIRD_C) {
        node_load_file(sim, C, what == SECOND_C ? 2 : 3);
    }
}

/* C promises, but receives no commit for a long time. */
static double overtaken_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    bool later = (message->type == CORE_SEND_ALLOCATION && message->allocation.epoch >= 2) ||
                 (message->type == CORE_SEND_HEARTBEAT && message->heartbeat.epoch >= 2);
    return to == C && from != C && later && seconds(sim) < 20 ? -1 : 0;
}

void overtaken_begin(struct sim *sim, uint64_t seed) {
    const int32_t same = 30, less = 28;

    start(sim, seed, overtaken_story);
    sim->intercept = overtaken_intercept;
    sim_add_config(sim, 3, &same);
    sim_add_config(sim, 3, &less);
    sim_add_config(sim, 7, &same);
    at(sim, 5, FIRST_ALL);
    at(sim, moment(sim, 9, 10), SECOND_AB);
    at(sim, 14, SHORTAGE_ALL_THREE);
    at(sim, 22, SECOND_C);
    at(sim, moment(sim, 22.001, 22.003), THIRD_C); /* before C receives the commit */
}

/* ---- during a commit, the remaining members elect another coordinator ---- */

enum { D = C + 1, E, FILLS_A, WITHOUT_BC, LOOK_B, SHORTAGE_DE };

static void majority_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    switch (what) {
    case FILLS_A:
        demand(sim, A, 60);
        break;
    case WITHOUT_BC:
        for (int i = A; i <= E; i++) {
            node_load_file(sim, i, 1);
        }
        sim->node[B].fits_told = true; /* delay the commit, as if something did not fit */
        break;
    case LOOK_B:
        sim->node[B].fits_told = false;
        break;
    default:
        demand(sim, D, 60);
        demand(sim, E, 60);
        break;
    }
}

/* D and E receive nothing from A, and learn of its commit from B. After that, A is isolated. */
static double majority_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    (void)message;
    bool left = from == A && to >= D && seconds(sim) > 12;
    bool lone = sim->node[D].epoch == 2 && from != to && (from == A || to == A);
    return left || lone ? -1 : 0;
}

/* There are five nodes. B and C, which vote for A, are removed. D and E are a majority of the
 * rest. */
void old_majority_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    start_nodes(sim, seed, 5, majority_story);
    sim->intercept = majority_intercept;
    sim_add_config(sim, 1 << A | 1 << D | 1 << E, &limit);
    at(sim, 3, FILLS_A);
    at(sim, 5, WITHOUT_BC);
    at(sim, moment(sim, 15, 15.5), LOOK_B);
    at(sim, 17, SHORTAGE_DE);
}

/* ---- a promise that some members do not receive ---- */

enum { ADD_D, LATER_B, LATER_C, A_DIES, A_IS_DEAD, BOTH_KNOW };

static void passed_on_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    if (what == A_DIES) {
        node_bury(sim, A);
        sim->node[B].proposed |= 1u << 1; /* as if the proposal had been stored */
    } else if (what == LATER_B || what == LATER_C) {
        node_load_file(sim, what == LATER_B ? B : C, 2);
    }
    for (int i = A; what == ADD_D && i <= D; i++) {
        node_load_file(sim, i, 1);
    }
    for (int i = B; i <= C; i++) {
        if (what == A_IS_DEAD) {
            core_declare_dead(sim->node[i].core, sim_local(sim, i), sim->node[A].hash);
        } else if (what == BOTH_KNOW && sim->node[i].epoch != 2) {
            (void)snprintf(sim->stuck, sizeof sim->stuck, "node %d has committed epoch %llu of 2",
                           i, (unsigned long long)sim->node[i].epoch);
        }
    }
}

/* B and C do not receive the message that all agree. B receives no promise before it loads the next
 * file. */
static double passed_on_intercept(struct sim *sim, int from, int to, struct sim_message *message) {
    bool early = from != to && seconds(sim) < 12;
    bool agreed = message->type == CORE_SEND_ALLOCATION && message->allocation.agreed != 0;
    bool promised = message->type == CORE_SEND_HEARTBEAT && message->heartbeat.ready_digest != 0;
    return early && ((agreed && to != D) || (promised && to == B)) ? -1 : 0;
}

/* A and the new node D promise the second file. Then A dies. B loads a third file, which does not
 * contain D. So only C receives the promise of D. */
void passed_on_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30, less = 28;

    start(sim, seed, passed_on_story);
    sim->intercept = passed_on_intercept;
    sim_add_config(sim, 1 << A | 1 << B | 1 << C | 1 << D, &limit);
    sim_add_config(sim, 1 << A | 1 << B | 1 << C, &less);
    at(sim, 5, ADD_D);
    at(sim, moment(sim, 9.5, 10), A_DIES);
    at(sim, 11, LATER_B);
    at(sim, 11.1, LATER_C);
    at(sim, 20, A_IS_DEAD);
    at(sim, 30, BOTH_KNOW);
}

/* ---- a new node has promised a file that the others have replaced ---- */

enum { REMOVE_A, ADD_E, B_DIES, WITHOUT_BE, B_IS_DEAD, BACK_D, D_KNOWS };

static void left_behind_story(struct sim *sim, uint64_t what, uint64_t b) {
    struct sim_node *d = &sim->node[D];

    (void)b;
    for (int i = A; i <= E; i++) {
        if (what == REMOVE_A && i != E) {
            node_load_file(sim, i, 1);
        } else if (what == ADD_E && i != A) {
            node_load_file(sim, i, 2);
        } else if (what == WITHOUT_BE && (i == C || i == D)) {
            node_load_file(sim, i, 3);
        } else if (what == B_IS_DEAD && (i == C || i == D)) {
            core_declare_dead(sim->node[i].core, sim_local(sim, i), sim->node[B].hash);
        }
    }
    if (what == B_DIES) {
        node_bury(sim, B);
    } else if (what == BACK_D) {
        d->proposed |= 1u << 3; /* as if the proposal had been stored */
        node_load_file(sim, D, 2);
    } else if (what == D_KNOWS && (d->epoch != 3 || d->config != 3)) {
        (void)snprintf(sim->stuck, sizeof sim->stuck, "node %d has committed epoch %llu of 3", D,
                       (unsigned long long)d->epoch);
    }
}

/* B is the coordinator, then C. C and D load the next file before they learn that all agree on the
 * file with E, or that it was promised. After that, D first learns this of the file with E, and
 * later of the next one. */
static double left_behind_intercept(struct sim *sim, int from, int to,
                                    struct sim_message *message) {
    const double s = seconds(sim);
    bool agreed = message->type == CORE_SEND_ALLOCATION && message->allocation.agreed != 0;
    bool promised = message->type == CORE_SEND_HEARTBEAT && message->heartbeat.ready_digest != 0;

    if (message->type == CORE_SEND_VOTE_REQUEST) {
        return from == (s < 14 ? B : C) ? 0 : -1;
    }
    double until = to == C ? 17 : to == D ? (from == C ? 28 : 25) : 0;
    return from != to && (agreed || promised) && s > 9 && s < until ? -1 : 0;
}

/* E replaces A in D's list of peers, before C. */
void left_behind_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 30;

    start_nodes(sim, seed, 4, left_behind_story);
    sim->intercept = left_behind_intercept;
    sim_add_config(sim, 1 << B | 1 << C | 1 << D, &limit);
    sim_add_config(sim, 1 << B | 1 << C | 1 << D | 1 << E, &limit);
    sim_add_config(sim, 1 << C | 1 << D, &limit);
    at(sim, 3, REMOVE_A);
    at(sim, 9, ADD_E);
    at(sim, moment(sim, 14.5, 15), B_DIES);
    at(sim, 16, WITHOUT_BE);
    at(sim, 23, B_IS_DEAD);
    at(sim, 25.5, BACK_D);
    at(sim, 40, D_KNOWS);
}

/* ---- the only member that has promised a file returns without its disk ---- */

enum { FIRST_FILE, NEXT_FILE_AB, C_DIES, BACK_C, ALL_KNOW };

static void lost_promise_story(struct sim *sim, uint64_t what, uint64_t b) {
    (void)b;
    for (int i = A; i <= C; i++) {
        if (what == FIRST_FILE || (what == NEXT_FILE_AB && i != C)) {
            node_load_file(sim, i, what == FIRST_FILE ? 1 : 2);
            sim->node[i].proposed |= 1u << 1; /* as if the proposal had been stored */
        } else if (what == ALL_KNOW && sim->node[i].config != 2) {
            (void)snprintf(sim->stuck, sizeof sim->stuck, "node %d has not committed the last file",
                           i);
        }
    }
    if (what == C_DIES) {
        node_bury(sim, C);
    } else if (what == BACK_C) {
        node_return(sim, C, 2);
    }
}

/* C leads until it dies. A and B do not receive that all agree, so they do not promise. They learn
 * of the promise of C after they have loaded the next file, and propose the first one again. */
static double lost_promise_intercept(struct sim *sim, int from, int to,
                                     struct sim_message *message) {
    const double s = seconds(sim);
    bool agreed = message->type == CORE_SEND_ALLOCATION && message->allocation.agreed != 0;
    bool promised = message->type == CORE_SEND_HEARTBEAT && message->heartbeat.ready_digest != 0;

    if (message->type == CORE_SEND_VOTE_REQUEST) {
        return from == C || s > 29 ? 0 : -1;
    }
    return from == C && to != C && s < 29 && (agreed || (promised && s < 24)) ? -1 : 0;
}

void lost_promise_begin(struct sim *sim, uint64_t seed) {
    const int32_t limit = 28, less = 27;

    start(sim, seed, lost_promise_story);
    sim->intercept = lost_promise_intercept;
    sim_add_config(sim, 7, &limit);
    sim_add_config(sim, 7, &less);
    at(sim, 20, FIRST_FILE);
    at(sim, moment(sim, 22.5, 23), NEXT_FILE_AB);
    at(sim, 28, C_DIES);
    at(sim, moment(sim, 31, 45), BACK_C);
    at(sim, 89, ALL_KNOW);
}
