/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/overrides/timed_changes.h"

#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/driver/override_list.h"
#include "conf/cluster/windows.h"
#include "conf/time/hours.h"

enum { HOURS_CHECK_MS = 1000 };

bool end_quarantines(struct daemon *daemon) {
    enum { WAIT_SESSIONS = 5 };
    const struct conf *committed = daemon->configs.committed.conf;
    struct changes *changes = &daemon->changes;
    struct core_member_state state;
    if (committed == NULL || committed->quarantined_count == 0 ||
        changes->now.parts_version != 2 * daemon->configs.epoch) {
        return false;
    }
    daemon_each_member(daemon, member) {
        if (!member->self && core_member_state(daemon->core, member->hash, &state) &&
            !daemon_has_recent_contact(daemon, &state)) {
            return false;
        }
    }
    const struct conf_windows windows = conf_longest_rate_windows(committed);
    const uint64_t unstored = conf_padded_window_ms(windows.unstored);
    const uint64_t wait = (uint64_t)WAIT_SESSIONS * daemon->timers.session;
    const uint64_t parts = core_quarantines_ready_to_end(daemon->core, daemon->now,
                                                         conf_padded_window_ms(windows.longest),
                                                         unstored > wait ? unstored : wait);
    conf_record_members_sharing_rates(&changes->now, committed, daemon->configs.epoch, parts);
    return parts != 0;
}

bool end_expired_overrides(struct daemon *daemon) {
    struct conf_changes *now = &daemon->changes.now;
    bool ended = false;
    for (uint32_t i = 0; i < now->overrides; i++) {
        struct conf_override *override = &now->override[i];
        if (!override->over && override->ms <= daemon->now) {
            daemon_log_override_ended(daemon, override);
            override->over = ended = daemon->due.ceiling = true;
        }
    }
    return ended;
}

uint32_t next_warm_up_day(struct daemon *daemon) {
    struct changes *changes = &daemon->changes;
    const uint32_t today = (uint32_t)(wall_time(changes->clock_offset, daemon->now) / WALL_DAY_S);
    const uint32_t day = changes->now.day;
    if (changes->clock_offset == 0 || today == changes->today ||
        !daemon_may_make_runtime_changes(daemon) ||
        !core_is_coordinator(daemon->core, daemon->now)) {
        return 0;
    }
    changes->today = today;
    /* The last coordinator's time may be a little ahead. More than a day was a mistake. */
    if ((today > day || today + 1 < day) &&
        conf_warm_up_differs_between(daemon->configs.committed.conf, day, today)) {
        return today;
    }
    return 0;
}

bool advance_clock_for_opening_hours(struct daemon *daemon) {
    struct changes *changes = &daemon->changes;
    const struct conf *conf = daemon_latest_config(daemon)->conf;
    const uint32_t minute = (uint32_t)(wall_time(changes->clock_offset, daemon->now) / 60);
    if (changes->clock_offset != 0 &&
        (minute > changes->now.minute || minute + 2 * WALL_SAME_S / 60 < changes->now.minute)) {
        changes->now.minute = minute;
    }
    if (conf == NULL || daemon->now < changes->hours_next || !hours_any_limit_has_schedule(conf)) {
        return false;
    }
    changes->hours_next = daemon->now + HOURS_CHECK_MS;
    /* Also each hour, because a ceiling says when its hours open, and the clock can be corrected.
     */
    if (changes->clock_offset != 0 &&
        (changes->closed_at / 60 != changes->now.minute / 60 ||
         hours_differ_between_minutes(conf, changes->closed_at, changes->now.minute))) {
        daemon->due.ceiling = true;
    }
    const uint32_t wanted = daemon_time_for_proposed_opening_hours(daemon, conf);
    return !daemon->due.changes &&
           (conf->changes.minute == 0
                ? wanted != 0
                : hours_differ_between_minutes(conf, conf->changes.minute, wanted));
}
