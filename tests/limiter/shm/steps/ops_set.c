/* SPDX-License-Identifier: MIT */
/* The operations of a connection with several counters. */
#include "tests/limiter/shm/steps/steps.h"

/* Counters `hot`, `idle` and `idle-long`, which have free slots. */
static slotshare_counters three(const struct world *world) {
    return (slotshare_counters){
        .rules = world->hot.rules,
        .count = 3,
        .counter = {world->hot.counter[0], world->idle.counter[0], world->idle_long.counter[0]}};
}

/* The last counter is full. */
static slotshare_counters three_full(const struct world *world) {
    slotshare_counters counters = three(world);
    counters.counter[2] = world->full.counter[0];
    return counters;
}

static slotshare_slot held; /* each actor has its own copy */

static void take(struct world *world, struct actor_report *report,
                 const slotshare_counters *counters, int timeout_ms) {
    report->counter = world->hot.counter[0].index;
    report->also[0] = world->idle.counter[0].index;
    report->also[1] = world->idle_long.counter[0].index;
    report->result = slotshare_counters_acquire(world->handle, counters, &held, timeout_ms);
    report->held += report->result == SLOTSHARE_OK;
    report->also_held += report->result == SLOTSHARE_OK;
}

static void prepare_set(struct world *world, struct actor_report *report) {
    const slotshare_counters counters = three(world);
    prepare_warm(world, report);
    take(world, report, &counters, 0);
    if (report->also_held != 1) {
        failed(report);
    }
}

static void run_take(struct world *world, struct actor_report *report) {
    const slotshare_counters counters = three(world);
    take(world, report, &counters, 0);
}

static void run_refused(struct world *world, struct actor_report *report) {
    const slotshare_counters counters = three_full(world);
    take(world, report, &counters, 0);
}

/* The third counter has free slots, but was replaced by another one. The take notices this after
 * the other slots. */
static void run_undone(struct world *world, struct actor_report *report) {
    slotshare_counters counters = three(world);
    counters.counter[2].generation += 2;
    take(world, report, &counters, 0);
}

static void run_wait(struct world *world, struct actor_report *report) {
    const slotshare_counters counters = three_full(world);
    take(world, report, &counters, 2);
}

static void given(struct actor_report *report, int result) {
    report->held -= result == SLOTSHARE_OK;
    report->also_held -= result == SLOTSHARE_OK;
}

static void run_give(struct world *world, struct actor_report *report) {
    report->result = slotshare_release(world->handle, held);
    given(report, report->result);
}

/* Use the released records again at once: the first thread must not release them, too. */
static bool second_give(struct world *world, struct actor_report *report) {
    static slotshare_slot again;
    const slotshare_counters counters = three(world);
    report->result_second = slotshare_release(world->handle, held);
    given(report, report->result_second);
    if (report->result_second == SLOTSHARE_OK &&
        slotshare_counters_acquire(world->handle, &counters, &again, 0) == SLOTSHARE_OK) {
        report->held++;
        report->also_held++;
    }
    return true;
}

const struct op set_ops[] = {
    {.name = "take-set", prepare_warm, run_take},
    {.name = "set-refused", prepare_warm, run_refused, .result = SLOTSHARE_FULL},
    {.name = "set-undone", prepare_warm, run_undone, .result = SLOTSHARE_ESTALE},
    {.name = "wait-set", prepare_warm, run_wait, .result = SLOTSHARE_FULL},
    {.name = "give-set", prepare_set, run_give},
    {.name = "give-set-twice", prepare_set, run_give, .threaded = true, .second = second_give},
};
const unsigned set_op_count = sizeof set_ops / sizeof set_ops[0];
