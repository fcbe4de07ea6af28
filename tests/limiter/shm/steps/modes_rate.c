/* SPDX-License-Identifier: MIT */
/* Rates: a start counts even if its process dies, and ends by the clock. A refund that is cut off
 * leaves all other events counted. */
#include "shm/table/rate_window.h"
#include "tests/limiter/shm/steps/steps.h"

enum { STARTS = 4, KEEP_MS = 62000 }; /* of the limit in world.c */

static uint32_t rate_of(const struct world *world) {
    return world->rated.counter[world->rated.count - 1].index;
}

static uint32_t counted(const struct world *world, uint64_t now) {
    uint32_t in_use;
    (void)rate_peek_wait_ms(world->segment, rate_of(world), 1, now, &in_use);
    return in_use;
}

/* Make two starts whose time is over, but which still count. */
bool rates_prepare(struct world *world) {
    const uint32_t last = world->rated.count - 1;
    const uint64_t then = clock_boot() > KEEP_MS ? clock_boot() - KEEP_MS : 0;
    bool good = world->rated.rates == 1;
    world->segment->header->created = 0; /* old enough to allow starts */
    for (int i = 0; good && i < 2; i++) {
        struct rate_event start;
        good = rate_try_acquire(world->segment, world->me, rate_of(world),
                                world->rated.counter[last].generation, 1, then,
                                &start) == SLOTSHARE_OK;
        rate_write_timestamp(world->segment, rate_of(world), &start, then);
    }
    return good;
}

/* ---- operations ------------------------------------------------------------------------------ */

/* report->went: number of starts */
static void run_start(struct world *world, struct actor_report *report) {
    actor_take(world, report, world->rated);
    report->went += report->result == SLOTSHARE_OK;
}

static void prepare_full(struct world *world, struct actor_report *report) {
    slotshare_slot slot;
    prepare_warm(world, report);
    while (slotshare_counters_acquire(world->handle, &world->rated, &slot, 0) == SLOTSHARE_OK) {
        report->went++;
        if (slotshare_release(world->handle, slot) != SLOTSHARE_OK) {
            failed(report);
        }
    }
    if (report->went != STARTS) {
        failed(report);
    }
}

static struct counted_events receipt; /* an actor inherits it from the controller */

static void run_refund(struct world *world, struct actor_report *report) {
    slotshare_private_refund(world->handle, world->handle->serial, receipt);
    report->result = SLOTSHARE_OK;
}

const struct op rate_ops[] = {
    {.name = "refund", prepare_warm, run_refund},
    {.name = "start", prepare_warm, run_start, .timeless = true},
    {.name = "start-refused", prepare_full, run_start, .timeless = true, .result = SLOTSHARE_FULL},
};
const unsigned rate_op_count = sizeof rate_ops / sizeof rate_ops[0];

/* ---- the mode -------------------------------------------------------------------------------- */

static uint32_t start_one(struct world *world) {
    slotshare_slot slot;
    if (slotshare_counters_acquire(world->handle, &world->rated, &slot, 0) != SLOTSHARE_OK) {
        return 0;
    }
    controller_has(world, slot, 1);
    controller_give(world, slot);
    return 1;
}

/* 0: the process dies; 1: another process starts one, and the first dies; 2: the same, and the
 * first continues. */
static void rate_point(struct world *world, const struct op *op, int place, int ending) {
    const struct actor_report *report = world->actor[0].report;
    const uint64_t began = clock_boot();
    walk(world, op, place);
    uint32_t known = ending > 0 ? start_one(world) : 0;
    if (ending == 2) {
        actor_finish(world, 0);
    }
    known += report->went;
    actor_kill(world, 0);
    world_reap(world);
    /* A process that died can have made a start, or two because it was slow. */
    const uint32_t in_use = counted(world, clock_boot());
    const bool expired = clock_boot() - began >= 60000; /* single steps on a busy machine */
    if ((in_use < known && !expired) || in_use > known + 2 || in_use > STARTS) {
        mistake(world, "%u have begun, and %u count", known, in_use);
    }
    const uint64_t later = clock_boot() + UINT64_C(2) * KEEP_MS;
    for (int i = 0; i < 2; i++) { /* the first time, a mark can be missing */
        (void)rate_wait_ms(world->segment, world->me, rate_of(world), 1, later);
    }
    if (counted(world, later) != 0) {
        mistake(world, "%u never come back", counted(world, later));
    }
}

void mode_rate(struct world *world) {
    every_place(world, "start", 3, rate_point);
    every_place(world, "start-refused", 3, rate_point);
}

/* ---- refunds --------------------------------------------------------------------------------- */

enum { APART_MS = 10000, WINDOW_MS = 60000 };

static struct counted_events count_at(struct world *world, uint64_t time) {
    const uint32_t generation = world->rated.counter[world->rated.count - 1].generation;
    struct rate_event event = {0};
    if (rate_try_acquire(world->segment, world->me, rate_of(world), generation, 1, time, &event) !=
        SLOTSHARE_OK) {
        mistake(world, "an event is refused");
    }
    rate_write_timestamp(world->segment, rate_of(world), &event, time);
    return (struct counted_events){event.number - 1, rate_of(world), 1};
}

/* The victim refunds the third of four events. 0: it dies; 1: another process refunds the fourth
 * and counts a fifth, and the victim dies; 2: the same, and the victim continues. */
static void refund_point(struct world *world, const struct op *op, int place, int ending) {
    uint64_t time[STARTS + 1] = {clock_boot()};
    struct counted_events event[STARTS];
    for (int i = 0; i < STARTS; i++) {
        event[i] = count_at(world, time[i]);
        time[i + 1] = time[i] + APART_MS;
    }

    receipt = event[2];
    walk(world, op, place);
    if (ending > 0) {
        rate_refund(world->segment, event[3]);
        (void)count_at(world, time[4]);
    }
    if (ending == 2) {
        actor_finish(world, 0);
    }
    actor_kill(world, 0);
    world_reap(world);

    const uint64_t kept[] = {time[0], time[1], time[ending > 0 ? 4 : 3]};
    for (uint32_t i = 0; i < 3; i++) {
        if (counted(world, kept[i] + WINDOW_MS) < 3 - i) {
            mistake(world, "event %u expires early", i);
        }
    }
    const bool has_finished = place < 0 || ending == 2;
    if (counted(world, time[4]) > (has_finished ? 3 : 4)) {
        mistake(world, "%u count after the refund", counted(world, time[4]));
    }
    if (counted(world, time[4] + KEEP_MS) != 0) {
        mistake(world, "events never come back");
    }
}

void mode_refund(struct world *world) {
    every_place(world, "refund", 3, refund_point);
}
