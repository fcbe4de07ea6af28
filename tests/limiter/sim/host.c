/* SPDX-License-Identifier: MIT */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tests/limiter/sim/baseline.h"
#include "tests/limiter/sim/node.h"

static const double worker_period = 0.25, doorbell_delay = 0.002;

uint64_t sim_local(struct sim *sim, int node) {
    struct sim_node *n = &sim->node[node];

    if (n->local_at != sim->now || n->local == 0) {
        n->local_at = sim->now;
        n->local = (uint64_t)((n->offset_us + n->rate * (double)sim->now) * 1e-3);
    }
    return n->local;
}

uint64_t host_key_hash(int key) {
    char name[16];
    int length = snprintf(name, sizeof name, "key%d", key);
    return name_hash(name, (size_t)length);
}

/* ---- rates ----
 *
 * Their slots come back by the clock. A host counts them a little longer than the window, because
 * clocks differ. The simulator compares the limit with all starts in the window, also with those of
 * hosts that have restarted since. */

uint32_t sim_lingers(const struct sim *sim, int key) {
    return sim->window[key] > 0 ? (uint32_t)(sim->window[key] * 1020) + 2 : 0;
}

bool host_is_new(struct sim *sim, int node, int key) {
    uint32_t lingers = sim_lingers(sim, key);
    return lingers != 0 && sim_local(sim, node) < sim->node[node].created + lingers;
}

bool host_is_young(struct sim *sim, int node, int key) {
    return !sim->stores && host_is_new(sim, node, key);
}

void host_on_passed(struct sim *sim, const struct sim_event *event) {
    struct sim_node *n = &sim->node[event->node];
    const uint64_t key = event->a % SIM_KEYS;

    sim->total[key]--;
    sim->since[key] -= event->b == sim->commits ? 1 : 0;
    n->begun[key]--;
    n->disk.made[key] -= event->a / SIM_KEYS == n->ledger ? 1 : 0;
}

/* ---- the segment, as workers evaluate it, without the core ---- */

void host_allocation(struct sim *sim, int node) {
    struct sim_node *n = &sim->node[node];

    n->allocated_for = n->file_limit + 1;
    for (int i = 0; i < sim->configs; i++) {
        const struct sim_config *c = &sim->config[i];
        for (int key = 0; key < sim->keys; key++) {
            int32_t limit = n->file_limit != 0 ? n->file_limit : c->limit[key];
            struct share_holders allocation = *files_allocation(sim, i, key);
            for (int j = 0; c->absent >> j != 0 && !sim->absent_part; j++) {
                if ((c->absent >> j & 1) != 0) {
                    share_holders_remove(&allocation, sim_name_hash(j));
                }
            }
            n->base_share[i + 1][key] =
                base_share_of(&allocation, n->hash, sim->key_hash[key], limit);
            n->reserve[i + 1][key] = base_reserve_of(&allocation, n->hash, limit);
        }
    }
}

/* Return the part of the reserve that a node can use without a session. Until lent parts are
 * returned, this is only what was not lent. */
static int32_t own_part(struct sim *sim, int node, int key, int32_t share, int32_t reserve) {
    const struct sim_node *n = &sim->node[node];
    uint32_t lingers = sim->regains_early ? 0 : sim_lingers(sim, key);
    bool fresh = n->persistent.session_end == 0 && !sim->boots_at_reserve;
    uint64_t from = fresh ? n->created : n->persistent.session_end;

    if (sim_local(sim, node) >= from + core_reserve_recovery_ms(&sim->timers) + lingers ||
        sim->no_loan) {
        return reserve;
    }
    return fresh ? 0 : share < reserve ? share : reserve;
}

int32_t node_share(struct sim *sim, int node, int key) {
    struct sim_node *n = &sim->node[node];
    const struct sim_segment_counter *counter = &n->counter[key];
    bool valid = sim_local(sim, node) < n->persistent.session_end || sim->no_end;

    if (n->allocated_for != n->file_limit + 1) {
        host_allocation(sim, node);
    }
    int32_t cap = counter->record ? counter->share : n->base_share[n->config + 1][key];
    cap = valid ? cap : own_part(sim, node, key, cap, n->reserve[n->config + 1][key]);
    if (!valid && n->config > 0 && sim->commit_raises) {
        cap = n->base_share[n->config + 1][key];
    }
    bool refuses = !files_observe(sim, n, n->loaded, key);
    if (n->loaded != n->config && files_differ(sim, n, key) && refuses && !sim->no_pending) {
        int32_t next = valid ? n->base_share[n->loaded + 1][key] : n->reserve[n->loaded + 1][key];
        const struct sim_config *file = &sim->config[n->loaded];
        if (valid && counter->record && file->leaves_out &&
            limit_encoded_in_grant_number(counter->grant) == file->limit[key]) {
            next = file->limit[key];
        }
        cap = next < cap ? next : cap;
    }
    return cap;
}

int32_t node_cap(struct sim *sim, int node, int key) {
    const struct sim_node *n = &sim->node[node];
    int32_t share = node_share(sim, node, key);

    if (files_observed(sim, n, key)) {
        return INT32_MAX;
    }
    if (host_is_young(sim, node, key) && !sim->new_starts) {
        return 0;
    }
    if (quotas_frozen(sim, node)) {
        return 0;
    }
    uint32_t lingers = sim_lingers(sim, key);
    uint64_t now = sim_local(sim, node);
    bool known = n->counter[key].record || (sim->stores && n->persistent.starts_known != 0);
    if (lingers == 0 || known) {
        return share;
    }
    if (now < n->created + core_reserve_recovery_ms(&sim->timers) + lingers &&
        !sim->boots_at_reserve) {
        return 0;
    }
    int32_t reserve = n->reserve[n->config + 1][key];
    bool usage_is_known =
        now >= n->persistent.usage_known_since + lingers || now >= n->persistent.session_end;
    return !usage_is_known && reserve < share ? reserve : share;
}

/* ---- workers ---- */

int32_t sim_allowed(const struct sim *sim, int key) {
    int32_t limit = sim->config[sim->committed].limit[key];
    limit = sim->window[key] > 0 && sim->raised[key] > limit ? sim->raised[key] : limit;
    bool before = sim->now < sim->before_until[key] && sim->before[key] > limit;
    return before ? sim->before[key] : limit;
}

void host_check(struct sim *sim, int key, int node) {
    const struct sim_config *config = &sim->config[sim->committed];
    int32_t limit = sim_allowed(sim, key);
    bool over = sim->total[key] > limit || sim->since[key] > config->limit[key];

    if (over) { /* a higher limit can be allocated before its commit */
        const int32_t allocated = accounts_limit(sim, key);
        limit = sim->window[key] == 0 ? allocated : sim_allowed(sim, key);
        over = sim->total[key] > limit || sim->since[key] > allocated;
    }
    over = over && (node >= 0 || !sim->states); /* an operator can state more than the limit */
    if (!config->observed[key] && over && sim->over++ == 0) {
        sim->over_at = sim->now;
        sim->over_key = key;
        sim->over_by = sim->total[key] - limit;
        sim_log(sim, "OVER counter %d: %lld of %d, taken by node %d", key,
                (long long)sim->total[key], limit, node);
    }
}

/* Return the proposal with absent members that all hosts have, and that lowers this counter.
 * @return 0: there is none */
static int partial_file(const struct sim *sim, int key) {
    int file = 0;

    for (int i = 0; i < sim->top; i++) {
        const struct sim_node *n = &sim->node[i];
        if (!n->host) {
            continue;
        }
        bool same = file == 0 || n->loaded == file;
        file = n->loaded;
        /* A bridge that replaces its file can act before the segment has the next one. */
        same = same && n->file == file;
        if (!same || sim->config[file].absent == 0 || n->config != sim->committed ||
            sim->config[file].observed[key] || !files_differ(sim, n, key)) {
            return 0;
        }
    }
    return file;
}

/* When what was above it has drained, the hosts that are up keep to a lower limit before its
 * commit. */
static void check_partial(struct sim *sim, int key) {
    sim_time drain = (sim_time)1000 * (sim->timers.drain + sim->timers.grace);
    int file = sim->window[key] > 0 ? 0 : partial_file(sim, key);

    if (file == 0 || file != sim->partial) {
        sim->partial = file;
        sim->partial_since = sim->now;
        return;
    }
    int32_t limit = sim->config[file].limit[key];
    if (sim->now < sim->partial_since + drain) {
        return;
    }
    sim->count[COUNT_ABSENT]++;
    if (sim->total[key] > limit && sim->over++ == 0) {
        sim->over_at = sim->now;
        sim->over_key = key;
        sim->over_by = sim->total[key] - limit;
        sim_log(sim, "OVER counter %d: %lld of %d, without absent members", key,
                (long long)sim->total[key], limit);
    }
}

/* Add a connection, or a start of a rate, to what the host counts. */
static void hold(struct sim *sim, int node, int key, uint64_t id) {
    struct sim_node *n = &sim->node[node];

    n->in_use[key]++;
    struct sim_connections *connections = &sim->connection[node][key];
    if (n->connections[key] == connections->room) {
        connections->room = connections->room == 0 ? 16 : 2 * connections->room;
        connections->id = realloc(connections->id, connections->room * sizeof *connections->id);
        if (connections->id == NULL) {
            abort();
        }
    }
    connections->id[n->connections[key]++] = id;
}

static void take(struct sim *sim, int node, int key, uint64_t id) {
    struct sim_node *n = &sim->node[node];

    sim->total[key]++;
    if (sim->window[key] > 0) {
        n->begun[key]++;
        n->disk.made[key]++;
        sim->since[key]++;
        sim_at(sim, sim->window[key],
               (struct sim_event){.type = EVENT_PASSED,
                                  .node = node,
                                  .a = (uint64_t)key + SIM_KEYS * n->ledger,
                                  .b = sim->commits});
    }
    hold(sim, node, key, id);
    host_check(sim, key, node);
    check_partial(sim, key);
}

/* Return for how many seconds the host counts a start. */
static double counts_for(const struct sim *sim, int node, int key) {
    return (double)sim_lingers(sim, key) / 1e3 / sim->node[node].rate;
}

void host_count_start(struct sim *sim, int node, int key, double age_s) {
    uint64_t id = ++sim->connection_ids;

    hold(sim, node, key, id);
    sim_at(sim, counts_for(sim, node, key) - age_s + 1e-5,
           (struct sim_event){.type = EVENT_CLOSE, .node = node, .a = id, .b = (uint64_t)key});
}

void host_remember(struct sim *sim, int node) {
    struct sim_node *n = &sim->node[node];

    for (int key = 0; key < sim->keys; key++) {
        if (sim->window[key] == 0 || !sim->stores || sim->new_starts || n->config < 0) {
            continue; /* nothing is stored */
        }
        /* The host has stored some more than it had begun. */
        int64_t unmade = sim->exact        ? 0
                         : sim->unmade > 0 ? sim->unmade
                                           : (int64_t)sim_draw(&n->random, 3);
        for (int64_t count = n->disk.made[key] + n->disk.added[key] + unmade; count > 0; count--) {
            host_count_start(sim, node, key, 0);
        }
    }
}

static void note_open(struct sim *sim, int node, int key) {
    int64_t total = sim->total[key];

    for (int i = 0; sim->window[key] > 0 && i < sim->top; i++) { /* the starts that hosts count */
        total += sim->node[i].in_use[key] - sim->node[i].begun[key];
    }
    sim->node[node].opened |= 1u << key;
    if (total > sim->peak[key]) {
        sim->peak[key] = total;
    }
}

/* Begin a connection that has all its slots, and schedule its end.
 * @param key  one of its counters */
static void open_connection(struct sim *sim, int node, int key, uint64_t id) {
    struct sim_node *n = &sim->node[node];

    sim->count[COUNT_TAKES]++;
    n->takes++;
    uint64_t chance = sim_mix(
        sim->noise ^ sim_mix(sim->now << 20 ^ (uint64_t)node << 8 ^ (uint64_t)key << 4) ^ n->takes);
    double seconds = sim_draw_uniform(&chance, 0, 1) > sim->tail
                         ? sim_draw_exponential(&chance, sim->hold_s)
                         : sim_draw_uniform(&chance, 10, 90);
    if (sim->window[key] > 0) {
        seconds = counts_for(sim, node, key);
    }
    /* Add a minimum, because a connection that ended at once would be repeated with the same
     * duration forever. */
    sim_at(sim, seconds + 1e-5,
           (struct sim_event){.type = EVENT_CLOSE, .node = node, .a = id, .b = (uint64_t)key});
}

void host_take(struct sim *sim, int node, int key, uint64_t id) {
    take(sim, node, key, id);
    note_open(sim, node, key);
    open_connection(sim, node, key, id);
}

static void ring(struct sim *sim, int node) {
    struct sim_node *n = &sim->node[node];

    if (n->rung <= sim->now) {
        n->rung = sim->now + 50 * SIM_MS;
        sim_at(sim, doorbell_delay,
               (struct sim_event){
                   .type = EVENT_TICK, .node = node, .a = n->generation, .b = UINT64_MAX});
    }
}

static bool give_back(struct sim *sim, int node, int key, uint64_t id) {
    struct sim_node *n = &sim->node[node];
    uint64_t *ids = sim->connection[node][key].id;

    for (uint32_t i = 0; i < n->connections[key]; i++) {
        if (ids[i] == id) {
            memmove(&ids[i], &ids[i + 1], (n->connections[key] - i - 1) * sizeof *ids);
            n->connections[key]--;
            n->in_use[key]--;
            sim->total[key] -= sim->window[key] > 0 ? 0 : 1;
            return true;
        }
    }
    return false;
}

/* ---- sets: connections that need several counters ----
 *
 * They acquire slots in the order of the counters, and release all if one counter refuses. The id
 * of a connection contains its set. */

enum { SET_SHIFT = 56 };

static bool needs(const struct sim *sim, int set, int key) {
    return (sim->set[set] >> key & 1) != 0;
}

/* Release the slots of a set after a counter has refused. Only that counter counts the refusal. The
 * others still want a slot for a while, so that one is there when the refusing counter has one. */
static void undo(struct sim *sim, int node, int set, int refused, uint64_t id) {
    struct sim_node *n = &sim->node[node];

    n->set_refused[set] = refused + 1;
    for (int key = refused - 1; key >= 0; key--) {
        if (needs(sim, set, key)) {
            sim->count[COUNT_UNDONE]++;
            give_back(sim, node, key, id);
            n->kept_wish[key] = sim->no_needs ? 0 : sim->now + SIM_S;
        }
    }
}

static bool take_set(struct sim *sim, int node, int set) {
    struct sim_node *n = &sim->node[node];
    uint64_t id = ++sim->connection_ids | (uint64_t)(set + 1) << SET_SHIFT;
    int last = 0;

    for (int key = 0; key < sim->keys; key++) {
        if (!needs(sim, set, key)) {
            continue;
        }
        if (n->in_use[key] >= node_cap(sim, node, key)) {
            undo(sim, node, set, key, id);
            return false;
        }
        take(sim, node, key, id);
        last = key;
    }
    for (int key = 0; key <= last; key++) {
        if (needs(sim, set, key)) {
            note_open(sim, node, key);
        }
    }
    n->set_open[set]++;
    n->opened |= 1u << (sim->keys + set);
    sim->count[COUNT_SETS]++;
    open_connection(sim, node, last, id);
    return true;
}

static void fill_sets(struct sim *sim, int node) {
    struct sim_node *n = &sim->node[node];

    for (int set = 0; set < sim->sets; set++) {
        while (n->set_open[set] < n->set_demand[set]) {
            if (!take_set(sim, node, set)) {
                sim->count[COUNT_REFUSED]++;
                if (n->bridge) {
                    ring(sim, node);
                }
                break;
            }
        }
    }
}

int32_t node_wants(const struct sim *sim, int node, int key) {
    const struct sim_node *n = &sim->node[node];
    if (files_lack_counter(sim, n, key)) {
        return 0;
    }

    int32_t wants = n->demand[key] > n->in_use[key] ? n->demand[key] : n->in_use[key];

    for (int set = 0; set < sim->sets; set++) {
        if (n->set_refused[set] == key + 1 && n->set_demand[set] > n->set_open[set]) {
            wants += n->set_demand[set] - n->set_open[set];
        }
    }
    return wants == n->in_use[key] && sim->now < n->kept_wish[key] ? wants + 1 : wants;
}

void host_fill_up(struct sim *sim, int node, int key) {
    struct sim_node *n = &sim->node[node];

    if (!n->host || sim->now < n->frozen_until || files_lack_counter(sim, n, key)) {
        return;
    }
    if (baseline_runs(sim)) {
        baseline_fill_up(sim, node, key);
        return;
    }
    fill_sets(sim, node);
    if (n->in_use[key] >= n->demand[key]) {
        return;
    }
    int32_t cap = node_cap(sim, node, key);
    int32_t share = node_share(sim, node, key);
    bool passed = false;
    cap = n->one_message && cap < n->demand[key] ? 0 : cap;
    while (n->in_use[key] < n->demand[key] && n->in_use[key] < cap) {
        sim->count[COUNT_PASSED] += n->in_use[key] >= share;
        passed = passed || n->in_use[key] >= share;
        host_take(sim, node, key, ++sim->connection_ids);
    }
    /* Wake the bridge if a connection is refused, or would be if the limit were enforced. */
    sim->count[COUNT_REFUSED] += n->in_use[key] < n->demand[key];
    if ((passed || n->in_use[key] < n->demand[key]) && n->bridge) {
        ring(sim, node);
    }
}

void node_workers(struct sim *sim, int node) {
    for (int key = 0; key < sim->keys; key++) {
        host_fill_up(sim, node, key);
    }
}

static bool end_connection(struct sim *sim, int node, int key, uint64_t id) {
    int set = (int)(id >> SET_SHIFT) - 1;
    bool open = give_back(sim, node, key, id);

    for (int other = 0; open && set >= 0 && other < sim->keys; other++) {
        if (other != key && needs(sim, set, other)) {
            give_back(sim, node, other, id);
        }
    }
    if (open && set >= 0) {
        sim->node[node].set_open[set]--;
    }
    return open;
}

static void end_newest(struct sim *sim, int node, int key) {
    uint32_t count = sim->node[node].connections[key];
    end_connection(sim, node, key, sim->connection[node][key].id[count - 1]);
}

void node_close_all(struct sim *sim, int node, int key) {
    while (sim->window[key] == 0 && sim->node[node].connections[key] > 0) {
        end_newest(sim, node, key);
    }
}

void host_on_close(struct sim *sim, const struct sim_event *event) {
    struct sim_node *n = &sim->node[event->node];

    if (sim->now < n->frozen_until) {
        sim_at(sim, (double)(n->frozen_until - sim->now) / 1e6 + .001, *event);
        return;
    }
    int key = (int)event->b;
    if (end_connection(sim, event->node, key, event->a)) {
        if (baseline_runs(sim)) {
            baseline_closed(sim, event->node, key, event->a);
        }
        if (sim->pause_s > 0) {
            sim_at(sim, sim->pause_s, (struct sim_event){.type = EVENT_NEXT, .node = event->node});
        } else if (event->a >> SET_SHIFT != 0) {
            node_workers(sim, event->node); /* the connection had slots of other counters, too */
        } else {
            host_fill_up(sim, event->node, key);
        }
    }
}

/* End connections that are above the share for longer than the drain time, the newest first. */
void host_on_workers(struct sim *sim, const struct sim_event *event) {
    struct sim_node *n = &sim->node[event->node];

    if (!n->host || event->a != n->incarnation) {
        return;
    }
    for (int key = 0; key < sim->keys && sim->now >= n->frozen_until; key++) {
        if (baseline_runs(sim)) {
            host_fill_up(sim, event->node, key);
            continue;
        }
        int32_t cap = node_cap(sim, event->node, key);
        uint64_t now = sim_local(sim, event->node);
        if (n->in_use[key] <= cap) {
            n->over_since[key] = 0;
        } else if (n->over_since[key] == 0) {
            n->over_since[key] = now;
        } else if (now - n->over_since[key] > sim->timers.drain && !sim->no_drain &&
                   sim->window[key] == 0) {
            while (n->in_use[key] > cap) {
                sim->count[COUNT_FORCED]++;
                end_newest(sim, event->node, key);
            }
        }
        host_fill_up(sim, event->node, key);
    }
    sim_at(sim, worker_period / n->rate, *event);
}
