/* SPDX-License-Identifier: MIT */
/*
 * Drive four cores carelessly, and check their invariants after each event. That reaches what the
 * simulator's orderly hosts never do: a promise that is answered late, a share that is never
 * confirmed, an invalid file or message, readings that contradict each other. Such a driver can
 * exceed a limit, so the checks are about each core's own data. Intended for the sanitizers.
 *
 *     bridge_core_careless [FIRST_SEED [SEEDS]]
 *
 * Random numbers are drawn in separate statements, so that a seed repeats with every compiler.
 */
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "tests/limiter/sim/core/core_invariants.h"

enum { NODES = 4, FILES = 6, KEYS = 4, STEPS = 1200, RING = 64, NO_FILE = -1 };

struct file {
    struct core_membership membership; /* its digest is its index + 1 */
    struct core_limit limit[KEYS];
};

struct node {
    struct core *core;
    struct core_options stored; /* what a restart begins with */
    struct core_notes notes;
    int committed, loaded;
    uint64_t promise_epoch; /* a CORE_PROMISE that is not answered yet; 0: none */
    uint64_t cut_until;
    struct core_history history;
    int32_t wants[KEYS];
};

struct message {
    int from;
    struct core_action action;
    struct core_heartbeat heartbeat;
    struct core_record record[KEYS];
    uint64_t dead[NODES];
    struct core_quarantine_age age[NODES];
    struct core_allocation allocation;
    struct core_part part[NODES];
    struct core_grant grant[NODES][2 * KEYS];
    uint32_t contended[KEYS], offline_held[KEYS];
};

static struct {
    uint64_t seed, random, now, sent, delivered;
    uint64_t carelessness; /* one in so many answers is late or wrong */
    int wanted;            /* the file that operators are loading */
    struct file file[FILES];
    struct node node[NODES];
    struct message ring[RING];
} world;

static uint64_t first_seed = 1, seeds = 200;

/* How often all seeds together have reached the states for which this test exists. */
static struct {
    uint64_t events_while_promising, epochs_adopted, minority_messages, accounts_removed, commits;
} reached;

static uint32_t draw(uint64_t below) {
    world.random = world.random * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)((world.random >> 33) % below);
}

static bool one_in(uint64_t count) {
    return draw(count) == 0;
}

static void make_file(struct file *file, int index) {
    static const uint32_t window_ms[KEYS] = {0, 0, 1000, 4000};
    struct core_membership *config = &file->membership;
    const bool has_other_members = index > 0 && one_in(2);

    config->digest = (uint64_t)index + 1;
    config->reserve_percent = one_in(4) ? 100 : 50;
    config->same_file = one_in(4);
    for (uint64_t hash = 1; hash <= NODES; hash++) {
        const bool is_changed = has_other_members && one_in(3);
        if ((hash < NODES) != is_changed) {
            struct core_member *member = &config->member[config->members++];
            member->hash = hash;
            member->witness = has_other_members && one_in(8);
            member->absent = index == FILES - 1 && one_in(3);
        }
        if (is_changed && !one_in(4)) {
            config->quarantined_hash[config->quarantined++] = hash;
        }
    }
    for (int key = 0; key < KEYS; key++) {
        file->limit[key] = (struct core_limit){.window_ms = window_ms[key], .stored = key == 3};
        file->limit[key].slots = one_in(2) ? 12 : (int32_t)draw(30);
        file->limit[key].observed = key == 1 && one_in(4);
    }
}

/* ---- the driver ---- */

static void copy(void *to, const void *from, size_t bytes, size_t room) {
    assert_true(bytes <= room);
    if (bytes != 0) {
        memcpy(to, from, bytes);
    }
}

#define KEEP(room, array, count)                                                                   \
    (copy(room, array, (count) * sizeof *(room), sizeof(room)), (array) = (room))

static void send(const struct node *node, const struct core_action *action) {
    struct message *message = &world.ring[world.sent++ % RING];
    struct core_heartbeat *heartbeat = &message->heartbeat;
    struct core_allocation *allocation = &message->allocation;

    message->from = (int)(node - world.node);
    message->action = *action;
    if (action->type == CORE_SEND_HEARTBEAT) {
        *heartbeat = *action->heartbeat;
        KEEP(message->record, heartbeat->record, heartbeat->records);
        KEEP(message->dead, heartbeat->vouched_dead, heartbeat->vouched);
        KEEP(message->age, heartbeat->quarantine_age, heartbeat->quarantined);
    } else if (action->type == CORE_SEND_ALLOCATION) {
        *allocation = *action->allocation;
        reached.minority_messages += allocation->minority;
        KEEP(message->part, allocation->part, allocation->parts);
        KEEP(message->contended, allocation->contended_key, allocation->contended);
        if (allocation->offline_held != NULL) {
            KEEP(message->offline_held, allocation->offline_held, allocation->contended);
        }
        for (uint32_t i = 0; i < allocation->parts; i++) {
            KEEP(message->grant[i], message->part[i].grant, message->part[i].grants);
        }
    }
}

static int32_t in_use(const struct node *node, uint32_t key) {
    return node->wants[key] < 3 ? node->wants[key] : (int32_t)draw(5);
}

static void read_counter(struct node *node, uint32_t key) {
    core_counter_update(node->core, world.now, key, in_use(node, key), node->wants[key]);
}

static void read_all(struct node *node) {
    for (uint32_t key = 0; key < KEYS; key++) {
        read_counter(node, key);
    }
}

static void answer_promise(struct node *node) {
    const bool stored = !one_in(world.carelessness);

    if (stored && node->promise_epoch != 0 && node->loaded != node->committed) {
        node->stored.promised = true;
        node->stored.pending.epoch = node->promise_epoch;
    }
    node->promise_epoch = 0;
    core_on_promise_stored(node->core, world.now, stored);
}

static void perform(struct node *node, struct core_action action) {
    switch (action.type) {
    case CORE_STORE_PERSISTENT:
        node->stored.persistent = action.persistent;
        break;
    case CORE_STORE_NOTES:
        core_notes(node->core, world.now, &node->notes);
        break;
    case CORE_SET_SHARE:
        if (!one_in(4 * world.carelessness)) {
            core_share_applied(node->core, world.now, action.share.key, action.share.grant,
                               in_use(node, action.share.key));
        }
        break;
    case CORE_READ:
        read_counter(node, action.share.key);
        break;
    case CORE_SCAN: {
        const bool complete = !one_in(world.carelessness);
        core_scan_begin(node->core, world.now);
        read_all(node);
        core_scan_done(node->core, world.now, complete, one_in(16) ? draw(3) : 0);
        break;
    }
    case CORE_PROMISE:
        node->promise_epoch = action.commit.epoch;
        if (!one_in(world.carelessness / 2)) {
            answer_promise(node);
        }
        break;
    case CORE_COMMIT:
        reached.epochs_adopted += node->committed == (int)action.commit.digest - 1;
        reached.commits++;
        node->committed = (int)action.commit.digest - 1;
        node->stored.committed = world.file[node->committed].membership;
        node->stored.committed.epoch = action.commit.epoch;
        node->stored.promised = false;
        read_all(node);
        core_report_quotas_read(node->core, NULL, one_in(8) ? draw(3) : 0);
        break;
    case CORE_INHERIT_FROM_DEAD:
        core_on_dead_members_usage_stored(node->core);
        break;
    case CORE_SEND_HEARTBEAT:
    case CORE_SEND_ALLOCATION:
    case CORE_SEND_VOTE_REQUEST:
    case CORE_SEND_VOTE:
        send(node, &action);
        break;
    default:
        break;
    }
}

static void perform_all(struct node *node) {
    for (const struct core_action *action; (action = core_next_action(node->core)) != NULL;) {
        perform(node, *action);
    }

    const char *broken = core_broken_invariant(node->core, &node->history);
    for (int i = 0; i < NODES; i++) {
        if (!core_counts_grants_of_member(node->core, world.node[i].core)) {
            broken = "rule 15: a share exceeds its `outstanding`";
        }
    }
    if (broken != NULL) {
        fail_msg("seed %" PRIu64 ", at %" PRIu64 " ms: %s", world.seed, world.now, broken);
    }
}

static void define_counters(struct node *node) {
    const int committed = node->committed == NO_FILE ? node->loaded : node->committed;

    for (uint32_t key = 0; key < KEYS; key++) {
        (void)core_counter_define(node->core, key, 70 + key, &world.file[committed].limit[key],
                                  &world.file[node->loaded].limit[key]);
    }
}

/* @return false: the core refuses these options */
static bool create_core(struct node *node) {
    struct core_options *options = &node->stored;
    const uint64_t promised_epoch = options->pending.epoch;

    core_destroy(node->core);
    options->persistent.generation++;
    options->seed = draw(1000);
    options->notes = &node->notes;
    options->pending = (struct core_membership){.members = 0};
    if (node->loaded != node->committed) {
        options->pending = world.file[node->loaded].membership;
        options->pending.epoch = promised_epoch;
    }
    node->promise_epoch = 0;
    node->core = core_create(options, world.now);
    return node->core != NULL;
}

static void start(struct node *node) {
    if (!create_core(node)) { /* its file is invalid, or its promise is old */
        node->stored.promised = false;
        node->loaded = node->committed == NO_FILE ? 0 : node->committed;
        assert_true(create_core(node));
    }

    node->history = (struct core_history){.epoch = 0};
    define_counters(node);
    core_report_quotas_read(node->core, NULL, CORE_OMITS_NOTHING);
}

/* ---- the network ---- */

/* Change what a message says about configurations, or make it invalid. */
static void falsify(struct message *message) {
    const uint64_t number = one_in(8) ? UINT64_MAX : draw(FILES);
    uint64_t *const fields[] = {
        &message->heartbeat.epoch,    &message->heartbeat.epoch_digest,
        &message->heartbeat.ready,    &message->heartbeat.ready_digest,
        &message->heartbeat.sequence, &message->allocation.epoch,
        &message->allocation.agreed,  &message->allocation.agreed_digest,
    };

    *fields[draw(sizeof fields / sizeof *fields)] = number;
}

static void deliver(struct message message) {
    if (one_in(40 * world.carelessness)) {
        falsify(&message);
    }
    for (struct node *node = world.node; node < world.node + NODES; node++) {
        const bool is_cut =
            world.now < node->cut_until || world.now < world.node[message.from].cut_until;
        if (is_cut || one_in(30)) {
            continue;
        }

        reached.events_while_promising += node->promise_epoch != 0;
        if (message.action.type == CORE_SEND_HEARTBEAT) {
            core_on_heartbeat(node->core, world.now, &message.heartbeat);
        } else if (message.action.type == CORE_SEND_ALLOCATION) {
            core_on_allocation(node->core, world.now, &message.allocation);
        } else if (message.action.type == CORE_SEND_VOTE_REQUEST) {
            core_on_vote_request(node->core, world.now, &message.action.vote_request);
        } else {
            core_on_vote(node->core, world.now, &message.action.vote);
        }
        perform_all(node);
    }
}

static void deliver_some(void) {
    for (int i = 0; i < 12 && world.delivered < world.sent; i++) {
        deliver(world.ring[world.delivered++ % RING]);
    }
}

/* ---- operators and faults ---- */

static void load(struct node *node, int file) {
    struct core_membership config = world.file[file].membership;

    if (one_in(50)) {
        config.reserve_percent = 101;
    }
    core_config_freeze_shares(node->core, world.now, &config);
    perform_all(node);
    if (one_in(world.carelessness)) {
        deliver_some(); /* while the shares are frozen */
    }

    const enum core_config_result result = core_config_check(node->core, &config);
    if (one_in(10)) {
        return; /* the driver has another reason to refuse the file */
    }
    if (result == CORE_CONFIG_PROPOSED || result == CORE_CONFIG_WITHDRAWN) {
        node->loaded = file;
        node->stored.promised = false;
        define_counters(node);
    }
    assert_int_equal(core_config_propose(node->core, world.now, &config), result);
}

static void restart(struct node *node) {
    if (one_in(3)) { /* the host boots */
        node->stored.boot += NODES;
        node->stored.created = world.now;
        node->stored.persistent = (struct core_persistent){.generation = 0};
    }
    if (one_in(4) && node->stored.committed.epoch > 1) {
        node->stored.committed.epoch--; /* restored from a backup */
    } else if (one_in(8)) {             /* the disk is lost */
        node->committed = NO_FILE;
        node->stored.committed = (struct core_membership){.epoch = 0};
        node->stored.promised = false;
    }
    start(node);
}

static void disturb(struct node *node) {
    const uint32_t key = draw(KEYS);
    const uint32_t what = draw(200);
    const struct core_config_state state = core_config_state(node->core);
    const bool knows_foreign_file = state.foreign_digest != 0 && state.foreign_digest <= FILES;

    if (what < 24) {
        load(node, knows_foreign_file ? (int)state.foreign_digest - 1 : world.wanted);
    } else if (what < 26) {
        load(node, (int)draw(FILES));
    } else if (what < 28) {
        world.wanted = (int)draw(FILES);
    } else if (what < 60) {
        core_report_usage_fits_config(node->core, world.now);
    } else if (what < 70) {
        answer_promise(node);
    } else if (what < 80) {
        node->wants[key] = (int32_t)draw(20);
    } else if (what < 88) {
        (void)core_declare_dead(node->core, world.now, draw(NODES + 1));
    } else if (what < 90) {
        restart(node);
    } else if (what < 91) {
        node->cut_until = world.now + draw(6000);
    } else if (what < 93) {
        core_counter_set_throttle(node->core, world.now, key, (int32_t)draw(6) - 2);
    } else if (what < 95) {
        reached.accounts_removed += node->core->counter[key].account != NULL;
        core_counter_remove(node->core, world.now, key);
        perform_all(node);
        (void)core_counter_forget(node->core, key);
        define_counters(node);
    } else if (what < 99 && world.sent >= RING) {
        deliver(world.ring[draw(RING)]); /* an old message */
    } else if (what == 99 && one_in(4)) {
        core_begin_leaving_cluster(node->core, world.now);
    } else {
        read_counter(node, key);
    }
    perform_all(node);
}

static void begin_world(uint64_t seed) {
    memset(&world, 0, sizeof world);
    world.seed = seed;
    world.random = seed * 0x9e3779b97f4a7c15u;
    world.now = 1000;
    world.carelessness = one_in(2) ? 4 : 20;
    for (int i = 0; i < FILES; i++) {
        make_file(&world.file[i], i);
    }

    const bool is_new_cluster = one_in(4);
    const bool stores = one_in(2);
    const struct core_timers timers = {.heartbeat = 100,
                                       .session = 1000,
                                       .leader = 400,
                                       .drain = 500,
                                       .grace = 100,
                                       .rotation = 500,
                                       .calm = 800,
                                       .fresh = 400,
                                       .coalesce = 10,
                                       .take_over_after = one_in(4) ? 1500 : 0};
    for (int i = 0; i < NODES; i++) {
        struct node *node = &world.node[i];
        node->stored = (struct core_options){.self = (uint64_t)i + 1,
                                             .boot = (uint64_t)i + 1,
                                             .created = world.now,
                                             .keys = KEYS,
                                             .timers = timers,
                                             .stores = stores};
        node->committed = is_new_cluster || i == NODES - 1 ? NO_FILE : 0;
        if (node->committed != NO_FILE) {
            node->stored.committed = world.file[0].membership;
            node->stored.committed.epoch = 1;
        }
        start(node);
    }
}

static void run_seed(uint64_t seed) {
    begin_world(seed);
    for (int step = 0; step < STEPS; step++) {
        world.now += draw(40);
        for (struct node *node = world.node; node < world.node + NODES; node++) {
            if (core_next_tick(node->core) <= world.now) {
                core_tick(node->core, world.now);
                perform_all(node);
            }
        }
        disturb(&world.node[draw(NODES)]);
        deliver_some();
    }
    for (int i = 0; i < NODES; i++) {
        core_destroy(world.node[i].core);
    }
}

static void test_careless_drivers(void **state) {
    (void)state;
    for (uint64_t seed = first_seed; seed < first_seed + seeds; seed++) {
        run_seed(seed);
    }

    assert_int_not_equal(reached.commits, 0);
    assert_int_not_equal(reached.events_while_promising, 0);
    assert_int_not_equal(reached.epochs_adopted, 0);
    assert_int_not_equal(reached.minority_messages, 0);
    assert_int_not_equal(reached.accounts_removed, 0);
}

int main(int argc, char **argv) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_careless_drivers)};

    if (argc > 1) {
        first_seed = strtoull(argv[1], NULL, 10);
    }
    if (argc > 2) {
        seeds = strtoull(argv[2], NULL, 10);
    }
    return cmocka_run_group_tests(tests, NULL, NULL);
}
