/* SPDX-License-Identifier: MIT */
/*
 * Keep track of the usage that a host *assumes*, because it does not know what it has sent.
 *
 * struct control_assumed lists the *faults* that cause this:
 * - After a crash, workers may have used the allowance of any quota that had no line in the
 *   checkpoint (an *unlisted* quota).
 * - After a lost state, the host may have used its whole base share of every quota.
 *
 * A fault counts until it has left a quota's window, or until an operator has stated the true usage
 * (stated_usage.h). From the faults, this file also derives the *terms* on which workers may begin
 * an unlisted quota without waiting for the bridge (struct rate_unlisted).
 */
#include <stdio.h>

#include "base/macros.h"
#include "bridge/daemon/internal.h"
#include "conf/cluster/windows.h"

enum {
    /* The allowance for counters without a line ends after this time unless it is renewed, because
     * a bridge that has died cannot withdraw it. */
    UNLISTED_MS = 60000,
    /* As rate_unlisted.crashes: quotas whose window reaches back to a fault must wait. It is also
     * the count if no configured window has a crash, and then none of them reaches back to one. */
    WAIT_FOR_BRIDGE = 0,
    /* As base_shares_up_to: the assumption holds under windows of any length. */
    ALL_WINDOWS = 0,
};

bool checkpoint_is_frozen(const struct daemon *daemon) {
    const struct conf *pending = daemon->configs.pending.conf;

    if (daemon->core == NULL || pending == NULL || core_config_state(daemon->core).promised == 0) {
        return false;
    }
    return pending->self == CONF_SELF_NONE ||
           !conf_member_holds_shares(&pending->member[pending->self]);
}

/* This asks about the windows that are configured now. A lost state is forgotten only when no
 * window that could be configured counts it, so it may be remembered after this has become false.
 */
bool checkpoint_assumes_base_shares(const struct daemon *daemon) {
    const struct control_assumed *assumed = &daemon->checkpoint.assumed;
    const struct conf *committed = daemon->configs.committed.conf;

    if (!assumed->base_shares || committed == NULL) {
        return false;
    }

    const uint32_t longest_s = conf_longest_rate_windows(committed).longest;
    return (int64_t)daemon->now < assumed->base_shares_since + conf_padded_window_ms(longest_s);
}

/* Return the nodes that have a part of the quotas, including the quarantined ones. */
static struct share_holders quota_holders(const struct conf *conf) {
    struct share_holders holders = {.count = 0};
    uint64_t quarantined[CONF_MEMBERS_MAX];

    for (uint32_t i = 0; i < conf->members; i++) {
        if (conf_member_holds_shares(&conf->member[i])) {
            holders.hash[holders.count++] = name_hash_text(conf->member[i].name);
        }
    }

    for (uint32_t i = 0; i < conf->quarantined_count; i++) {
        quarantined[i] = name_hash_text(conf->quarantined[i]);
    }
    share_holders_mark_quarantined(&holders, quarantined, conf->quarantined_count);
    return holders;
}

void checkpoint_note_lost_state(struct daemon *daemon) {
    const struct conf *committed = daemon->configs.committed.conf;
    struct control_assumed *assumed = &daemon->checkpoint.assumed;

    assumed->holders = quota_holders(committed);
    assumed->no_overrides = true;
    for (uint32_t i = 0; i < committed->changes.overrides; i++) {
        if (assumed->no_overrides && !committed->changes.override[i].over) {
            assumed->no_overrides = false;
        }
    }
}

bool checkpoint_waits_for_unknown_usage(const struct daemon *daemon, uint32_t seconds) {
    const uint32_t window_s = cap_min(control_unknown_usage_window_s(daemon->control), seconds);

    return window_s > CONF_SECONDS_STORED &&
           control_now() < control_creation_time(daemon->control) + conf_padded_window_ms(window_s);
}

/* Return whether an operator has dropped the assumed usage of a whole [limit] since this time. */
static bool whole_limit_was_stated_since(const struct daemon *daemon, int64_t since) {
    const struct control_assumed *assumed = &daemon->checkpoint.assumed;
    const struct conf *conf =
        daemon->conf->clustered ? daemon->configs.committed.conf : daemon->conf;

    if (conf == NULL) {
        return false;
    }

    for (size_t i = 0; assumed->statements > 0 && i < conf->limits; i++) {
        char name[SLOTSHARE_COUNTER_MAX + 1];
        (void)snprintf(name, sizeof name, "limit:%s", conf->limit[i].binding);
        if (control_usage_was_stated_since(assumed, name, since)) {
            return true;
        }
    }
    return false;
}

/* The resulting terms divide the unlisted quotas by the length of their window:
 *
 *     up to terms.seconds          no fault is within the window, so workers just begin
 *     longer, terms.crashes > 0    workers first count the usage that is assumed for those crashes
 *     longer, WAIT_FOR_BRIDGE      only the bridge can count what is assumed, so workers wait
 */
void checkpoint_allow_use_of_unstored_quotas(struct daemon *daemon) {
    const struct checkpoint *checkpoint = &daemon->checkpoint;
    struct control_assumed *assumed = &daemon->checkpoint.assumed;
    const int64_t now = (int64_t)daemon->now;
    const int64_t max_window_ms = conf_padded_window_ms(CONF_SECONDS_MAX);
    const int64_t window_start = now - conf_padded_window_ms(checkpoint->longest_window);
    struct rate_unlisted terms = {.until = daemon->now + UNLISTED_MS};

    /* 1. Forget what no window can reach any more. Until step 3, `clean_since` is the time at which
     * the longest possible window begins. Both lists have their oldest entry last. */
    int64_t clean_since = now - max_window_ms;
    while (assumed->crashes > 0 && assumed->crash[assumed->crashes - 1].since <= clean_since) {
        assumed->crashes--;
    }
    while (assumed->statements > 0 &&
           assumed->statement[assumed->statements - 1].since <= clean_since) {
        assumed->statements--;
    }

    /* Forget a lost state when it has left the longest window under which it counts. */
    const uint32_t up_to = assumed->base_shares_up_to;
    assumed->base_shares =
        assumed->base_shares &&
        assumed->base_shares_since >
            (up_to != ALL_WINDOWS ? now - conf_padded_window_ms(up_to) : clean_since);

    /* 2. Count the crashes within the longest window that is configured. Workers cannot add their
     * usage if a statement has exempted a whole limit, because it then counts under only some. */
    while (terms.crashes < assumed->crashes && assumed->crash[terms.crashes].since > window_start) {
        terms.crashes++;
    }
    if (terms.crashes > 0 &&
        whole_limit_was_stated_since(daemon, assumed->crash[terms.crashes - 1].since)) {
        terms.crashes = WAIT_FOR_BRIDGE;
    }

    /* 3. Move `clean_since` forward to the last fault, if there is one. Only the bridge can add the
     * usage for a lost state, so workers wait if that is within a configured window. */
    clean_since = assumed->crashes > 0 ? assumed->crash[0].since : clean_since;
    if (assumed->base_shares) {
        clean_since = MAX(assumed->base_shares_since, clean_since);
        terms.crashes = assumed->base_shares_since > window_start ? WAIT_FOR_BRIDGE : terms.crashes;
    }
    terms.seconds = now > clean_since ? (uint32_t)((now - clean_since) / 1000) : 0;

    /* 4. Publish the terms, or withdraw them by terms that have ended. */
    const bool allowed =
        checkpoint->stored != 0 && !checkpoint->closed && !checkpoint_is_frozen(daemon);
    control_allow_unstored_quotas(daemon->control,
                                  allowed ? terms : (struct rate_unlisted){.until = 0});
}

/* Return the wider of two bounds on windows, either of which can be ALL_WINDOWS. */
static uint32_t wider_window_bound(uint32_t a, uint32_t b) {
    if (a == ALL_WINDOWS || b == ALL_WINDOWS) {
        return ALL_WINDOWS;
    }
    return MAX(a, b);
}

void checkpoint_assume_base_shares(struct control_assumed *assumed, int64_t since, uint32_t up_to) {
    if (assumed->base_shares) { /* one assumption must cover both */
        since = MAX(assumed->base_shares_since, since);
        up_to = wider_window_bound(assumed->base_shares_up_to, up_to);
    }

    assumed->base_shares = true;
    assumed->base_shares_since = since;
    assumed->base_shares_up_to = up_to;
    assumed->holders.count = 0;
    assumed->no_overrides = false;
}

/* Visiting a quota adds its assumed usage as a side effect, so nothing is left to do here. */
static int noop_quota_visitor(const struct control_rate *rate, void *arg) {
    (void)rate;
    (void)arg;
    return 0;
}

void checkpoint_count_assumed_usage(struct daemon *daemon) {
    control_each_quota(daemon->control, noop_quota_visitor, NULL);
}

void checkpoint_assume_unknown_usage(struct daemon *daemon, uint32_t seconds) {
    struct checkpoint *checkpoint = &daemon->checkpoint;
    const uint32_t unknown_s = control_unknown_usage_window_s(daemon->control);

    if (seconds > unknown_s || !checkpoint_waits_for_unknown_usage(daemon, seconds)) {
        return;
    }

    checkpoint_assume_base_shares(&checkpoint->assumed,
                                  (int64_t)control_creation_time(daemon->control), unknown_s);
    control_set_assumed_usage(daemon->control, &checkpoint->assumed);
    checkpoint_allow_use_of_unstored_quotas(daemon);
    checkpoint_count_assumed_usage(daemon);

    /* Workers stop waiting only when all of that is on the disk. */
    checkpoint->ends_unknown_wait = true;
    checkpoint->stale = true;
}
