/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/driver/throttle_ceiling.h"

#include "shm/control/ceiling.h"

enum { USAGE_MS = 3000 }; /* after which this node knows what the others have open */

/* Does the node have a session with the present coordinator? Otherwise its next shares come with an
 * admission. */
static bool has_session_with_coordinator(const struct daemon *daemon) {
    const struct core_persistent *memory = &daemon->persistent;
    return daemon_in_session(daemon) && memory->session.number != 0 &&
           memcmp(&memory->session.term, &memory->term, sizeof memory->term) == 0;
}

static uint64_t time_until_drained_ms(const struct daemon *daemon) {
    return daemon->timers.drain + USAGE_MS;
}

/* Is the usage of all members known, or have the silent ones had the time to drain? Until then, a
 * new coordinator may be dividing the part of a member that has not joined. */
static bool usage_of_all_members_is_known(const struct daemon *daemon) {
    bool heard = daemon->now >= daemon->throttles.held_at + USAGE_MS;
    daemon_each_member(daemon, member) {
        const struct usage_member_state state = usage_member_state(daemon->totals, member->place);
        heard = heard && (member->self || member->position < 0 ||
                          (state.connections >= 0 && !state.incomplete));
    }
    return heard || daemon->now >= daemon->throttles.held_at + time_until_drained_ms(daemon);
}

static void cap_counter_at_current_share(struct daemon *daemon, uint32_t index) {
    control_ceiling_set_to_current_share(daemon->control, index);
    daemon->throttles.held_at = daemon->now;
}

void daemon_update_ceiling_for_new_share(struct daemon *daemon, uint32_t index, int32_t share) {
    if (!has_session_with_coordinator(daemon)) {
        cap_counter_at_current_share(daemon, index);
    } else if (share >= 0 && daemon->now >= daemon->throttles.held_at + daemon->timers.session &&
               usage_of_all_members_is_known(daemon)) {
        control_ceiling_lift_on_grant(daemon->control, index, share);
    }
}

void daemon_set_ceilings_before_commit(struct daemon *daemon) {
    struct throttle_entry found;
    for (uint32_t next = 0;
         daemon->serving && control_next_throttle(daemon->control, &next, &found);) {
        if (control_commit_would_reset_share(daemon->control, found.index)) {
            cap_counter_at_current_share(daemon, found.index);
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
            sum += usage.share > usage.in_use ? usage.share : usage.in_use;
        }
    }
    return sum;
}

/* After the drain time and one window, no node has more in use than its share, so the shares are
 * safe again. */
void daemon_review_throttle_ceiling(struct daemon *daemon, const struct throttle_entry *throttle) {
    struct throttles *state = &daemon->throttles;
    const uint32_t index = throttle->index;
    const uint64_t drained = time_until_drained_ms(daemon);
    if (state->admitted_at == 0) { /* an earlier bridge may have left ceilings */
        state->admitted_at = state->held_at = daemon->now;
    }
    if (has_session_with_coordinator(daemon)) {
        const uint64_t window = control_ceiling_window_ms(daemon->control, index);
        const bool knows_usage = usage_of_all_members_is_known(daemon);
        state->admitted_at = daemon->now;
        if (daemon->now >= state->held_at + drained + window ||
            (knows_usage && control_throttled_counter_is_idle(daemon->control, index))) {
            control_ceiling_lift(daemon->control, index);
        } else if (knows_usage) {
            control_ceiling_raise(daemon->control, index,
                                  slots_held_by_other_members(daemon, throttle->override.counter));
        }
    } else if (daemon->now >= state->admitted_at + drained + daemon->timers.session) {
        control_ceiling_set_to_reserve(daemon->control, index);
        state->held_at = daemon->now;
    } else {
        cap_counter_at_current_share(daemon, index);
    }
}
