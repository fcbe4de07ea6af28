/* SPDX-License-Identifier: MIT */
/* After the faults, repair the cluster. It must then use all limits fully again. */
#include <stdio.h>
#include <string.h>

#include "tests/limiter/sim/node.h"

static void heal_all(struct sim *sim) {
    sim->settling = true;
    memset(sim->cut, 0, sizeof sim->cut);
    memset(sim->lowered, 0, sizeof sim->lowered);
    sim->network = (struct sim_network){0};
    sim->slow_action = sim->full = 0;
    sim_log(sim, "EVERYTHING HEALED");
    for (int i = 0; i < sim->top; i++) {
        struct sim_node *node = &sim->node[i];
        if (!node->exists) {
            continue;
        }
        node->paused_until = node->frozen_until = sim->now;
        memset(node->demand, 0, sizeof node->demand);
        memset(node->set_demand, 0, sizeof node->set_demand);
        if (!node->host) {
            sim_at(sim, 0.01, (struct sim_event){.type = EVENT_HOST_UP, .node = i});
        } else if (!node->bridge) {
            sim_at(sim, 0.01,
                   (struct sim_event){.type = EVENT_BRIDGE_UP, .node = i, .a = node->generation});
        } else { /* continue bridges that were stopped */
            sim_at(sim, 0.01,
                   (struct sim_event){.type = EVENT_CONTINUE, .node = i, .a = node->generation});
            sim_at(sim, 0.02,
                   (struct sim_event){
                       .type = EVENT_TICK, .node = i, .a = node->generation, .b = UINT64_MAX});
        }
    }
}

/* Let all nodes want slots. If there are sets, each member wants either single counters or one set.
 * On one host, they would refuse each other, which does not concern the protocol. */
static void raise_all_demand(struct sim *sim) {
    const struct sim_config *config = &sim->config[sim->committed];
    int place = 0;

    sim_log(sim, "EVERYBODY HUNGRY");
    for (int i = 0; i < sim->top; i++) {
        struct sim_node *node = &sim->node[i];
        int kind = sim_is_member(config, node->hash) ? place++ % (sim->sets + 1) : 0;
        node->opened = 0;
        if (kind > 0) {
            node->set_demand[kind - 1] = 2 * config->limit[0];
        }
        for (int key = 0; node->exists && kind == 0 && key < sim->keys; key++) {
            node->demand[key] = 2 * config->limit[key];
        }
    }
}

/* With sets, return how long it can take until all members have had a turn. */
static double all_turns(const struct sim *sim) {
    uint32_t turn = sim->timers.rotation + sim->timers.drain + sim->timers.grace;

    return sim->sets > 0 ? 2e-3 * turn * sim->config[sim->committed].allocation.count : 0;
}

/* Return whether the node wants a connection, and has had none since all nodes want slots. */
static bool starves(const struct sim *sim, const struct sim_node *node) {
    bool is_starving = false;

    for (int key = 0; key < sim->keys; key++) {
        is_starving = is_starving || (node->demand[key] > 0 && node->in_use[key] == 0 &&
                                      (node->opened >> key & 1) == 0);
    }
    for (int set = 0; set < sim->sets; set++) {
        /* Older connections of this node can still use the slot that it needs. */
        int refused = node->set_refused[set];
        is_starving = is_starving ||
                      (node->set_demand[set] > 0 && (node->opened >> (sim->keys + set) & 1) == 0 &&
                       (refused == 0 || node->in_use[refused - 1] == 0));
    }
    return is_starving;
}

/* Return how much longer than connections starts can count. */
static double longest_window(const struct sim *sim) {
    double longest = 0;

    for (int key = 0; key < sim->keys; key++) {
        longest = sim->window[key] > longest ? sim->window[key] : longest;
    }
    return 1.1 * longest;
}

static bool committed_everywhere(const struct sim *sim) {
    for (int i = 0; i < SIM_NODES && i < 64; i++) {
        bool member = (sim->config[sim->configs - 1].mask >> i & 1) != 0;
        if (member && !sim->node[i].exists && sim->nodes <= 64) {
            return false;
        }
    }
    for (int i = 0; i < sim->top; i++) {
        const struct sim_node *n = &sim->node[i];
        if (n->exists && (n->config != sim->configs - 1 || n->loaded != n->config ||
                          n->file != n->config)) { /* the file waits for a promised one */
            return false;
        }
    }
    return true;
}

static const struct sim_node *living(const struct sim *sim, uint64_t hash) {
    for (int i = 0; i < sim->top; i++) {
        if (sim->node[i].host && sim->node[i].hash == hash) {
            return &sim->node[i];
        }
    }
    return NULL;
}

/* Return whether more than half of the members exist. Otherwise, full use is not guaranteed. */
static bool majority_lives(const struct sim *sim) {
    const struct core_membership *membership = &sim->config[sim->committed].membership;
    uint32_t alive = 0;

    for (uint32_t i = 0; i < membership->members; i++) {
        alive += living(sim, membership->member[i].hash) != NULL;
    }
    return alive * 2 > membership->members;
}

/* Return how many slots must be in use: the limit without the reserves of dead members, and without
 * slots that are kept for a set that waits for another counter. */
static int32_t within_reach(const struct sim *sim, int key) {
    const struct sim_config *config = &sim->config[sim->committed];
    int32_t left = config->limit[key];

    for (uint32_t i = 0; i < config->allocation.count; i++) {
        uint64_t hash = config->allocation.hash[i];
        const struct sim_node *node = living(sim, hash);
        int32_t reserve =
            base_reserve_of(files_allocation(sim, sim->committed, key), hash, config->limit[key]);
        if (node == NULL) {
            left -= reserve;
        } else if (sim->sets > 0 && node->demand[key] == 0) {
            left -= reserve > 0 || sim->now >= node->kept_wish[key] ? reserve : 1;
        }
    }
    return left;
}

/* Check the shares of a limit that is only observed. They must add up to the limit, as if it were
 * enforced. */
static void judge_shares(struct sim *sim, int key) {
    int64_t sum = 0;

    for (int i = 0; i < sim->top; i++) {
        sum += sim->node[i].host ? node_share(sim, i, key) : 0;
    }
    if (sum < within_reach(sim, key) || sum > sim->config[sim->committed].limit[key]) {
        snprintf(sim->stuck, sizeof sim->stuck, "counter %d, observed: shares of %lld, limit %d",
                 key, (long long)sum, sim->config[sim->committed].limit[key]);
    }
}

/* Return whether all members have sessions, and all limits were fully used since the peaks were
 * reset. */
static bool full(struct sim *sim) {
    const struct sim_config *config = &sim->config[sim->committed];

    sim->stuck[0] = '\0';
    if (!majority_lives(sim)) {
        return true;
    }
    if (sim->committed != sim->configs - 1) {
        snprintf(sim->stuck, sizeof sim->stuck, "the last configuration was never committed");
        return false;
    }
    for (int i = 0; i < sim->top; i++) {
        const struct sim_node *node = &sim->node[i];
        if (node->exists && sim_is_member(config, node->hash) &&
            node->persistent.session_end <= sim_local(sim, i)) {
            snprintf(sim->stuck, sizeof sim->stuck, "node %d has no session", i);
        } else if (sim->sets > 0 && node->host && sim_is_member(config, node->hash) &&
                   starves(sim, node)) {
            snprintf(sim->stuck, sizeof sim->stuck, "node %d starves, all hungry", i);
        }
    }
    for (int key = 0; key < sim->keys; key++) {
        if (config->removed[key]) {
            continue;
        }
        if (config->observed[key]) {
            judge_shares(sim, key);
            continue;
        }
        if (sim->peak[key] < within_reach(sim, key)) {
            snprintf(sim->stuck, sizeof sim->stuck, "counter %d: %lld of %d used, all hungry", key,
                     (long long)sim->peak[key], config->limit[key]);
        }
    }
    return sim->stuck[0] == '\0';
}

static bool full_within(struct sim *sim, double until_s) {
    memcpy(sim->peak, sim->total, sizeof sim->peak);
    sim_run(sim, until_s);
    return full(sim);
}

void sim_settle(struct sim *sim) {
    double expiry = (double)(sim->timers.session + sim->timers.drain + sim->timers.grace) / 1e3;
    expiry += longest_window(sim);
    double now = (double)sim->now / 1e6, end = now + 2 * expiry + 60;

    heal_all(sim);
    sim_run(sim, now += .5);
    do { /* commit what is promised, then the last file */
        files_operate(sim);
        sim_run(sim, now += 1);
    } while (now < end && sim->over == 0 && !committed_everywhere(sim));
    if (sim->config[sim->committed].membership.quarantined != 0 && longest_window(sim) > 0) {
        sim_fill_quarantined(sim);
        do {
            files_operate(sim);
            sim_run(sim, now += 1);
        } while (now < end + longest_window(sim) && sim->over == 0 && !committed_everywhere(sim));
    }
    raise_all_demand(sim);
    /* A member that is cut off now can return without a session. Then it uses only its reserve of a
     * rate until no start of others with its part can count. */
    double usage_unknown = longest_window(sim) > 0 ? expiry + 20 : 0;
    for (end = now + expiry + 20 + usage_unknown + all_turns(sim); now < end && sim->over == 0;
         now += 1) {
        if (full_within(sim, now + 1)) {
            return;
        }
    }
    bool good = sim->over > 0 || full_within(sim, now += 10);
    for (int i = 0; i < 5 && !good; i++) { /* a slot could be on its way to another node */
        good = full_within(sim, now += .7);
    }
    if (!good) {
        files_show(sim);
    }
}
