/* SPDX-License-Identifier: MIT */
/* Check that a coordinator never counts less for a member than the member holds. A wrong count
 * exceeds a limit only if some node happens to use the slots that are missing in it. So this check
 * finds rare mistakes much more often than the check of the limits. */
#include <stdio.h>

#include "bridge/core/internal.h"
#include "tests/limiter/sim/baseline.h"
#include "tests/limiter/sim/node.h"

static bool leads(struct sim *sim, int node) {
    const struct sim_node *n = &sim->node[node];
    const struct core *core = n->core;

    return n->host && n->bridge && core != NULL && core->lead.leading && !core->lead.minority &&
           core_is_coordinator(core, sim_local(sim, node));
}

static int node_of(const struct sim *sim, uint64_t hash) {
    for (int i = 0; i < sim->top; i++) {
        if (sim->node[i].exists && sim->node[i].hash == hash) {
            return i;
        }
    }
    return -1;
}

/* Return the highest number of slots that the node uses now, or can use at once. */
static int32_t held(struct sim *sim, int node, int key) {
    const struct sim_node *n = &sim->node[node];
    int32_t may = n->host && n->config >= 0 ? node_cap(sim, node, key) : 0;

    /* Others count the starts that a host has handed over. */
    int32_t begun = sim->stores ? n->disk.made[key] : n->begun[key];
    may = may > begun ? may : begun;
    /* A host that stores its starts can count some that were never made. */
    bool exact = sim->window[key] == 0 || !sim->stores;
    return may > n->in_use[key] || !exact ? may : n->in_use[key];
}

static void doubt(struct sim *sim, int key, const char *who, int64_t held, int64_t counted) {
    if (sim->doubt[0] == '\0') {
        sim->doubt_at = sim->now;
        sim->doubt_key = key;
        (void)snprintf(sim->doubt, sizeof sim->doubt,
                       "counter %d: %s can hold %lld, but the coordinator counts %lld, at %.3f s",
                       key, who, (long long)held, (long long)counted, (double)sim->now / 1e6);
        sim_log(sim, "DOUBT %s", sim->doubt);
    }
}

/* A host that was frozen can be late to end connections above its share. */
static bool on_time(const struct sim *sim, const struct sim_node *n) {
    sim_time late = (sim_time)1000 * (sim->timers.session + sim->timers.drain + sim->timers.grace);

    return n->frozen_until == 0 || sim->now > n->frozen_until + late;
}

/* Members in different epochs cannot be compared. The epoch in each message keeps them apart. */
static bool comparable(const struct sim *sim, const struct core *core, int node, int key) {
    const struct sim_node *n = &sim->node[node];

    return on_time(sim, n) && (n->config < 0 || n->epoch == core->committed.epoch) &&
           !files_observed(sim, n, key);
}

/* An earlier incarnation, or others with its part, can have made more starts of a rate. */
static bool speaks_for_itself(struct sim *sim, int node, int key) {
    const struct sim_node *n = &sim->node[node];
    return sim->window[key] == 0 ||
           (n->host && !host_is_new(sim, node, key) &&
            sim_local(sim, node) >= n->persistent.usage_known_since + sim_lingers(sim, key));
}

/* Check that the accounts cover all starts in the window. */
static void check_sum(struct sim *sim, const struct core *core, const struct account *account) {
    int key = (int)account->counter->key;
    /* Until a new coordinator learns of a raise, it counts the whole lower limit as used. */
    const int32_t known = core_max(account->grant_limit, account->counter->limit.slots);
    const bool full = account_free_slots(core, account) <= 0;
    int64_t counted =
        account->unaccounted + (full ? core_max(accounts_limit(sim, key) - known, 0) : 0);
    int64_t begun = 0;

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        int node = peer->hash != 0 && peer->lead.state != PEER_NONE ? node_of(sim, peer->hash) : -1;
        if (node < 0) {
            continue;
        }
        if (!comparable(sim, core, node, key)) {
            return;
        }
        begun += sim->node[node].begun[key];
        counted += account->entry[i].outstanding;
    }
    if (begun > counted) {
        doubt(sim, key, "all", begun, counted);
    }
}

/* Return the committed limit, or a higher one that is allocated before its commit. */
static int32_t allocated_limit(const struct core *core, int key) {
    const struct counter *counter = &core->counter[key];
    return limit_rises_before_commit(core, counter) ? counter->pending.slots : counter->limit.slots;
}

static void check_account(struct sim *sim, const struct core *core, const struct account *account) {
    int key = (int)account->counter->key;

    if (sim->now < sim->before_until[key]) {
        return; /* starts under a higher limit need not be covered */
    }
    int64_t unknown = 0;
    bool all = true, some = false, grants = false;

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        const struct account_entry *entry = &account->entry[i];
        int node = peer->hash != 0 && peer->lead.state != PEER_NONE ? node_of(sim, peer->hash) : -1;
        if (node < 0) {
            continue;
        }
        if (!comparable(sim, core, node, key)) {
            all = false;
            continue;
        }
        int32_t there = held(sim, node, key);
        grants = grants || peer->lead.joined == CORE_JOIN_VALID;
        if (entry->peer == NULL) {
            unknown += there;
            some = true;
        } else if (there > entry->outstanding && speaks_for_itself(sim, node, key)) {
            char who[32];
            (void)snprintf(who, sizeof who, "node %d", node);
            doubt(sim, key, who, there, entry->outstanding);
        }
    }
    /* A new coordinator learns of a raise from the first member that joins in a session. It grants
     * nothing before. */
    int64_t more = grants ? 0 : accounts_limit(sim, key) - allocated_limit(core, key);
    if (sim->window[key] > 0) {
        check_sum(sim, core, account);
    } else if (all && some && unknown > account->unaccounted + (more > 0 ? more : 0)) {
        doubt(sim, key, "unknown members", unknown, account->unaccounted);
    }
}

static const struct peer *peer_of(const struct core *core, uint64_t hash) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].hash == hash && core->peer[i].lead.state != PEER_NONE) {
            return &core->peer[i];
        }
    }
    return NULL;
}

/* Check the accounts of one node, because an event changes only what this node can hold. */
static void check_node(struct sim *sim, const struct core *core, int node) {
    const struct peer *peer = peer_of(core, sim->node[node].hash);

    for (uint32_t i = 0; peer != NULL && i < core->lead.accounts; i++) {
        const struct account *account = &core->lead.account[i];
        const struct account_entry *entry = account_entry(core, account, peer);
        bool known = entry->peer != NULL &&
                     held(sim, node, (int)account->counter->key) <= entry->outstanding;
        if (!known && !account->counter->limit.observed) {
            check_account(sim, core, account);
        }
    }
}

/* Return whether the accounts of a coordinator prove that all are within the limit that it
 * allocates.
 */
static bool is_back(const struct sim *sim, const struct core *core, int key) {
    const struct account *account = core->counter[key].account;
    int64_t left = allocated_limit(core, key) - (account != NULL ? account->unaccounted : 0);

    for (int i = 0; account != NULL && i < core->peers; i++) {
        left -= core->peer[i].hash != 0 ? account->entry[i].outstanding : 0;
    }
    return all_members_joined_or_gone(core) && core->committed.epoch == sim->epoch && left >= 0;
}

int32_t accounts_limit(struct sim *sim, int key) {
    for (int i = 0; i < sim->top; i++) {
        const struct core *core = sim->node[i].core;
        if (!leads(sim, i)) {
            continue;
        }
        int32_t raised =
            limit_rises_before_commit(core, &core->counter[key]) ? allocated_limit(core, key) : 0;
        sim->count[COUNT_RAISED] += raised != 0 && sim->raised[key] == 0;
        if (raised > sim->raised[key] || (raised < sim->raised[key] && is_back(sim, core, key))) {
            if (raised < sim->raised[key] && sim->window[key] > 0) {
                files_note_before(sim); /* as after the commit of a lower limit */
            }
            sim->raised[key] = raised;
        }
    }
    int32_t limit = sim->config[sim->committed].limit[key];
    return sim->raised[key] > limit ? sim->raised[key] : limit;
}

void accounts_check(struct sim *sim, const struct sim_event *event) {
    bool core_ran = event->type == EVENT_TICK || event->type == EVENT_CONTINUE ||
                    event->type == EVENT_DELIVER || event->type == EVENT_SCAN ||
                    event->type == EVENT_LOAD || event->type == EVENT_HOST_UP;
    if (!core_ran || baseline_runs(sim)) {
        return;
    }
    /* Only an event of a coordinator changes what it allocates. */
    for (int key = 0; key < sim->keys && leads(sim, event->node); key++) {
        (void)accounts_limit(sim, key);
    }
    if (sim->doubt[0] != '\0' || sim->timers.take_over_after != 0 || sim->states) {
        return; /* already reported, expected to exceed limits, or usage has moved between hosts */
    }
    for (int i = 0; i < sim->top; i++) {
        const struct core *core = sim->node[i].core;
        if (!leads(sim, i)) {
            continue;
        }
        for (uint32_t j = 0; i == event->node && j < core->lead.accounts; j++) {
            if (!core->lead.account[j].counter->limit.observed) {
                check_account(sim, core, &core->lead.account[j]);
            }
        }
        if (i != event->node) {
            check_node(sim, core, event->node);
        }
    }
}
