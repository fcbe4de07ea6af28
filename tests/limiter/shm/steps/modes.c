/* SPDX-License-Identifier: MIT */
/* One victim: killed alone, with its tag overwritten, while others work, against a lower share, and
 * against another thread of its own process. */
#include <sched.h>
#include <stdio.h>
#include <string.h>

#include "shm/api/owners/reclaim_dead.h"
#include "tests/limiter/shm/steps/steps.h"

static bool is(const struct op *op, const char *name) {
    return strcmp(op->name, name) == 0;
}

void leave_corpse(struct world *world, const struct op *op) {
    if (is(op, "heal") || is(op, "reap")) {
        if (actor_start(world, 1, op_find("heal"))) {
            actor_finish(world, 1);
        }
        actor_kill(world, 1);
        world_settle(world);
    }
}

/* ---- alone ----------------------------------------------------------------------------------- */

static const char *const every[] = {"take",
                                    "take-after-take",
                                    "take-by-name",
                                    "take-new-name",
                                    "take-first",
                                    "take-stale",
                                    "take-second-thread",
                                    "give",
                                    "wait",
                                    "refused",
                                    "heal",
                                    "insert",
                                    "insert-long",
                                    "retire",
                                    "attach",
                                    "open",
                                    "close",
                                    "reap",
                                    "wait-in-vain",
                                    "queue-open",
                                    "queue-add",
                                    "queue-thread",
                                    "queue-cancel",
                                    "queue-close",
                                    NULL};

/* Check the result of an undisturbed operation, because the other points depend on it. */
static void check_result(struct world *world, const struct op *op) {
    if (world->actor[0].report->result != op->result) {
        mistake(world, "%s returned %d", op->name, world->actor[0].report->result);
    }
}

void walk(struct world *world, const struct op *op, int place) {
    if (actor_start(world, 0, op)) {
        actor_walk(world, 0, &world->victim_track, place);
    }
}

static void run_point(struct world *world, const struct op *op, int place, int ending,
                      trial point) {
    point_begin(world, (unsigned)place, 0, ending, "%s", op->name);
    point(world, op, place, ending);
    point_end(world);
}

/* First record the way. This is a point, too, with the victim at its end. */
void every_place(struct world *world, const char *name, int endings, trial point) {
    const struct op *op = op_find(name);
    if (fed_up(world) || (world->only_op != NULL && strcmp(world->only_op, name) != 0)) {
        return;
    }
    run_point(world, op, -1, 0, point);
    for (int ending = 0; ending < endings; ending++) {
        unsigned first = (unsigned)ending * 7 % world->stride;
        for (unsigned i = first; i < world->victim_track.count && !fed_up(world);
             i += world->stride) {
            run_point(world, op, (int)i, ending, point);
        }
    }
}

void every_place_of(struct world *world, const char *const *name, int endings, trial point) {
    for (; *name != NULL; name++) {
        every_place(world, *name, endings, point);
    }
}

void every_change(struct world *world, const char *name, int endings, trial point) {
    const struct op *op = op_find(name);
    run_point(world, op, -1, 0, point);
    for (unsigned i = 0; i < world->victim_track.count && !fed_up(world); i++) {
        for (int ending = 0; ending < endings && world->victim_track.differs[i]; ending++) {
            run_point(world, op, (int)i, ending, point);
        }
        if (!world->victim_track.differs[i] && i % world->stride == 0) {
            run_point(world, op, (int)i, endings - 1, point);
        }
    }
}

static void alone_point(struct world *world, const struct op *op, int place, int ending) {
    (void)ending;
    leave_corpse(world, op);
    walk(world, op, place);
    if (place < 0) {
        check_result(world, op);
    }
}

void mode_alone(struct world *world) {
    every_place_of(world, every, 1, alone_point);
}

/* ---- tag ------------------------------------------------------------------------------------- */

/* 0: another process takes and releases after its death; 1: and keeps the slot; 2: while it is
 * stopped */
static void tag_point(struct world *world, const struct op *op, int place, int ending) {
    slotshare_slot kept;
    walk(world, op, place);
    if (ending == 2) {
        traffic(world);
    }
    actor_kill(world, 0);
    if (ending == 0) {
        traffic(world);
    }
    bool keeps = ending == 1 && controller_take(world, world->hot, &kept);
    world_reap(world);
    (void)world_check(world, "reaped");
    if (keeps) {
        controller_give(world, kept);
    }
}

void mode_tag(struct world *world) {
    static const char *const names[] = {"take", "take-after-take", "give", "take-by-name",
                                        "wait", "close",           NULL};
    every_place_of(world, names, 3, tag_point);
}

/* ---- proof ----------------------------------------------------------------------------------- */

/* Overwrite its tag on one counter, and then the proof of that by an older tag on another
 * counter. */
static void elsewhere(struct world *world) {
    slotshare_slot slot;
    traffic(world);
    if (controller_take(world, world->heal, &slot)) {
        controller_give(world, slot);
    } else {
        mistake(world, "the controller cannot take a slot of another counter");
    }
}

/* 0: after its death; 1: while it is stopped, and then it dies; 2: and then it continues */
static void proof_point(struct world *world, const struct op *op, int place, int ending) {
    walk(world, op, place);
    if (ending > 0) {
        elsewhere(world);
    }
    if (ending == 2) {
        actor_finish(world, 0);
        (void)world_check(world, "finished");
    } else {
        actor_kill(world, 0);
    }
    if (ending == 0) {
        elsewhere(world);
    }
}

void mode_proof(struct world *world) {
    every_place(world, "take-after-other", 3, proof_point);
    every_place(world, "give-after-other", 3, proof_point);
}

/* ---- live ------------------------------------------------------------------------------------ */

/* The work of a busy host. All of it must succeed while the victim is stopped. */
static void busy(struct world *world) {
    static const char *const names[] = {"new", "long", "idle", "idle-long"};
    traffic(world);
    for (unsigned k = 0; k < sizeof names / sizeof names[0]; k++) {
        slotshare_slot slot;
        if (controller_take_name(world, names[k], &slot)) {
            controller_give(world, slot);
        } else {
            mistake(world, "the controller cannot take a slot of %s", names[k]);
        }
    }
    (void)reclaim_run_reaping_pass(world->handle);
}

static void live_point(struct world *world, const struct op *op, int place, int ending) {
    leave_corpse(world, op);
    walk(world, op, place);
    busy(world);
    if (ending == 0) {
        actor_finish(world, 0);
        (void)world_check(world, "finished");
    }
}

void mode_live(struct world *world) {
    every_place_of(world, every, 2, live_point);
}

/* ---- share ----------------------------------------------------------------------------------- */

static void share_point(struct world *world, const struct op *op, int place, int ending) {
    _Atomic uint64_t *word = &world->segment->counters[world->hot.counter[0].index].word;
    walk(world, op, place);
    int32_t share = (int32_t)counter_word_count(*word);
    int32_t count = control_share_set(world->control, world->hot.counter[0].index, share, 2);
    if (ending == 0) {
        actor_finish(world, 0);
        (void)world_check(world, "finished");
    }
    int32_t now = (int32_t)counter_word_count(*word);
    if (count < share || now > count) {
        mistake(world, "the share became %d with %d in use, and now %d are", share, count, now);
    }
}

void mode_share(struct world *world) {
    static const char *const names[] = {"take", "take-after-take", "take-by-name", "wait", "give",
                                        NULL};
    every_place_of(world, names, 2, share_point);
}

/* ---- double ---------------------------------------------------------------------------------- */

/* 0: the second thread releases, too, and then the first continues; 1: then both die; 2: both die
 * while the second releases. */
static void double_point(struct world *world, const struct op *op, int place, int ending) {
    struct actor_report *report = world->actor[0].report;
    walk(world, op, place);
    report->go = 1;
    while (ending < 2 && !report->went) {
        sched_yield();
    }
    if (ending == 0) {
        actor_finish(world, 0);
        if ((report->result == SLOTSHARE_OK) == (report->result_second == SLOTSHARE_OK)) {
            mistake(world, "two threads released the same slot: %s, %s",
                    slotshare_strerror(report->result), slotshare_strerror(report->result_second));
        }
        (void)world_check(world, "finished");
    }
}

void mode_double(struct world *world) {
    every_place(world, "give-twice", 3, double_point);
}

/* ---- several counters at once ---------------------------------------------------------------- */

static void every_set(struct world *world, int endings, trial point) {
    static const char *const names[] = {"take-set", "set-refused", "set-undone",
                                        "give-set", "wait-set",    NULL};
    every_place_of(world, names, endings, point);
}

void mode_set(struct world *world) {
    every_set(world, 1, alone_point);
}

void mode_set_tag(struct world *world) {
    every_set(world, 3, tag_point);
}

void mode_set_live(struct world *world) {
    every_set(world, 2, live_point);
}

void mode_set_double(struct world *world) {
    every_place(world, "give-set-twice", 3, double_point);
}
