/* SPDX-License-Identifier: MIT */
/* A bridge dies while it changes shares or limits, and the next one starts. The actor acts as the
 * bridge, with everything that the controller has open. So the thread of control dies, and the
 * controller then opens the bridge again. */
#include <stdio.h>
#include <string.h>

#include "conf/conf.h"
#include "shm/limits/caps.h"
#include "shm/table/counter.h"
#include "tests/kit/c/control_open.h"
#include "tests/limiter/shm/steps/steps.h"

static const struct limits changed = {.hot = 1, .full = 2, .other = 30};

/* Start the next bridge, with the configuration in force, or with the pending one if the cluster
 * has committed that. */
static void next_bridge(struct world *world, bool committed) {
    const struct header *header = world->segment->header;
    char error[512] = "";
    bool later = header->rules != world->rules || (committed && header->pending);
    struct conf *conf = world_conf(world, later ? changed : limits_start);
    control_close(world->control);
    world->control = NULL;
    int result = conf != NULL ? control_open(&world->control, conf, world_name(), world->directory,
                                             error, sizeof error)
                              : SLOTSHARE_ECONFIG;
    conf_free(conf);
    if (result != SLOTSHARE_OK) {
        mistake(world, "the next bridge cannot start: %s %s", slotshare_strerror(result), error);
    } else if (header->bridge_owner != world->bridge) {
        mistake(world, "the next bridge has another record: %u, not %u", header->bridge_owner,
                world->bridge);
    }
}

/* Check the cap of a counter. It follows from the rule sets, or the bridge has set it. Such a share
 * may still be lowered by a set that was pending. It ends if a lower limit is committed. */
static void check_cap(struct world *world, uint32_t index, bool committed) {
    const struct counter *counter = &world->segment->counters[index];
    struct counter_setup setup;
    char name[SLOTSHARE_COUNTER_MAX + 1];
    if (entry_state_kind(counter->entry_state) != ENTRY_LIVE ||
        counter_name(world->segment, index, name) < 0) {
        return;
    }
    uint64_t cap = world_cap(world, index);
    (void)caps_get_counter_setup(world->segment, name, &setup);
    bool falls = index != world->heal.counter[0].index &&
                 index != world->idle_long.counter[0].index &&
                 index != world->full.counter[0].index;
    uint32_t share = cap_share(cap);
    bool record = (cap & CAP_GRANTED) != 0;
    bool good =
        record ? !(falls && committed) && share <= (index == world->hot.counter[0].index ? 8 : 1)
               : cap == caps_compute_base_cap(&setup);
    if (!good || cap_reserve(cap) > (uint32_t)setup.now.reserve) {
        mistake(world, "%s has %s share of %u and a reserve of %u; home %d, reserve %d", name,
                record ? "a recorded" : "the", share, cap_reserve(cap), setup.now.base_share,
                setup.now.reserve);
    }
}

static void check_caps(struct world *world) {
    const struct header *header = world->segment->header;
    if (header->pending) {
        mistake(world, "a change is incomplete");
    }
    for (uint32_t i = 0; i < counter_count(world->segment); i++) {
        check_cap(world, i, header->rules != world->rules);
    }
}

/* The next bridge: 0: commits the pending set; 1: withdraws it; 2: starts with it. */
static void settle(struct world *world, int ending) {
    next_bridge(world, ending == 2);
    if (world->control != NULL && ending == 0 && world->segment->header->pending) {
        control_commit_pending_config(world->control);
    } else if (world->control != NULL && ending == 1) {
        control_withdraw_pending_config(world->control);
        control_restore_caps(world->control);
    }
}

/* A victim is stopped at i of a take. Meanwhile the bridge comes to j of its work and dies, and the
 * next one starts. Then the take continues. */
static void taking_point(struct world *world, const struct op *op, int i, int j) {
    point_begin(world, (unsigned)i, (unsigned)j, 0, "take, %s", op->name);
    if (actor_start(world, 1, op_find("take"))) {
        actor_walk(world, 1, &world->helper_track, i);
        walk(world, op, j);
        actor_kill(world, 0);
        world_reap(world);
        next_bridge(world, false);
        uint32_t before = hot_count(world);
        uint64_t cap = world->segment->counters[world->hot.counter[0].index].cap;
        actor_finish(world, 1);
        uint32_t most = before > cap_share(cap) ? before : cap_share(cap); /* the reserve is 0 */
        if (hot_count(world) > most) {
            mistake(world, "%u are in use; %u were, and the share is %u", hot_count(world), before,
                    cap_share(cap));
        }
        (void)world_check(world, "finished");
    }
    point_end(world);
}

static void acquired(struct world *world, const char *name) {
    const struct op *op = op_find(name);
    taking_point(world, op, -1, -1);
    unsigned count = world->victim_track.count;
    for (unsigned j = 0; j < count && !fed_up(world); j++) {
        for (unsigned i = j % world->stride;
             world->victim_track.differs[j] && i < world->helper_track.count && !fed_up(world);
             i += world->stride) {
            taking_point(world, op, (int)i, (int)j);
        }
    }
}

/* Meanwhile others can take slots of a counter that no rule set changes. */
static void others(struct world *world) {
    slotshare_slot slot;
    if (controller_take_name(world, "heal", &slot)) {
        controller_give(world, slot);
    } else {
        mistake(world, "the controller cannot take a slot of a counter that has room");
    }
}

static void bridge_point(struct world *world, const struct op *op, int place, int ending) {
    walk(world, op, place);
    others(world);
    actor_kill(world, 0);
    world_reap(world);
    settle(world, ending);
    check_caps(world);
    (void)world_check(world, "the next bridge has started");
}

void mode_bridge(struct world *world) {
    static const char *const names[] = {"share", "publish", "replace", "commit", "withdraw"};
    world->rules = world->segment->header->rules;
    world->next_conf = world_conf(world, changed);
    for (unsigned k = 0; world->next_conf != NULL && k < sizeof names / sizeof names[0]; k++) {
        every_change(world, names[k], 3, bridge_point);
    }
    acquired(world, "share");
    acquired(world, "publish");
    conf_free(world->next_conf);
    world->next_conf = NULL;
}
