/* SPDX-License-Identifier: MIT */
/*
 * Age the usage that a member of a cluster has restored after a reboot: make its events older by
 * the *downtime*, from the writing of the checkpoint to its loading (checkpoint_load.c).
 *
 * A member trusts only the wall-clock time on which most members agree, so this happens some time
 * after the start, in the stages of enum aging_stage. Too low an age is safe, because mail then
 * counts for longer.
 */
#include "bridge/daemon/internal.h"
#include "conf/cluster/windows.h"

enum {
    CLOCKS_AGREE_MS = 5000, /* clocks are compared within this time of the first session */
    AGING_BATCH = 4096,     /* counters in one turn of checkpoint_age_by_downtime() */
};

/* Return a lower bound on the time from the writing of the file to its loading. Each of the two
 * times can differ by WALL_SAME_S from that of the majority. */
static int64_t downtime_seconds(const struct daemon *daemon) {
    const struct checkpoint *checkpoint = &daemon->checkpoint;
    const uint64_t now = control_now();

    /* Count back from now, because loaded_at can be before the boot. */
    const int64_t wall_now = wall_time(daemon->changes.clock_offset, now);
    const int64_t wall_at_load = wall_now - (int64_t)((now - checkpoint->loaded_at) / 1000) - 1;
    return wall_at_load - checkpoint->loaded_time - INT64_C(2) * WALL_SAME_S;
}

static int age_usage_by_downtime(const struct control_rate *rate, void *arg) {
    struct daemon *daemon = arg;

    control_rate_age_usage(daemon->control, rate, daemon->checkpoint.loaded_at,
                           1000 * (uint64_t)downtime_seconds(daemon));
    return 0;
}

/* Earlier crashes and a lost state have aged, too. The time of a crash that has caused this boot is
 * unknown. */
static void age_assumed_usage(struct daemon *daemon) {
    struct control_assumed *assumed = &daemon->checkpoint.assumed;
    const int64_t downtime_ms = 1000 * downtime_seconds(daemon);
    const int64_t booted = (int64_t)control_creation_time(daemon->control);

    for (uint32_t i = 0; i < assumed->crashes; i++) {
        if (assumed->crash[i].since != booted) {
            assumed->crash[i].since -= downtime_ms;
        }
    }
    if (assumed->base_shares_since < (int64_t)daemon->checkpoint.loaded_at) {
        assumed->base_shares_since -= downtime_ms;
    }
    control_set_assumed_usage(daemon->control, assumed);
}

/* Rule 58: a host that was shut down for longer than the longest window and a member's expiry can
 * make a downtime note. That needs a final checkpoint, because before a crash the bridge may have
 * run for long after its last one. */
static void report_downtime_to_core(struct daemon *daemon) {
    const uint64_t window =
        conf_padded_window_ms(conf_longest_rate_windows(daemon->configs.committed.conf).longest);

    if (daemon->checkpoint.loaded_final &&
        1000 * (uint64_t)downtime_seconds(daemon) > window + daemon_member_expiry_ms(daemon)) {
        core_report_long_downtime(daemon->core);
    }
}

enum aging_stage {
    AGING_NOTHING,     /* there is nothing to age, or it is done */
    AGING_AWAITS_TIME, /* the members do not agree on the time yet */
    AGING_STORES_TIME, /* the file must have that time, or the next bridge would age again */
    AGING_IN_BATCHES,  /* each call ages some counters */
};

static bool usage_awaits_aging(const struct checkpoint *checkpoint) {
    return checkpoint->loaded_time != 0;
}

static void end_aging(struct checkpoint *checkpoint) {
    checkpoint->loaded_time = 0;
}

static enum aging_stage present_aging_stage(const struct daemon *daemon) {
    if (!usage_awaits_aging(&daemon->checkpoint)) {
        return AGING_NOTHING;
    }
    if (daemon->changes.clock_offset == 0) {
        return AGING_AWAITS_TIME;
    }
    return daemon->checkpoint.has_time ? AGING_IN_BATCHES : AGING_STORES_TIME;
}

/* Age the next counters, and before the first ones the faults. After the last ones, request a
 * rewrite of the checkpoint. */
static void age_next_batch(struct daemon *daemon) {
    struct checkpoint *checkpoint = &daemon->checkpoint;

    if (downtime_seconds(daemon) <= 0) {
        end_aging(checkpoint);
        return;
    }

    /* After a restart, nobody knows which faults and messages came before the downtime. */
    if (checkpoint->aging_cursor == 0 && !checkpoint->loaded_unaged) {
        age_assumed_usage(daemon);
        report_downtime_to_core(daemon);
    }

    checkpoint->aging_cursor =
        control_visit_quota_batch(daemon->control, checkpoint->aging_cursor, AGING_BATCH,
                                  /* only_changed = */ false, age_usage_by_downtime, daemon);
    if (checkpoint->aging_cursor == NO_MORE_QUOTAS) {
        checkpoint->stale = true;
        end_aging(checkpoint);
    }
}

void checkpoint_age_by_downtime(struct daemon *daemon) {
    struct checkpoint *checkpoint = &daemon->checkpoint;

    /* Workers get no advance for the restored quotas until `age_by`, or until they are aged. */
    if (usage_awaits_aging(checkpoint) && checkpoint->age_by == 0 && daemon_in_session(daemon)) {
        checkpoint->age_by = daemon->now + CLOCKS_AGREE_MS;
    }

    const enum aging_stage stage = present_aging_stage(daemon);
    if (stage == AGING_STORES_TIME) {
        checkpoint->dirty = true;
    } else if (stage == AGING_IN_BATCHES) {
        age_next_batch(daemon);
    }
}
