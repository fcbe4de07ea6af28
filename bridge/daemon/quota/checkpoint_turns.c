/* SPDX-License-Identifier: MIT */
/*
 * Decide when the checkpoint is written: in turns while the bridge runs, and once more when it
 * ends. checkpoint.c does the writing, and explains the turns and the flags that schedule them.
 */
#include <signal.h>

#include "base/macros.h"
#include "bridge/daemon/internal.h"
#include "bridge/daemon/quota/checkpoint_write.h"

enum {
    PAUSE_MS = 20,         /* the shortest pause between two turns that write */
    PAUSE_FACTOR = 3,      /* pause this many times longer than the last turn took */
    TURN_MAX_MS = 1000,    /* a longer turn counts as this, because the host may have stood still */
    WRITES_PER_WINDOW = 4, /* on a single host, write the file so often in the shortest window */
    STORE_AGES_MS = 3600000, /* in a cluster, store ages so often */
};

/* As `checkpoint.stored`: the file was not written under the present limits yet. */
enum { NOT_STORED = 0 };

/* ---- turns ---- */

static void note_checkpoint_failure(struct daemon *daemon) {
    struct checkpoint *checkpoint = &daemon->checkpoint;

    if (checkpoint->failed_since == 0) {
        checkpoint->failed_since = daemon->now;
    }
    if (log_rate_try_take_line(&checkpoint->failure_log_rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "starts_not_stored", "reason", checkpoint->error,
                  NULL);
    }
}

static bool present_limits_are_stored(const struct checkpoint *checkpoint) {
    return checkpoint->stored != NOT_STORED;
}

static void note_new_limits(struct checkpoint *checkpoint, const struct ruleset *rules,
                            uint64_t digest) {
    if (checkpoint->window != 0) {
        checkpoint->stale = true; /* for trim_advance_to_limit() */
    }
    checkpoint->digest = digest;
    checkpoint->window = ruleset_shortest_quota_window(rules);
    checkpoint->longest_window = ruleset_longest_window(rules);
    checkpoint->stored = NOT_STORED; /* a window may be shorter now */
}

/* Return whether the file must be written even if no counter has changed, because it was not
 * written under the present limits yet, or because its times are too old. */
static bool needs_renewal(const struct daemon *daemon) {
    const struct checkpoint *checkpoint = &daemon->checkpoint;

    if (checkpoint->window == 0) {
        return false; /* there is no quota */
    }
    if (!present_limits_are_stored(checkpoint)) {
        return true;
    }

    if (daemon->conf->clustered) {
        return daemon->now >= checkpoint->stored + STORE_AGES_MS && checkpoint->has_ages;
    }
    return daemon->now >=
           checkpoint->stored + UINT64_C(1000) * checkpoint->window / WRITES_PER_WINDOW;
}

/* Note a change of the limits, if there is one. @return needs_renewal() */
static bool follow_limits_and_check_renewal(struct daemon *daemon) {
    struct checkpoint *checkpoint = &daemon->checkpoint;
    const struct ruleset rules = control_rules(daemon->control);
    const uint64_t digest = ruleset_summary(&rules).digest;

    if (digest != checkpoint->digest) {
        note_new_limits(checkpoint, &rules, digest);
    }
    return needs_renewal(daemon);
}

/* Leave most of the time to the other work of the main loop, or half of it while work is left. */
static uint64_t pause_after_turn(const struct checkpoint *checkpoint, uint64_t took_ms,
                                 bool wrote) {
    if (checkpoint->behind) {
        return took_ms;
    }
    return (wrote ? PAUSE_MS : 0) + PAUSE_FACTOR * took_ms;
}

void checkpoint_tick(struct daemon *daemon) {
    struct checkpoint *checkpoint = &daemon->checkpoint;

    if (!daemon->serving || daemon->now < checkpoint->next) {
        return;
    }

    const uint64_t began = control_now();
    const uint64_t stored_before = checkpoint->stored;

    const bool renew = follow_limits_and_check_renewal(daemon);
    const bool has_unstored_limits = renew && !present_limits_are_stored(checkpoint);
    if (has_unstored_limits) {
        checkpoint_make_workers_await_bridge(daemon, KNOWN_WINDOWS_UNCHANGED);
    }

    /* An admission has come, and may have named usage of any counter. See begin_rewrite() in
     * checkpoint.c. */
    if (checkpoint->unadmitted && !core_has_lost_state(daemon->core) && !checkpoint->new_log.open) {
        checkpoint->stale = true;
    }

    const bool due = renew || checkpoint->dirty;
    checkpoint->behind = false;
    const bool failed = !checkpoint_write(daemon, due);
    if (failed) {
        note_checkpoint_failure(daemon);
    }
    checkpoint_allow_use_of_unstored_quotas(daemon);

    const uint64_t end = control_now();
    const bool wrote = failed || checkpoint->stored != stored_before;
    checkpoint->next = end + pause_after_turn(checkpoint, MIN(end - began, TURN_MAX_MS), wrote);
}

/* ---- the end ---- */

/* The argument of reduce_advance_at_exit(). */
struct closing {
    struct control *control;
    bool workers_go_on; /* workers continue to send after the bridge has ended */
};

/* What is allowed now counts as sent if the host boots next. Workers that still run keep at most 2%
 * of the base share for the time of a restart, so that all members together lose no more than 2% of
 * a quota. */
static int reduce_advance_at_exit(const struct control_rate *found, void *arg) {
    enum { TWO_PERCENT_DIVISOR = 50 };
    const struct closing *closing = arg;
    struct control_rate rate = *found;
    const uint32_t base_share = finite_limit(rate.base_share);
    const uint32_t advance = rate_write_ahead_amount(base_share, rate.stored.seconds);
    const uint32_t keep = cap_min(base_share / TWO_PERCENT_DIVISOR, advance);

    control_rate_revoke_allowance(closing->control, &rate, closing->workers_go_on ? keep : 0);
    return 0;
}

/* The bridge itself has one of the segment's owner records. */
static bool no_worker_runs(struct daemon *daemon) {
    struct slotshare_segment_stat stat;
    return segment_reader_stat(&daemon->own, &stat) == SLOTSHARE_OK && stat.owners_used <= 1;
}

/* The service manager announces a shutdown of the host with SIGPWR. The bridge blocks that signal,
 * so it stays pending. */
static bool host_shuts_down(void) {
    sigset_t pending;
    return sigpending(&pending) == 0 && sigismember(&pending, SIGPWR) == 1;
}

/* Workers keep a little of their advance for the time of a restart, and none at a shutdown. After
 * that, their mail under quotas waits for the next bridge, because nothing else could record it. */
void checkpoint_write_final(struct daemon *daemon) {
    struct checkpoint *checkpoint = &daemon->checkpoint;

    if (!daemon->serving || (checkpoint->window == 0 && !checkpoint->has_ages)) {
        return;
    }

    checkpoint->closed = true;
    /* Now that the checkpoint is closed, this ends the allowance. */
    checkpoint_allow_use_of_unstored_quotas(daemon);

    /* An advance counts as sent if the host boots next, which costs little under a short window. */
    enum { SHORT_WINDOW_S = 900 };
    const bool is_shutdown = host_shuts_down();
    checkpoint->keeps_advances =
        !daemon->conf->clustered && !is_shutdown && checkpoint->longest_window <= SHORT_WINDOW_S;

    struct closing closing = {
        .control = daemon->control,
        .workers_go_on = !is_shutdown && !no_worker_runs(daemon),
    };
    if (!checkpoint->keeps_advances) {
        control_each_quota(daemon->control, reduce_advance_at_exit, &closing);
    }

    if (!checkpoint_write_all_counters_now(daemon)) {
        note_checkpoint_failure(daemon);
    }
}
