/* SPDX-License-Identifier: MIT */
/*
 * The other algorithms of the comparison: a fixed split, gossiped totals, and a central store.
 *
 * The store is the best that a single one can be, so that the comparison is fair. It keeps a lease
 * for each connection, by its own clock. Hosts renew their leases every second, and a lease lasts
 * as long as slotshare waits for a silent member. A host whose renewals stay unanswered ends its
 * connections before their leases expire, as a member does without a session. A store that has
 * restarted grants nothing until all hosts have renewed, or their old leases have expired.
 */
#include "tests/limiter/sim/baseline.h"

#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "tests/limiter/sim/node.h"

enum { STORE = 0, ENTRIES = 4096 };
enum { TELL, TIMEOUT, SAMPLE };                                    /* events */
enum { TOTALS, ASK, GRANTED, REFUSED, GIVE_BACK, RENEW, RENEWED }; /* messages */

static const double tell_s = 1, silent_s = 10, answer_s = 1, sample_s = .1;
static const double lease_s = 38, grace_s = 2;
static const double first_sample_s = 5; /* all hosts boot before this time */

/* The lease of one connection. */
struct entry {
    uint64_t id;
    int node;
    double expires;
    double unlisted_until; /* until then, a renewal can lack it because its grant is under way */
};

struct baseline {
    enum sim_policy policy;
    struct sim_usage usage;
    /* gossip, by receiver and sender */
    int32_t known[BASELINE_NODES][BASELINE_NODES][SIM_KEYS];
    sim_time heard[BASELINE_NODES][BASELINE_NODES];
    /* the store's clients */
    uint64_t asked[BASELINE_NODES][SIM_KEYS]; /* number of the open request; 0: none */
    uint64_t questions;
    double confirmed[BASELINE_NODES]; /* when the last renewal was sent that got an answer */
    /* the store, which is lost with its host */
    struct entry entry[SIM_KEYS][ENTRIES];
    int entries[SIM_KEYS];
    double unknown_until[BASELINE_NODES]; /* until then, the host can have leases of a lost store */
};

static double now_s(const struct sim *sim) {
    return (double)sim->now / 1e6;
}

static bool uses_store(const struct sim *sim) {
    return sim->baseline->policy == POLICY_STORE || sim->baseline->policy == POLICY_STORE_UNCUT;
}

void baseline_choose(struct sim *sim, enum sim_policy policy) {
    sim->baseline = calloc(1, sizeof *sim->baseline);
    if (sim->baseline == NULL) {
        abort();
    }
    sim->baseline->policy = policy;
    sim->go_on = true;
    sim->no_drain = policy == POLICY_SLOTSHARE_UNCUT || policy == POLICY_STORE_UNCUT;
}

bool baseline_runs(const struct sim *sim) {
    return sim->baseline != NULL && sim->baseline->policy >= POLICY_SPLIT;
}

uint32_t baseline_reserve(const struct sim *sim) {
    return sim->baseline->policy == POLICY_SLOTSHARE_EVEN ? 100 : 25;
}

static void after(struct sim *sim, double s, int node, uint64_t what, uint64_t b) {
    sim_at(sim, s, (struct sim_event){.type = EVENT_BASELINE, .node = node, .a = what, .b = b});
}

/* ---- gossip: POLICY_GOSSIP ---- */

static void tell_totals(struct sim *sim, int node) {
    struct sim_note note = {.kind = TOTALS};

    memcpy(note.in_use, sim->node[node].in_use, sizeof note.in_use);
    for (int to = 0; to < sim->top; to++) {
        if (to != node) {
            net_send_note(sim, node, to, &note);
        }
    }
}

static int32_t room_by_gossip(const struct sim *sim, int node, int key) {
    const struct baseline *baseline = sim->baseline;
    int32_t room = sim->config[0].limit[key];

    for (int i = 0; i < sim->top; i++) {
        bool lately = sim->now - baseline->heard[node][i] < (sim_time)(silent_s * 1e6);
        room -= i != node && lately ? baseline->known[node][i][key] : 0;
    }
    return room;
}

/* ---- the central store: POLICY_STORE ---- */

static void ask(struct sim *sim, int node, int key) {
    struct baseline *baseline = sim->baseline;

    if (baseline->asked[node][key] != 0) {
        return;
    }
    baseline->asked[node][key] = ++baseline->questions;
    after(sim, answer_s, node, TIMEOUT, baseline->questions << 8 | (uint64_t)key);
    net_send_note(
        sim, node, STORE,
        &(struct sim_note){.kind = ASK, .key = key, .question = baseline->asked[node][key]});
}

static bool store_knows_all_leases(const struct sim *sim) {
    for (int i = 0; i < sim->top; i++) {
        if (now_s(sim) < sim->baseline->unknown_until[i]) {
            return false;
        }
    }
    return true;
}

/* Remove expired entries, count the rest, and add one. */
static void store_asked(struct sim *sim, int from, const struct sim_note *note) {
    struct baseline *baseline = sim->baseline;
    struct entry *entries = baseline->entry[note->key];
    int left = 0;
    struct sim_note answer = {.kind = REFUSED, .key = note->key, .question = note->question};

    for (int i = 0; i < baseline->entries[note->key]; i++) {
        if (entries[i].expires > now_s(sim)) {
            entries[left++] = entries[i];
        }
    }
    baseline->entries[note->key] = left;

    if (store_knows_all_leases(sim) && left < sim->config[0].limit[note->key]) {
        answer.kind = GRANTED;
        answer.id = ++sim->connection_ids;
        entries[left] = (struct entry){.id = answer.id,
                                       .node = from,
                                       .expires = now_s(sim) + lease_s,
                                       .unlisted_until = now_s(sim) + 2 * answer_s};
        baseline->entries[note->key]++;
    }
    net_send_note(sim, STORE, from, &answer);
}

static bool is_open(const struct sim *sim, int node, int key, uint64_t id) {
    for (uint32_t i = 0; i < sim->node[node].connections[key]; i++) {
        if (sim->connection[node][key].id[i] == id) {
            return true;
        }
    }
    return false;
}

/* Replace a host's leases by those of its open connections. In the store's favour, a renewal lists
 * these as they are when it arrives. */
static void store_renews_counter(struct sim *sim, int from, int key) {
    struct entry *entries = sim->baseline->entry[key];
    int left = 0;

    for (int i = 0; i < sim->baseline->entries[key]; i++) {
        const struct entry entry = entries[i];
        if (entry.node != from ||
            (now_s(sim) < entry.unlisted_until && !is_open(sim, from, key, entry.id))) {
            entries[left++] = entry;
        }
    }
    for (uint32_t i = 0; i < sim->node[from].connections[key]; i++) {
        entries[left++] = (struct entry){
            .id = sim->connection[from][key].id[i], .node = from, .expires = now_s(sim) + lease_s};
    }
    sim->baseline->entries[key] = left;
}

static void store_renews(struct sim *sim, int from, const struct sim_note *note) {
    for (int key = 0; key < sim->keys; key++) {
        store_renews_counter(sim, from, key);
    }
    sim->baseline->unknown_until[from] = 0;
    net_send_note(sim, STORE, from, &(struct sim_note){.kind = RENEWED, .clock = note->clock});
}

/* Ask for a renewal, and end the connections whose leases are about to expire. */
static void renew_leases(struct sim *sim, int node) {
    const bool is_overdue = now_s(sim) > sim->baseline->confirmed[node] + lease_s - grace_s;

    net_send_note(sim, node, STORE, &(struct sim_note){.kind = RENEW, .clock = now_s(sim)});
    for (int key = 0; is_overdue && !sim->no_drain && key < sim->keys; key++) {
        node_close_all(sim, node, key);
    }
}

static void store_got_back(struct sim *sim, const struct sim_note *note) {
    struct baseline *baseline = sim->baseline;
    struct entry *entries = baseline->entry[note->key];

    for (int i = 0; i < baseline->entries[note->key]; i++) {
        if (entries[i].id == note->id) {
            entries[i] = entries[--baseline->entries[note->key]];
            return;
        }
    }
}

static void give_back(struct sim *sim, int node, int key, uint64_t id) {
    net_send_note(sim, node, STORE, &(struct sim_note){.kind = GIVE_BACK, .key = key, .id = id});
}

static void answered(struct sim *sim, int node, const struct sim_note *note) {
    struct sim_node *n = &sim->node[node];
    struct baseline *baseline = sim->baseline;

    if (baseline->asked[node][note->key] != note->question) {
        return; /* too late; the lease will expire */
    }
    baseline->asked[node][note->key] = 0;
    if (note->kind == REFUSED) {
        return; /* the workers will try again later, or when a connection ends */
    }
    if (n->in_use[note->key] >= n->demand[note->key]) {
        give_back(sim, node, note->key, note->id);
        return;
    }
    host_take(sim, node, note->key, note->id);
    host_fill_up(sim, node, note->key);
}

/* ---- called by the world ---- */

void baseline_fill_up(struct sim *sim, int node, int key) {
    struct sim_node *n = &sim->node[node];
    enum sim_policy policy = sim->baseline->policy;

    if (n->in_use[key] >= n->demand[key]) {
        return;
    }
    if (uses_store(sim)) {
        ask(sim, node, key);
        return;
    }
    int32_t cap = policy == POLICY_SPLIT ? n->base_share[1][key] : room_by_gossip(sim, node, key);
    while (n->in_use[key] < n->demand[key] && n->in_use[key] < cap) {
        host_take(sim, node, key, ++sim->connection_ids);
    }
}

void baseline_closed(struct sim *sim, int node, int key, uint64_t id) {
    if (uses_store(sim)) {
        give_back(sim, node, key, id);
    }
}

void baseline_host_up(struct sim *sim, int node) {
    struct baseline *baseline = sim->baseline;

    memset(baseline->known[node], 0, sizeof baseline->known[node]);
    memset(baseline->heard[node], 0, sizeof baseline->heard[node]);
    memset(baseline->asked[node], 0, sizeof baseline->asked[node]);
    baseline->confirmed[node] = now_s(sim);

    const bool store_restarts = node == STORE && sim->node[node].incarnation > 1;
    for (int i = 0; store_restarts && i < sim->top; i++) {
        baseline->unknown_until[i] = now_s(sim) + lease_s;
    }
    if (baseline->policy == POLICY_GOSSIP || uses_store(sim)) {
        after(sim, sim_draw_uniform(&sim->node[node].random, 0, tell_s), node, TELL,
              sim->node[node].incarnation);
    }
}

void baseline_host_down(struct sim *sim, int node) {
    if (node == STORE) {
        memset(sim->baseline->entries, 0, sizeof sim->baseline->entries);
    }
}

void baseline_message(struct sim *sim, int node, const struct sim_message *message) {
    struct sim_node *n = &sim->node[node];
    const struct sim_note *note = &message->note;

    if (!n->host || sim->now < n->frozen_until) {
        return;
    }
    switch (note->kind) {
    case TOTALS:
        memcpy(sim->baseline->known[node][message->from], note->in_use, sizeof note->in_use);
        sim->baseline->heard[node][message->from] = sim->now;
        node_workers(sim, node);
        break;
    case ASK:
        store_asked(sim, message->from, note);
        break;
    case RENEW:
        store_renews(sim, message->from, note);
        break;
    case RENEWED:
        sim->baseline->confirmed[node] = MAX(sim->baseline->confirmed[node], note->clock);
        break;
    case GIVE_BACK:
        store_got_back(sim, note);
        break;
    default:
        answered(sim, node, note);
        break;
    }
}

/* ---- results ---- */

static void sample(struct sim *sim) {
    struct sim_usage *usage = &sim->baseline->usage;

    for (int key = 0; key < sim->keys; key++) {
        int64_t limit = sim->config[0].limit[key], wanted = 0;
        for (int i = 0; i < sim->top; i++) {
            wanted += sim->node[i].host ? sim->node[i].demand[key] : 0;
        }
        int64_t possible = wanted < limit ? wanted : limit;
        usage->possible += (double)possible;
        usage->used += (double)(sim->total[key] < possible ? sim->total[key] : possible);
    }
    after(sim, sample_s, 0, SAMPLE, 0);
}

void baseline_event(struct sim *sim, const struct sim_event *event) {
    struct sim_node *n = &sim->node[event->node];
    int key = (int)(event->b & 0xff);

    if (event->a == SAMPLE) {
        sample(sim);
    } else if (event->a == TIMEOUT) {
        if (sim->baseline->asked[event->node][key] == event->b >> 8) {
            sim->baseline->asked[event->node][key] = 0;
            host_fill_up(sim, event->node, key);
        }
    } else if (n->host && event->b == n->incarnation) {
        /* The store's clients need no daemon, so the faults of a bridge spare them. */
        if (uses_store(sim) && sim->now >= n->frozen_until) {
            renew_leases(sim, event->node);
        } else if (n->bridge && sim->now >= n->paused_until && sim->now >= n->frozen_until) {
            tell_totals(sim, event->node);
        }
        after(sim, tell_s, event->node, TELL, n->incarnation);
    }
}

void baseline_measure(struct sim *sim) {
    after(sim, first_sample_s, 0, SAMPLE, 0);
}

const struct sim_usage *baseline_usage(const struct sim *sim) {
    struct sim_usage *usage = &sim->baseline->usage;

    usage->worst = 0;
    for (int key = 0; key < sim->keys; key++) {
        double part = (double)sim->peak[key] / sim->config[0].limit[key];
        usage->worst = part > usage->worst ? part : usage->worst;
    }
    return usage;
}
