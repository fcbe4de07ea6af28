/* SPDX-License-Identifier: MIT */
/* Two processes that switch several times (race.c). Both finish, and must have the right result. */
#include <stdio.h>
#include <string.h>

#include "shm/table/counter.h"
#include "tests/limiter/shm/steps/steps.h"

struct race {
    const char *op[2];
    uint32_t held;      /* connections that both have at the end */
    unsigned reversals; /* in the short form; the full form has two more */
};

static void check_results(struct world *world, const struct race *race) {
    const struct actor_report *a = world->actor[0].report, *b = world->actor[1].report;
    if (a->result < 0 || b->result < 0) {
        mistake(world, "%s", slotshare_strerror(a->result < 0 ? a->result : b->result));
    }
    if (a->held + b->held != race->held) {
        mistake(world, "both have %u connections, not %u", a->held + b->held, race->held);
    }
    if (a->went + b->went > 0) {
        const uint32_t rate = world->rated.counter[world->rated.count - 1].index;
        const int counted = counter_in_use(world->segment, &world->segment->counters[rate]);
        if ((uint32_t)counted < a->went + b->went) {
            mistake(world, "%u have begun, and %d count", a->went + b->went, counted);
        }
    }
    (void)world_check(world, "both have ended");
}

/* Stop at the first order with a mistake. */
static void every_order(struct world *world, const struct race *race) {
    const struct op *const op[2] = {op_find(race->op[0]), op_find(race->op[1])};
    const uint64_t before = world->mistakes;
    char name[sizeof world->what];
    unsigned run = 0;
    (void)snprintf(name, sizeof name, "%s/%s", race->op[0], race->op[1]);
    if (fed_up(world) || (world->only_op != NULL && strcmp(world->only_op, name) != 0)) {
        return;
    }
    if (!race_begin()) {
        (void)printf("%-14s %s skipped: needs x86-64\n", world->mode, name);
        return;
    }
    do {
        point_begin(world, run++, 0, 0, "%s", name);
        world->limits = world->setting == SINGLE ? world->next : world->limits;
        leave_corpse(world, op[0]);
        if (race_run(world, op)) {
            check_results(world, race);
        }
        point_end(world);
    } while (world->mistakes == before && race_next(race->reversals + (world->full_form ? 2 : 0)));
    if (world->mistakes > before) {
        race_print();
    }
}

void mode_race(struct world *world) {
    static const struct race races[] = {
        {{"take-fresh", "take-fresh"}, 1, 3}, /* a new counter with a limit of 1 */
        {{"insert", "insert-beside"}, 0, 2},
        {{"insert-long", "insert-long"}, 0, 1},
        {{"retire", "insert"}, 0, 2},
        {{"retire", "take-idle"}, 1, 2},
        {{"take", "take"}, 2, 3},
        {{"take", "give"}, 1, 3},
        {{"give", "give"}, 0, 3},
        {{"take-set", "give-set"}, 1, 1},
        {{"start", "start"}, 2, 1},
        {{"reap", "reap"}, 0, 1},
    };
    for (unsigned k = 0; k < sizeof races / sizeof races[0]; k++) {
        every_order(world, &races[k]);
    }
}

void mode_reload_race(struct world *world) {
    static const struct race race = {{"reload", "insert"}, 0, 2};
    world->next = (struct limits){.hot = 3, .full = 2, .other = 5};
    (void)world_config(world, world->next);
    every_order(world, &race);
}
