/* SPDX-License-Identifier: MIT */
/* Operations that change the whole table, or use a queue's thread. */
#include <poll.h>
#include <stdint.h>

#include "shm/limits/caps.h"
#include "shm/table/capacity.h"
#include "tests/limiter/shm/steps/steps.h"

static void run_take_stale(struct world *world, struct actor_report *report) {
    actor_take(world, report, world->idle);
}

/* Two counters, one of which had to count open connections again. */
static void run_take_late(struct world *world, struct actor_report *report) {
    slotshare_slot slot;
    report->also[0] = world->under_all.counter[1].index;
    report->also[1] = COUNTERS;
    report->counter = world->under_all.counter[0].index;
    report->result = slotshare_counters_acquire(world->handle, &world->under_all, &slot, 0);
    report->held = report->also_held = report->result == SLOTSHARE_OK;
}

static void prepare_late(struct world *world, struct actor_report *report) {
    slotshare_slot slot;
    if (slotshare_counters_acquire(world->handle, &world->under_all, &slot, 0) != SLOTSHARE_OK ||
        slotshare_release(world->handle, slot) != SLOTSHARE_OK) {
        failed(report);
    }
}

static void run_insert_new(struct world *world, struct actor_report *report) {
    struct slotshare_connection connection = connection_of("new");
    slotshare_counters counter;
    report->result = slotshare_counters_find(world->handle, &connection, &counter);
}

static void run_reload(struct world *world, struct actor_report *report) {
    report->result = slotshare_reload(world->handle, world_config(world, world->next), NULL, 0);
}

/* ---- as the bridge: with what the controller has open, which lives on as the kernel sees it -- */

static void prepare_pending(struct world *world, struct actor_report *report) {
    prepare_warm(world, report);
    if (control_publish_pending_config(world->control, world->next_conf, NULL, 0) != SLOTSHARE_OK) {
        failed(report);
    }
}

static void run_publish(struct world *world, struct actor_report *report) {
    report->result = control_publish_pending_config(world->control, world->next_conf, NULL, 0);
}

static void run_commit(struct world *world, struct actor_report *report) {
    (void)report;
    control_commit_pending_config(world->control);
}

static void run_withdraw(struct world *world, struct actor_report *report) {
    (void)report;
    control_withdraw_pending_config(world->control);
}

static void run_share(struct world *world, struct actor_report *report) {
    report->result = control_share_set(world->control, world->hot.counter[0].index, 1, 2) < 0;
}

/* ---- queues ---------------------------------------------------------------------------------- */

static slotshare_queue *queue; /* each actor has its own copy */
static char cookie[2];

static bool add(struct actor_report *report, const char *which, int number) {
    struct slotshare_connection connection = connection_of(which);
    report->result = slotshare_queue_add(queue, &connection, &cookie[number], 10000);
    return report->result == SLOTSHARE_OK;
}

static void await_ready(void) {
    struct pollfd ready = {.fd = slotshare_queue_fd(queue), .events = POLLIN};
    while (poll(&ready, 1, -1) != 1) {
    }
}

static void next(struct world *world, struct actor_report *report) {
    struct slotshare_ready ready;
    report->result = slotshare_queue_next(queue, &ready);
    if (report->result == SLOTSHARE_OK) {
        report->result = ready.result;
        report->counter = world->segment->slots[ready.slot.record].counter;
        report->held += ready.result == SLOTSHARE_OK;
    }
}

static void run_queue_open(struct world *world, struct actor_report *report) {
    report->result = slotshare_queue_open(world->handle, &queue);
}

static void prepare_queue(struct world *world, struct actor_report *report) {
    prepare_warm(world, report);
    if (slotshare_queue_open(world->handle, &queue) != SLOTSHARE_OK) {
        failed(report);
    }
}

/* Request a slot of a counter that has a free one, and of a full one. */
static void prepare_waiting(struct world *world, struct actor_report *report) {
    prepare_queue(world, report);
    if (!add(report, "full", 1) || !add(report, "hot", 0)) {
        failed(report);
        return;
    }
    await_ready();
}

static void run_add(struct world *world, struct actor_report *report) {
    if (add(report, "hot", 0)) {
        report->went = 1;
        await_ready();
        next(world, report);
    }
}

/* The first request has its slot, which is released here. The second never gets one. */
static void run_cancel(struct world *world, struct actor_report *report) {
    (void)world;
    report->result = slotshare_queue_cancel(queue, &cookie[0]);
    report->result += slotshare_queue_cancel(queue, &cookie[1]);
}

static void run_queue_close(struct world *world, struct actor_report *report) {
    (void)world;
    (void)report;
    slotshare_queue_close(queue);
    queue = NULL;
}

typedef void (*begin)(void);

const struct op more_ops[] = {
    {.name = "take-stale", prepare_warm, run_take_stale},
    {.name = "take-late", prepare_late, run_take_late},
    {.name = "grow", prepare_warm, run_insert_new, .begin = (begin)capacity_grow_counter_table},
    /* Start at caps_publish_pending(). Compiling the limits before it changes nothing, and needs
     * more steps than a track has. */
    {.name = "reload", prepare_warm, run_reload, .begin = (begin)caps_publish_pending},
    {.name = "publish", prepare_warm, run_publish, .begin = (begin)caps_publish_pending},
    {.name = "replace", prepare_pending, run_publish, .begin = (begin)caps_withdraw_pending},
    {.name = "commit", prepare_pending, run_commit},
    {.name = "withdraw", prepare_pending, run_withdraw},
    {.name = "share", prepare_warm, run_share},
    {.name = "queue-open", prepare_warm, run_queue_open, .shared = true},
    {.name = "queue-add", prepare_queue, run_add, .shared = true},
    {.name = "queue-cancel", prepare_waiting, run_cancel, .result = 2, .shared = true},
    {.name = "queue-close", prepare_waiting, run_queue_close, .shared = true},
    {.name = "queue-thread", prepare_queue, run_add, .queue = true, .shared = true},
};
const unsigned more_op_count = sizeof more_ops / sizeof more_ops[0];
