/* SPDX-License-Identifier: MIT */
/*
 * Rule 20: a commit returns each member to its base share, which can be far above its part of a
 * throttled limit. So a member caps its own workers with a ceiling until the others have closed
 * their excess connections. This file decides when to set, raise and lift that ceiling.
 *
 * A *throttle* lowers the limit of one counter. A *ceiling* is a bound below the share, which this
 * host enforces by itself. The rules are:
 * - Before a commit, and without a session with the present coordinator, set it to the current
 *   share.
 * - After a long time without such a session, set it to the reserve.
 * - With a session, raise it to what the other members leave unused, once their usage is known.
 * - Lift it when all members have had the time to drain. If their usage is known, an idle counter
 *   or a new grant can lift it earlier.
 *
 * Each counter has its own ceiling, but all share two times in daemon->throttles:
 * - ceiling_set_at: when any ceiling was last set. The waits before raising or lifting count from
 *   then, so a new ceiling on one counter also delays those of the others.
 * - session_seen_at: when a review last found a session with the present coordinator. The wait
 *   before a ceiling is set to the reserve counts from then.
 */
#include "bridge/daemon/driver/throttle_ceiling.h"

#include "base/macros.h"
#include "shm/control/ceiling.h"

enum { USAGE_GOSSIP_MS = 3000 }; /* time until the others have reported their usage */

/* Return whether the node has a session with the present coordinator. Otherwise its next shares
 * come with an admission. */
static bool has_session_with_coordinator(const struct daemon *daemon) {
    const struct core_persistent *persistent = &daemon->persistent;
    return daemon_in_session(daemon) && persistent->session.number != 0 &&
           memcmp(&persistent->session.term, &persistent->term, sizeof persistent->term) == 0;
}

static uint64_t time_until_drained_ms(const struct daemon *daemon) {
    return daemon->timers.drain + USAGE_GOSSIP_MS;
}

static bool usage_is_missing(const struct member *member, const struct usage_member_state *state) {
    if (member->self || member->position < 0) {
        return false;
    }
    return state->connections < 0 || state->incomplete;
}

/* Return whether the usage of all members is known, or the silent ones have had the time to drain.
 * Until then, a new coordinator may be dividing the part of a member that has not joined. */
static bool usage_of_all_members_is_known(const struct daemon *daemon) {
    bool all_known = daemon->now >= daemon->throttles.ceiling_set_at + USAGE_GOSSIP_MS;

    daemon_each_member(daemon, member) {
        const struct usage_member_state state = usage_member_state(daemon->totals, member->place);
        if (all_known && usage_is_missing(member, &state)) {
            all_known = false;
        }
    }
    return all_known ||
           daemon->now >= daemon->throttles.ceiling_set_at + time_until_drained_ms(daemon);
}

static void cap_counter_at_current_share(struct daemon *daemon, uint32_t index) {
    control_ceiling_set_to_current_share(daemon->control, index);
    daemon->throttles.ceiling_set_at = daemon->now;
}

/* A member that is cut off computes its reserve from the throttled limit. */
static void cap_counter_at_reserve(struct daemon *daemon, uint32_t index) {
    control_ceiling_set_to_reserve(daemon->control, index);
    daemon->throttles.ceiling_set_at = daemon->now;
}

void daemon_update_ceiling_for_new_share(struct daemon *daemon, uint32_t index, int32_t share) {
    if (!has_session_with_coordinator(daemon)) {
        cap_counter_at_current_share(daemon, index);
        return;
    }
    if (share < 0 || daemon->now < daemon->throttles.ceiling_set_at + daemon->timers.session) {
        return;
    }

    if (usage_of_all_members_is_known(daemon)) {
        control_ceiling_lift_on_grant(daemon->control, index, share);
    }
}

void daemon_set_ceilings_before_commit(struct daemon *daemon) {
    struct throttle_entry throttle;
    uint32_t next = 0;

    while (daemon->serving && control_next_throttle(daemon->control, &next, &throttle)) {
        if (control_commit_would_reset_share(daemon->control, throttle.index)) {
            cap_counter_at_current_share(daemon, throttle.index);
        }
    }
}

/* Return what the other members have used of a counter, or may use. */
static int64_t slots_held_by_other_members(const struct daemon *daemon, const char *counter) {
    int64_t sum = 0;

    daemon_each_member(daemon, member) {
        struct member_usage usage;
        if (!member->self &&
            member_usage(daemon->totals, counter, member->place, daemon->now, &usage)) {
            sum += MAX(usage.share, usage.in_use);
        }
    }
    return sum;
}

/* Lift the ceiling if that is safe, or raise it to what the other members leave unused. */
static void relax_ceiling(struct daemon *daemon, const struct throttle_entry *throttle,
                          uint32_t index, uint64_t drain_ms) {
    struct throttles *throttles = &daemon->throttles;
    const uint64_t window_ms = control_ceiling_window_ms(daemon->control, index);
    const bool knows_usage = usage_of_all_members_is_known(daemon);

    throttles->session_seen_at = daemon->now;

    /* After the drain time and one window, no node has more in use than its share, so the shares
     * are safe again. */
    const bool has_drained = daemon->now >= throttles->ceiling_set_at + drain_ms + window_ms;
    if (has_drained || (knows_usage && control_throttled_counter_is_idle(daemon->control, index))) {
        control_ceiling_lift(daemon->control, index);
    } else if (knows_usage) {
        control_ceiling_raise(daemon->control, index,
                              slots_held_by_other_members(daemon, throttle->override.counter));
    }
}

/* An earlier bridge may have left ceilings, so the first review starts both waits. */
static void start_waits_at_first_review(struct daemon *daemon) {
    struct throttles *throttles = &daemon->throttles;
    const bool is_first_review = throttles->session_seen_at == 0;

    if (is_first_review) {
        throttles->ceiling_set_at = daemon->now;
        throttles->session_seen_at = daemon->now;
    }
}

static bool is_cut_off(const struct daemon *daemon, uint64_t drain_ms) {
    return daemon->now >= daemon->throttles.session_seen_at + drain_ms + daemon->timers.session;
}

void daemon_review_throttle_ceiling(struct daemon *daemon, const struct throttle_entry *throttle) {
    const uint32_t index = throttle->index;
    const uint64_t drain_ms = time_until_drained_ms(daemon);

    start_waits_at_first_review(daemon);
    if (has_session_with_coordinator(daemon)) {
        relax_ceiling(daemon, throttle, index, drain_ms);
    } else if (is_cut_off(daemon, drain_ms)) {
        cap_counter_at_reserve(daemon, index);
    } else {
        cap_counter_at_current_share(daemon, index);
    }
}
