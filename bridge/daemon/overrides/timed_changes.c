/* SPDX-License-Identifier: MIT */
/*
 * Find the runtime changes that time brings, for change_gossip.c to propose and send:
 * - An override expires.
 * - A quarantine ends, so the part of a node that has come or gone can be used again.
 * - A new day begins, on which a limit with `warm_up` is higher.
 * - The `hours` of a limit open or close.
 *
 * All members must compute the same limits, so the day and the minute are themselves fields of the
 * runtime changes. They follow the wall clock that most members have: `changes->clock_offset`,
 * which is 0 until that is known.
 */
#include "bridge/daemon/overrides/timed_changes.h"

#include "base/macros.h"
#include "base/time_units.h"
#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/driver/override_list.h"
#include "conf/cluster/windows.h"
#include "conf/time/hours.h"

enum {
    HOURS_CHECK_MS = 1000, /* between checks of whether hours open or close */
    WAIT_SESSIONS = 5,     /* a quarantine lasts at least so many session times */
    HOUR_MINUTES = 60,
};

/* Return the parts_version of an epoch in which no quarantine has ended. The first end adds 1: see
 * encode_parts_version() in conf/overrides/rate_parts.c. */
static uint64_t initial_parts_version(uint64_t epoch) {
    return 2 * epoch;
}

static bool parts_are_as_committed(const struct daemon *daemon) {
    return daemon->changes.now.parts_version == initial_parts_version(daemon->configs.epoch);
}

/* End the quarantines that are over, in the runtime changes. @return false: there are none */
static bool end_ready_quarantines(struct daemon *daemon, const struct conf *committed) {
    /* Rule 55: a quarantine can end early, but only after the windows of the short rate limits,
     * which are not handed over. */
    const struct conf_windows windows = conf_longest_rate_windows(committed);
    const uint64_t short_window_ms = conf_padded_window_ms(windows.unstored);

    /* Do not propose just after a drain, when the host may be about to go down. */
    const uint64_t min_wait_ms = (uint64_t)WAIT_SESSIONS * daemon->timers.session;

    const uint64_t ended_parts = core_quarantines_ready_to_end(
        daemon->core, daemon->now, conf_padded_window_ms(windows.longest),
        MAX(short_window_ms, min_wait_ms));

    /* Without an ended part, parts_version does not rise, so this call changes nothing. */
    conf_record_members_sharing_rates(&daemon->changes.now, committed, daemon->configs.epoch,
                                      ended_parts);
    return ended_parts != 0;
}

bool daemon_end_quarantines(struct daemon *daemon) {
    const struct conf *committed = daemon->configs.committed.conf;
    struct core_member_state state;

    if (committed == NULL || committed->quarantined_count == 0) {
        return false;
    }
    if (!parts_are_as_committed(daemon)) {
        return false;
    }

    /* A silent member would delay the commit, and the shares are capped until then. */
    daemon_each_member(daemon, member) {
        if (!member->self && core_member_state(daemon->core, member->hash, &state) &&
            !daemon_has_recent_contact(daemon, &state)) {
            return false;
        }
    }
    return end_ready_quarantines(daemon, committed);
}

bool daemon_end_expired_overrides(struct daemon *daemon) {
    struct conf_changes *changes = &daemon->changes.now;
    bool ended = false;

    for (uint32_t i = 0; i < changes->overrides; i++) {
        struct conf_override *override = &changes->override[i];
        if (!override->over && override->ms <= daemon->now) {
            daemon_log_override_ended(daemon, override);
            daemon->due.ceiling = true;
            override->over = true;
            ended = true;
        }
    }
    return ended;
}

uint32_t daemon_next_warm_up_day(struct daemon *daemon) {
    struct changes *changes = &daemon->changes;
    const uint32_t today = (uint32_t)(wall_time(changes->clock_offset, daemon->now) / WALL_DAY_S);
    const uint32_t agreed_day = changes->now.day;

    if (changes->clock_offset == 0 || today == changes->today) {
        return 0;
    }
    if (!daemon_may_make_runtime_changes(daemon) ||
        !core_is_coordinator(daemon->core, daemon->now)) {
        return 0;
    }

    changes->today = today;

    /* Do not go back by one day, because the last coordinator's time may be a little ahead. More
     * than a day was a mistake. */
    const bool is_other_day = today > agreed_day || today + 1 < agreed_day;
    if (is_other_day &&
        conf_warm_up_differs_between(daemon->configs.committed.conf, agreed_day, today)) {
        return today;
    }
    return 0;
}

/* Advance the minute of the runtime changes. Another member's clock can be a little ahead, so go
 * back only if the difference is larger than that. */
static void follow_wall_clock(struct changes *changes, uint64_t now) {
    enum { TOLERANCE_MINUTES = 2 * WALL_SAME_S / MINUTE_S };
    const uint32_t minute = (uint32_t)(wall_time(changes->clock_offset, now) / MINUTE_S);

    if (changes->clock_offset == 0) {
        return;
    }
    if (minute > changes->now.minute || minute + TOLERANCE_MINUTES < changes->now.minute) {
        changes->now.minute = minute;
    }
}

/* The *ceiling* is the bound with which this host closes hours by itself, without a commit. It is
 * renewed when hours open or close. It is also renewed each hour, because it says when its hours
 * open, and the clock can be corrected. */
static bool ceiling_is_outdated(const struct changes *changes, const struct conf *conf) {
    if (changes->clock_offset == 0) {
        return false;
    }
    return changes->ceiling_minute / HOUR_MINUTES != changes->now.minute / HOUR_MINUTES ||
           hours_differ_between_minutes(conf, changes->ceiling_minute, changes->now.minute);
}

static bool hours_check_is_due(const struct daemon *daemon, const struct conf *conf) {
    return conf != NULL && daemon->now >= daemon->changes.hours_next &&
           hours_any_limit_has_schedule(conf);
}

/* Return whether other hours should be open than in `conf`, and no proposal is due anyway. This
 * changes nothing. */
static bool hours_need_proposal(const struct daemon *daemon, const struct conf *conf) {
    const uint32_t wanted_minute = daemon_time_for_proposed_opening_hours(daemon, conf);
    if (daemon->due.changes) {
        return false;
    }

    const uint32_t proposed_minute = conf->changes.minute;
    const bool has_no_minute = proposed_minute == 0;
    return has_no_minute ? wanted_minute != 0
                         : hours_differ_between_minutes(conf, proposed_minute, wanted_minute);
}

bool daemon_advance_clock_for_opening_hours(struct daemon *daemon) {
    struct changes *changes = &daemon->changes;
    const struct conf *conf = daemon_latest_config(daemon)->conf;

    follow_wall_clock(changes, daemon->now);
    if (!hours_check_is_due(daemon, conf)) {
        return false;
    }
    changes->hours_next = daemon->now + HOURS_CHECK_MS;

    if (ceiling_is_outdated(changes, conf)) {
        daemon->due.ceiling = true;
    }
    return hours_need_proposal(daemon, conf);
}
