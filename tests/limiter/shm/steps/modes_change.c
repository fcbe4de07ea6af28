/* SPDX-License-Identifier: MIT */
/* Counters that are retired and created again, a table that grows, and limits that change. */
#include <stdio.h>
#include <string.h>

#include "shm/limits/recount.h"
#include "shm/table/capacity.h"
#include "shm/table/counter.h"
#include "tests/limiter/shm/steps/steps.h"

/* ---- stale ----------------------------------------------------------------------------------- */

/* Retire the idle counter, if no slot of it is in use. */
static bool retire_idle(struct world *world) {
    atomic_store(&world->segment->header->sweep, world->idle.counter[0].index);
    return capacity_evict_idle_counters(world->handle, world->me, 1) == 1;
}

/* Put another name into the same entry, with a slot in use. */
static bool move_in(struct world *world, slotshare_slot *slot) {
    struct slotshare_connection connection = connection_of("new");
    slotshare_counters counter;
    atomic_store(&world->segment->header->cursor, world->idle.counter[0].index);
    if (slotshare_counters_find(world->handle, &connection, &counter) != SLOTSHARE_OK ||
        counter.counter[0].index != world->idle.counter[0].index ||
        !controller_take(world, counter, slot)) {
        mistake(world, "the free entry was not used again");
        return false;
    }
    return true;
}

/* A victim with a handle of the idle counter is stopped. The counter is retired, and its entry gets
 * another one. 0: the victim continues; 1: it dies; 2: as 0, with an empty entry. */
static void stale_point(struct world *world, const struct op *op, int place, int ending) {
    struct actor_report *report = world->actor[0].report;
    slotshare_slot slot;
    walk(world, op, place);
    bool retired = place >= 0 && retire_idle(world);
    bool moved = retired && ending != 2 && move_in(world, &slot);
    if (retired && report->phase == PHASE_DONE && report->result == SLOTSHARE_OK) {
        mistake(world, "a counter was retired with a slot in use");
    }
    if (ending != 1) {
        actor_finish(world, 0);
        if (retired && report->result == SLOTSHARE_OK &&
            report->counter == world->idle.counter[0].index &&
            (moved || strcmp(op->name, "take-stale") == 0)) {
            mistake(world, "a handle of a retired counter took a slot of another counter");
        }
        (void)world_check(world, "finished");
    }
    actor_kill(world, 0);
    world_reap(world);
    (void)world_check(world, "reaped");
    if (moved) {
        controller_give(world, slot);
    }
}

void mode_stale(struct world *world) {
    static const char *const names[] = {"take-stale", "take-idle", NULL};
    every_place_of(world, names, 3, stale_point);
}

/* ---- grow ------------------------------------------------------------------------------------ */

/* 0: it dies, and the next process gets the room; 1: it continues. (Other processes wait while it
 * is alive, because it is making room.) */
static void grow_point(struct world *world, const struct op *op, int place, int ending) {
    walk(world, op, place);
    if (ending == 1) {
        actor_finish(world, 0);
        (void)world_check(world, "grown");
    }
    actor_kill(world, 0);
    world_check_room(world);
    world_reap(world);
    (void)world_check(world, "reaped");
    struct slotshare_connection connection = connection_of("beside");
    slotshare_counters counter;
    int result = slotshare_counters_find(world->handle, &connection, &counter);
    /* The table can have grown, or have free entries of dead processes. */
    if (result != SLOTSHARE_OK) {
        mistake(world, "there is no room for another counter: %s", slotshare_strerror(result));
    }
}

void mode_grow(struct world *world) {
    every_place(world, "grow", 2, grow_point);
}

/* ---- reload ---------------------------------------------------------------------------------- */

static void reload(struct world *world, struct limits limits) {
    char error[512] = "";
    int result = slotshare_reload(world->handle, world_config(world, limits), error, sizeof error);
    if (result != SLOTSHARE_OK) {
        mistake(world, "the controller cannot reload: %s %s", slotshare_strerror(result), error);
    }
    world->limits = limits;
}

/* Take slots by name until one is refused, but at most `most`. */
static unsigned take_hot(struct world *world, slotshare_slot *slot, unsigned most) {
    unsigned taken = 0;
    while (taken < most && controller_take_name(world, "hot", &slot[taken])) {
        taken++;
    }
    return taken;
}

/* Take slots by name until one is refused, and release all. */
static void fill_hot(struct world *world, uint32_t most) {
    slotshare_slot slot[16];
    unsigned taken = take_hot(world, slot, 16);
    if (hot_count(world) > most) {
        mistake(world, "%u are in use, under a limit of %u", hot_count(world), most);
    }
    while (taken > 0) {
        controller_give(world, slot[--taken]);
    }
}

/* While it is stopped, others create a new counter, and take as many slots as they can get. */
static void busy(struct world *world) {
    slotshare_slot slot;
    /* When the new set is in force, all caps have been lowered. */
    bool committed = world->segment->header->rules != world->rules;
    fill_hot(world, (uint32_t)(committed ? world->next.hot : limits_start.hot));
    if (controller_take_name(world, "new", &slot)) {
        controller_give(world, slot);
    } else {
        mistake(world, "the controller cannot take a slot");
    }
}

/* 0: it dies, and the next process loads the same limits; 1: it dies, and the next one loads the
 * old limits; 2, 3: as 0 and 1, after others have worked; 4: others work, and it continues. */
static void reload_point(struct world *world, const struct op *op, int place, int ending) {
    world->next = (struct limits){.hot = 3, .full = 2, .other = 5};
    (void)world_config(world, world->next);
    walk(world, op, place);
    if (ending >= 2) {
        busy(world);
    }
    if (place < 0 || ending == 4) {
        actor_finish(world, 0);
        world->limits = world->next;
        (void)world_check(world, "reloaded");
    }
    actor_kill(world, 0);
    world_reap(world);
    reload(world, ending % 2 ? limits_start : world->next);
    (void)world_check(world, "after another process has reloaded");
    fill_hot(world, (uint32_t)world->limits.hot);
}

void mode_reload(struct world *world) {
    world->rules = world->segment->header->rules;
    every_change(world, "reload", 5, reload_point);
}

/* ---- reload-live ----------------------------------------------------------------------------- */

/* While the victim is stopped, the limits change to exactly what is in use. 0: it continues; 1: it
 * dies. */
static void reload_live_point(struct world *world, const struct op *op, int place, int ending) {
    walk(world, op, place);
    uint32_t before = hot_count(world);
    reload(world, (struct limits){.hot = (int32_t)before, .full = 2, .other = 5});
    if (ending == 0) {
        actor_finish(world, 0);
        (void)world_check(world, "finished");
    }
    if (hot_count(world) > before) {
        mistake(world, "the limit became %u with as many in use, and now %u are", before,
                hot_count(world));
    }
}

void mode_reload_live(struct world *world) {
    static const char *const names[] = {
        "take", "take-after-take", "take-by-name", "take-new-name", "insert", "wait", "give", NULL};
    every_place_of(world, names, 2, reload_live_point);
}

/* ---- earlier --------------------------------------------------------------------------------- */

static uint32_t open_connections(const struct world *world) {
    uint32_t count = 0;
    for (uint32_t i = 0; i < slot_count(world->segment); i++) {
        const struct slot *slot = &world->segment->slots[i];
        count += slot_state(slot->word) == SLOT_HELD && slot->limits_gen != LIMITS_GEN_NONE;
    }
    return count;
}

/* A process is stopped while it loads the limit, and another opens a connection. 0: the first one
 * continues; 1: it dies, and another process loads the same limit. */
static void bring_point(struct world *world, const struct op *op, int place, int ending) {
    enum { ALL = 4 };
    slotshare_slot slot[ALL + 1];
    world->next = limits_start;
    world->next.all = ALL;
    (void)world_config(world, world->next);
    walk(world, op, place);
    unsigned taken = take_hot(world, slot, 1);
    if (place < 0 || ending == 0) {
        actor_finish(world, 0);
    } else {
        actor_kill(world, 0);
        world_reap(world);
        reload(world, world->next);
    }
    world->limits = world->next;
    taken += take_hot(world, &slot[taken], ALL);
    if (open_connections(world) != ALL) {
        mistake(world, "%u connections are open under a limit of %d", open_connections(world), ALL);
    }
    (void)world_check(world, "brought");
    while (taken > 0) {
        controller_give(world, slot[--taken]);
    }
}

/* A limit of as many connections as are open is loaded while the victim is stopped. 0: the victim
 * continues; 1: it dies. */
static void come_point(struct world *world, const struct op *op, int place, int ending) {
    struct limits limits = limits_start;
    walk(world, op, place);
    uint32_t before = open_connections(world);
    limits.all = (int32_t)before;
    reload(world, limits);
    if (ending == 0) {
        actor_finish(world, 0);
        (void)world_check(world, "finished");
    }
    if (open_connections(world) > before) {
        mistake(world, "%u connections are open, and %u were when the limit came",
                open_connections(world), before);
    }
}

/* The process that loaded the limit died before it counted what was open. That is done while the
 * victim is stopped. */
static void count_point(struct world *world, const struct op *op, int place, int ending) {
    struct slotshare_connection connection = connection_of("hot");
    struct limits limits = limits_start;
    limits.all = (int32_t)open_connections(world);
    reload(world, limits);
    if (slotshare_counters_find(world->handle, &connection, &world->under_all) != SLOTSHARE_OK ||
        world->under_all.count != 2) {
        mistake(world, "a connection has %u counters", world->under_all.count);
    }
    struct counter *all = &world->segment->counters[world->under_all.counter[0].index];
    all->carried_over = 0;
    world->segment->header->recount_passes_left = RECOUNT_PASSES;
    walk(world, op, place);
    world_reap(world);
    const int counted = counter_in_use(world->segment, all);
    if (ending == 0) {
        actor_finish(world, 0);
        (void)world_check(world, "finished");
    }
    if (counter_in_use(world->segment, all) > counted) {
        mistake(world, "%d connections were counted under a limit of %d, and one was opened",
                counted, limits.all);
    }
}

void mode_earlier(struct world *world) {
    static const char *const names[] = {"take", "take-after-take", "give", NULL};
    every_place_of(world, names, 2, come_point);
    every_place(world, "take-late", 2, count_point);
    const unsigned stride = world->stride;
    world->stride *= 20; /* the way is long, and mostly reads the file */
    every_change(world, "reload", 2, bring_point);
    world->stride = stride;
}
