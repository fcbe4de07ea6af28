/* SPDX-License-Identifier: MIT */
/*
 * Report a jump of the clock while it affects limits that depend on the time.
 *
 * The options `hours` and `warm_up` make a limit depend on the time of day and on the date. After
 * the system clock has jumped, they keep following their earlier time (conf/time/wall_clock.h),
 * which is called `limits_time` here. `ahead_s` is how far the clock is ahead of that time, and is
 * negative if it is behind. The problem is a warning only while the two times would give different
 * limits.
 */
#include "shm/monitor/health/clock_jump.h"

#include <inttypes.h>
#include <limits.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/time/hours.h"
#include "conf/time/wall_clock.h"
#include "include/private/clock_jump.h"
#include "shm/util/text.h"

static uint32_t day_of(int64_t seconds) {
    return (uint32_t)(seconds / WALL_DAY_S);
}

static uint32_t minute_of(int64_t seconds) {
    return (uint32_t)(seconds / MINUTE_S);
}

void problem_add_clock_jump(struct problem_list *out, const struct conf *conf, int64_t ahead_s,
                            const struct problem_facts *remedy) {
    const int64_t clock = time(NULL);
    const int64_t limits_time = clock - ahead_s;

    /* A warm-up that has ended by both times cannot be affected. */
    const bool warms_up = conf_warm_up_differs_between(conf, day_of(MIN(clock, limits_time)),
                                                       /* any later day */ UINT32_MAX);
    if (!warms_up && !hours_any_limit_has_schedule(conf)) {
        return;
    }

    /* The two times are rounded separately, so their seconds would flicker. Show minutes. */
    const int64_t minutes = (imaxabs(ahead_s) + MINUTE_S / 2) / MINUTE_S;
    char cost[PROBLEM_PART_MAX];
    (void)snprintf(cost, sizeof cost, "hours and warm_up follow a time that is %s %s",
                   text_duration_seconds(MINUTE_S * minutes).text,
                   ahead_s > 0 ? "behind it" : "ahead of it");

    const bool matters =
        hours_differ_between_minutes(conf, minute_of(clock), minute_of(limits_time)) ||
        conf_warm_up_differs_between(conf, day_of(clock), day_of(limits_time));
    const struct problem_facts facts = {.kind = "clock",
                                        .level = matters ? PROBLEM_WARNING : PROBLEM_NOTE,
                                        .cost = cost,
                                        .advice = remedy->advice,
                                        .command = remedy->command};
    problem_add(out, &facts, "the clock has jumped, or is wrong");
}

void host_check_clock(slotshare *handle, struct problem_list *out) {
    if (handle == NULL) {
        return;
    }

    int64_t lasts_s = 0;
    const int64_t ahead_s = slotshare_private_clock_jump(handle, &lasts_s);
    if (ahead_s == 0) {
        return;
    }

    char path[PATH_MAX] = "";
    struct conf *conf = NULL;
    (void)slotshare_file(handle, path, sizeof path);
    if (path[0] != '/' || conf_load(path, &conf, NULL) != 0) {
        return;
    }

    char advice[PROBLEM_PART_MAX];
    (void)snprintf(advice, sizeof advice,
                   "if the clock is right, this ends with a reboot, or when a limit next opens, "
                   "closes or changes after %s",
                   text_day_and_time(time(NULL) + lasts_s).text);
    problem_add_clock_jump(out, conf, ahead_s, &(struct problem_facts){.advice = advice});
    conf_free(conf);
}
