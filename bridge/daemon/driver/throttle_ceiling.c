/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/driver/throttle_ceiling.h"

#include "shm/control/ceiling.h"

enum { USAGE_MS = 3000 }; /* after which this node knows what the others have open */

/* Does the node have a session with the present coordinator? Otherwise its next shares come with an
 * admission. */
static bool is_admitted(const struct daemon *daemon) {
    const struct core_persistent *memory = &daemon->persistent;
    return daemon_in_session(daemon) && memory->session.number != 0 &&
           memcmp(&memory->session.term, &memory->term, sizeof memory->term) == 0;
}

static void hold_ceiling(struct daemon *daemon, uint32_t index) {
    control_ceiling_hold(daemon->control, index);
    daemon->throttles.held_at = daemon->now;
}

void daemon_ceiling_before_share(struct daemon *daemon, uint32_t index, int32_t share) {
    if (!is_admitted(daemon)) {
        hold_ceiling(daemon, index);
    } else if (share >= 0 && daemon->now >= daemon->throttles.held_at + daemon->timers.session) {
        /* Earlier, a new coordinator may be dividing the part of a member that has not joined. */
        control_ceiling_grant(daemon->control, index, share);
    }
}

void daemon_ceilings_before_commit(struct daemon *daemon) {
    struct throttle_entry found;
    for (uint32_t next = 0;
         daemon->serving && control_next_throttle(daemon->control, &next, &found);) {
        if (control_ceiling_is_reset(daemon->control, found.index)) {
            hold_ceiling(daemon, found.index);
        }
    }
}

/* After the drain time, no node has more open than its share, so the shares are safe again. */
void daemon_ceiling_review(struct daemon *daemon, uint32_t index) {
    struct throttles *state = &daemon->throttles;
    const uint64_t drained = daemon->timers.drain + USAGE_MS;
    if (state->admitted_at == 0) { /* an earlier bridge may have left ceilings */
        state->admitted_at = state->held_at = daemon->now;
    }
    if (is_admitted(daemon)) {
        state->admitted_at = daemon->now;
        if (daemon->now >= state->held_at + drained ||
            (daemon->now >= state->held_at + USAGE_MS &&
             control_ceiling_is_idle(daemon->control, index))) {
            control_ceiling_lift(daemon->control, index);
        }
    } else if (daemon->now >= state->admitted_at + drained + daemon->timers.session) {
        control_ceiling_reserve(daemon->control, index);
        state->held_at = daemon->now;
    } else {
        hold_ceiling(daemon, index);
    }
}
