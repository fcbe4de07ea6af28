/* SPDX-License-Identifier: MIT */
#pragma once
/** Other algorithms that limit connections across hosts, for comparison under the same faults. */
#include "tests/limiter/sim/sim.h"

enum { BASELINE_NODES = 8 };

enum sim_policy {
    POLICY_SLOTSHARE,
    POLICY_SLOTSHARE_EVEN,  /**< slotshare with `reserve = 100` */
    POLICY_SLOTSHARE_UNCUT, /**< slotshare, but connections stay open after the time `drain` */
    POLICY_SPLIT,           /**< each node has a fixed part of the limit */
    POLICY_GOSSIP, /**< nodes send each other every second what they use, and use only the rest */
    POLICY_STORE,  /**< a store on one host grants leases, which the hosts renew */
    POLICY_STORE_UNCUT, /**< the same, but connections stay open after their leases */
    POLICIES
};

/** Utilisation, from samples every 100 ms, and the highest excess. */
struct sim_usage {
    double used,
        possible; /**< slots in use, and slots that could be used, added over all samples */
    double worst; /**< highest number in use, divided by its limit */
};

/** Choose the algorithm of a world. Call this before sim_start(). */
void baseline_choose(struct sim *sim, enum sim_policy policy);
/** Begin to sample. Call this after sim_start(). */
void baseline_measure(struct sim *sim);
const struct sim_usage *baseline_usage(const struct sim *sim);

/* ---- called by the world ---- */
bool baseline_runs(const struct sim *sim);        /**< an algorithm other than slotshare */
uint32_t baseline_reserve(const struct sim *sim); /**< the option `reserve`, in percent */
void baseline_host_up(struct sim *sim, int node);
void baseline_host_down(struct sim *sim, int node);
/** Acquire the slots that are wanted and available, or request one. */
void baseline_fill_up(struct sim *sim, int node, int key);
void baseline_closed(struct sim *sim, int node, int key, uint64_t id);
void baseline_message(struct sim *sim, int node, const struct sim_message *message);
void baseline_event(struct sim *sim, const struct sim_event *event);
