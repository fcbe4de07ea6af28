/* SPDX-License-Identifier: MIT */
/*
 * Compute the limits that depend on the time. With `warm_up`, a limit rises from day to day. With
 * `hours`, it is 0 outside of them.
 *
 * The time is the `day` and the `minute` of the runtime changes, both counted from 1970, and not
 * that of this host's clock. So all members compute the same limits, even if their clocks differ.
 */
#include "base/macros.h"
#include "base/time_units.h"
#include "conf/overrides/apply_steps.h"
#include "conf/time/hours.h"
#include "conf/time/wall_clock.h"

void conf_changes_set_time(struct conf_changes *changes, int64_t seconds) {
    changes->day = (uint32_t)(seconds / WALL_DAY_S);
    changes->minute = (uint32_t)(seconds / MINUTE_S);
}

/* Return by how much a limit rises in a day after the last day that has its own number. */
static uint64_t daily_increase(const struct conf_warm_up *warm_up, uint64_t limit) {
    if (warm_up->percent == 0) {
        return warm_up->last; /* enough to reach the final limit at once */
    }

    const uint64_t increase = limit * warm_up->percent / 100;
    return increase > 0 ? increase : 1;
}

/* Return what a warm-up allows on this day. It begins with one number, or with a list of numbers
 * for its first days in conf->schedule, and then rises daily up to warm_up->last. */
static int32_t warm_up_limit(const struct conf *conf, const struct conf_warm_up *warm_up,
                             uint32_t day) {
    const uint32_t days_passed = day > warm_up->day ? day - warm_up->day : 0;

    /* `first` is the limit of the first day, or, with a list, its index in conf->schedule. */
    uint32_t last_listed_day = 0;
    uint64_t limit = warm_up->first;
    if (warm_up->days > 0) {
        last_listed_day = warm_up->days - 1u;
        limit = conf->schedule[warm_up->first + MIN(days_passed, last_listed_day)];
    }

    for (uint32_t i = last_listed_day; i < days_passed && limit < warm_up->last; i++) {
        limit += daily_increase(warm_up, limit);
    }
    return (int32_t)MIN(limit, warm_up->last);
}

bool conf_warm_up_differs_between(const struct conf *conf, uint32_t one, uint32_t other) {
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_warm_up *warm_up = &conf->limit[i].warm_up;
        if (conf_has_warm_up(warm_up) &&
            warm_up_limit(conf, warm_up, one) != warm_up_limit(conf, warm_up, other)) {
            return true;
        }
    }
    return false;
}

uint64_t conf_changes_next_expiry(const struct conf *conf, int64_t clock_offset) {
    uint64_t earliest = UINT64_MAX;

    /* A warm-up that has not reached its final limit can rise at the next midnight. */
    if (conf_warm_up_differs_between(conf, conf->changes.day, UINT32_MAX)) {
        earliest = wall_to_boot_time(clock_offset, WALL_DAY_S * ((int64_t)conf->changes.day + 1));
    }

    for (uint32_t i = 0; i < conf->changes.overrides; i++) {
        earliest = MIN(conf->changes.override[i].ms, earliest);
    }

    for (size_t i = 0; i < conf->limits; i++) {
        int32_t utc_offset_min;
        if (conf->limit[i].hours != 0) {
            const int64_t minute = hours_next_open_or_close(conf, &conf->limit[i],
                                                            conf->changes.minute, &utc_offset_min);
            const uint64_t ms = wall_to_boot_time(clock_offset, MINUTE_S * minute);
            earliest = MIN(ms, earliest);
        }
    }
    return earliest;
}

int32_t conf_limit_during_open_hours(const struct conf *conf, const struct conf_limit *limit) {
    if (conf_has_warm_up(&limit->warm_up)) {
        return warm_up_limit(conf, &limit->warm_up, conf->changes.day);
    }
    if (limit->hours != 0) {
        return hours_limit_while_open(conf, limit);
    }
    return limit->limit;
}

void changes_apply_hours_and_warm_up(const struct conf *conf, struct conf_limit *limit) {
    const uint32_t minute = conf->changes.minute;
    limit->opens_at = 0;
    if (limit->hours == 0 || hours_are_open(conf, limit, minute)) {
        limit->limit = conf_limit_during_open_hours(conf, limit);
        return;
    }

    limit->limit = 0;
    const bool is_time_known = minute != 0;
    limit->opens_at =
        is_time_known ? hours_next_open_or_close(conf, limit, minute, &limit->utc_offset_min) : 0;
}
