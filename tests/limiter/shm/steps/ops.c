/* SPDX-License-Identifier: MIT */
/* The operations that are single-stepped: calls of the library, as a program makes them. */
#include <stdio.h>
#include <string.h>

#include "shm/api/owners/reclaim_dead.h"
#include "shm/table/capacity.h"
#include "tests/limiter/shm/steps/steps.h"

/* Names of the maximum length. */
struct slotshare_connection connection_of(const char *which) {
    static char binding[SLOTSHARE_BINDING_MAX + 1], domain[SLOTSHARE_DOMAIN_MAX + 1];
    memset(binding, 'b', SLOTSHARE_BINDING_MAX);
    memset(domain, which[0], SLOTSHARE_DOMAIN_MAX);
    if (strcmp(which, "long") == 0 || strcmp(which, "idle-long") == 0) {
        return (struct slotshare_connection){.binding = binding, .domain = domain};
    }
    if (strcmp(which, "idle") == 0) {
        return (struct slotshare_connection){.domain = which};
    }
    if (strcmp(which, "new") == 0 || strcmp(which, "beside") == 0) {
        return (struct slotshare_connection){.domain = world_neighbour(which[0] == 'b')};
    }
    return (struct slotshare_connection){.host = which};
}

bool controller_take(struct world *world, slotshare_counters counter, slotshare_slot *slot) {
    if (slotshare_counters_acquire(world->handle, &counter, slot, 0) != SLOTSHARE_OK) {
        return false;
    }
    world->mine[counter.counter[0].index]++;
    return true;
}

void controller_has(struct world *world, slotshare_slot slot, int change) {
    const struct slot *record = &world->segment->slots[slot.record];
    for (uint32_t more = slot_linked_count(slot.tag);; more--) {
        world->mine[record->counter] += (uint32_t)change;
        if (more == 0) {
            return;
        }
        record = &world->segment->slots[record->link - 1];
    }
}

bool controller_take_name(struct world *world, const char *which, slotshare_slot *slot) {
    struct slotshare_connection connection = connection_of(which);
    if (slotshare_acquire(world->handle, &connection, slot) != SLOTSHARE_OK) {
        return false;
    }
    controller_has(world, *slot, 1);
    return true;
}

uint32_t hot_count(const struct world *world) {
    return counter_word_count(world->segment->counters[world->hot.counter[0].index].word);
}

void controller_give(struct world *world, slotshare_slot slot) {
    controller_has(world, slot, -1);
    if (slotshare_release(world->handle, slot) != SLOTSHARE_OK) {
        mistake(world, "the controller cannot give back a slot that it holds");
    }
}

bool traffic(struct world *world) {
    slotshare_slot slot;
    if (!controller_take(world, world->hot, &slot)) {
        mistake(world, "the controller cannot take a slot of a counter that has room");
        return false;
    }
    controller_give(world, slot);
    return true;
}

void failed(struct actor_report *report) {
    report->phase = PHASE_FAILED;
}

void actor_take(struct world *world, struct actor_report *report, slotshare_counters counter) {
    slotshare_slot slot;
    report->result = slotshare_counters_acquire(world->handle, &counter, &slot, 0);
    report->counter = counter.counter[0].index;
    report->held += report->result == SLOTSHARE_OK;
}

/* ---- preparing ------------------------------------------------------------------------------- */

static slotshare_slot prepared[2]; /* each actor has its own copy */

static void prepare_nothing(struct world *world, struct actor_report *report) {
    (void)world;
    (void)report;
}

bool warm(struct world *world) {
    slotshare_slot slot;
    return slotshare_counters_acquire(world->handle, &world->hot, &slot, 0) == SLOTSHARE_OK &&
           slotshare_release(world->handle, slot) == SLOTSHARE_OK;
}

void prepare_warm(struct world *world, struct actor_report *report) {
    if (!warm(world)) {
        failed(report);
    }
}

static void prepare_taken(struct world *world, struct actor_report *report) {
    prepare_warm(world, report);
    actor_take(world, report, world->hot);
    if (report->held != 1 ||
        slotshare_counters_acquire(world->handle, &world->hot, &prepared[1], 0) != SLOTSHARE_OK ||
        slotshare_release(world->handle, prepared[1]) != SLOTSHARE_OK) {
        failed(report);
    }
}

/* Return the slot to release. Its tag is in the word, because it was taken last. */
static void prepare_one(struct world *world, struct actor_report *report) {
    prepare_warm(world, report);
    if (slotshare_counters_acquire(world->handle, &world->hot, &prepared[0], 0) != SLOTSHARE_OK) {
        failed(report);
    }
    report->counter = world->hot.counter[0].index;
    report->held = 1;
}

static void prepare_two(struct world *world, struct actor_report *report) {
    prepare_one(world, report);
    if (slotshare_counters_acquire(world->handle, &world->hot, &prepared[1], 0) != SLOTSHARE_OK) {
        failed(report);
    }
    report->held = 2;
}

/* Leave its tag on another counter, too. */
static void prepare_elsewhere(struct world *world, struct actor_report *report) {
    slotshare_slot slot;
    if (slotshare_counters_acquire(world->handle, &world->heal, &slot, 0) != SLOTSHARE_OK ||
        slotshare_release(world->handle, slot) != SLOTSHARE_OK) {
        failed(report);
    }
    prepare_one(world, report);
}

/* Do not touch the counters, because the dead process's tag must stay in place. */
static void prepare_attached(struct world *world, struct actor_report *report) {
    struct thread *self;
    if (handle_get_thread_state(world->handle, &self) != SLOTSHARE_OK) {
        failed(report);
    }
}

/* Let the next refused caller reap, even if the last pass was just before. */
static void prepare_reaping(struct world *world, struct actor_report *report) {
    prepare_warm(world, report);
    atomic_store(&world->segment->header->reaped, 0);
}

static void prepare_retire(struct world *world, struct actor_report *report) {
    prepare_warm(world, report);
    atomic_store(&world->segment->header->sweep, world->idle.counter[0].index);
}

/* ---- running --------------------------------------------------------------------------------- */

static void run_take(struct world *world, struct actor_report *report) {
    actor_take(world, report, world->hot);
}

static void run_refused(struct world *world, struct actor_report *report) {
    actor_take(world, report, world->full);
}

static void run_heal(struct world *world, struct actor_report *report) {
    actor_take(world, report, world->heal);
}

static void by_name(struct world *world, struct actor_report *report, const char *which,
                    int timeout_ms) {
    struct slotshare_connection connection = connection_of(which);
    slotshare_slot slot;
    report->result = slotshare_acquire_wait(world->handle, &connection, &slot, timeout_ms);
    if (report->result == SLOTSHARE_OK) {
        report->counter = world->segment->slots[slot.record].counter;
        report->held++;
    }
}

static void run_take_name(struct world *world, struct actor_report *report) {
    by_name(world, report, "hot", 0);
}

static void run_take_new(struct world *world, struct actor_report *report) {
    by_name(world, report, "new", 0);
}

static void run_take_fresh(struct world *world, struct actor_report *report) {
    by_name(world, report, "fresh", 0);
}

static void run_wait(struct world *world, struct actor_report *report) {
    by_name(world, report, "hot", 2);
}

static void run_wait_full(struct world *world, struct actor_report *report) {
    by_name(world, report, "full", 1);
}

static void run_give(struct world *world, struct actor_report *report) {
    report->result = slotshare_release(world->handle, prepared[0]);
    report->held -= report->result == SLOTSHARE_OK;
}

static bool second_give(struct world *world, struct actor_report *report) {
    report->result_second = slotshare_release(world->handle, prepared[0]);
    report->held -= report->result_second == SLOTSHARE_OK;
    return true;
}

static void run_find(struct world *world, struct actor_report *report, const char *which) {
    struct slotshare_connection connection = connection_of(which);
    slotshare_counters counter;
    report->result = slotshare_counters_find(world->handle, &connection, &counter);
}

static void run_insert(struct world *world, struct actor_report *report) {
    run_find(world, report, "new");
}

static void run_insert_beside(struct world *world, struct actor_report *report) {
    run_find(world, report, "beside");
}

static void run_take_idle(struct world *world, struct actor_report *report) {
    by_name(world, report, "idle", 0);
}

static void run_insert_long(struct world *world, struct actor_report *report) {
    run_find(world, report, "long");
}

static void run_retire(struct world *world, struct actor_report *report) {
    report->result = (int32_t)capacity_evict_idle_counters(world->handle, world->handle->leader, 2);
}

static void run_attach(struct world *world, struct actor_report *report) {
    struct thread *self;
    report->result = handle_get_thread_state(world->handle, &self);
}

static void run_open(struct world *world, struct actor_report *report) {
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;
    options.directory = world->directory;
    report->result = slotshare_open(&world->handle, world_name(), &options);
}

static void run_close(struct world *world, struct actor_report *report) {
    slotshare_close(world->handle);
    world->handle = NULL;
    report->leader = 0;
    report->held = 0;
}

static void run_reap(struct world *world, struct actor_report *report) {
    mutants_reaper(world->handle->leader);
    report->result = (int32_t)reclaim_run_reaping_pass(world->handle).released;
}

/* ---- the list -------------------------------------------------------------------------------- */

static const struct op ops[] = {
    {.name = "take", prepare_warm, run_take},
    {.name = "take-after-take", prepare_taken, run_take},
    {.name = "take-after-other", prepare_elsewhere, run_take},
    {.name = "take-by-name", prepare_warm, run_take_name},
    {.name = "take-new-name", prepare_warm, run_take_new},
    {.name = "take-fresh", prepare_warm, run_take_fresh},
    {.name = "take-first", prepare_nothing, run_take},
    {.name = "take-second-thread", prepare_nothing, run_take, .threaded = true},
    {.name = "refused", prepare_reaping, run_refused, .result = SLOTSHARE_FULL},
    {.name = "heal", prepare_reaping, run_heal},
    {.name = "give", prepare_one, run_give},
    {.name = "give-after-other", prepare_elsewhere, run_give},
    {.name = "give-twice", prepare_one, run_give, .threaded = true, .second = second_give},
    {.name = "wait", prepare_warm, run_wait},
    {.name = "wait-in-vain", prepare_warm, run_wait_full, .result = SLOTSHARE_FULL},
    {.name = "insert", prepare_warm, run_insert},
    {.name = "insert-beside", prepare_warm, run_insert_beside},
    {.name = "take-idle", prepare_warm, run_take_idle},
    {.name = "insert-long", prepare_warm, run_insert_long},
    {.name = "retire", prepare_retire, run_retire, .result = 2},
    {.name = "attach", prepare_nothing, run_attach},
    {.name = "open", prepare_nothing, run_open},
    {.name = "close", prepare_two, run_close},
    {.name = "reap", prepare_attached, run_reap, .result = 1},
};

static const struct op *find(const struct op *list, size_t count, const char *name) {
    for (size_t i = 0; i < count; i++) {
        if (strcmp(list[i].name, name) == 0) {
            return &list[i];
        }
    }
    return NULL;
}

const struct op *op_find(const char *name) {
    const struct op *op = find(ops, sizeof ops / sizeof ops[0], name);
    op = op != NULL ? op : find(set_ops, set_op_count, name);
    op = op != NULL ? op : find(rate_ops, rate_op_count, name);
    return op != NULL ? op : find(more_ops, more_op_count, name);
}
