/* SPDX-License-Identifier: MIT */
/*
 * Judge whether mail is held by a limit, or *stuck*. A *class* is mail with the same limits, and
 * each of those is a *bound* (limits.h). Mail is stuck in two cases:
 *
 * - It is queued and not held, but its mail server has had no delivery for STUCK_S.
 * - slotshare has held it for IN_VAIN_S, although all of its limits have room.
 */
#include "base/macros.h"
#include "shm/monitor/mail/bound_usage.h"
#include "shm/monitor/mail/rows.h"

enum {
    STUCK_S = 45,    /* with the pause until mail is seen again, this is about a minute */
    IN_VAIN_S = 300, /* slotshare is at fault if it holds a class so long without a reason */
};

bool limits_would_hold_mail(const struct limits_view *limits) {
    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        /* This host has no share only because nobody has asked for one. */
        const bool is_unasked =
            bound->share == 0 && bound->waiting == 0 && bound->cluster_in_use < bound->limit;
        if (bound->is_closed || (!bound->admits && !is_unasked)) {
            return true;
        }
    }
    return false;
}

int64_t mail_stuck_s(int64_t due_since, int64_t delivery_at, int64_t seen_at, int64_t now_ms) {
    const int64_t since = MAX(due_since, delivery_at);
    if ((seen_at - since) / 1000 < STUCK_S) {
        return 0;
    }
    return (now_ms - since) / 1000;
}

/* Return whether a limit is a good reason to hold a message with so many recipients. */
static bool is_used_up(const struct bound *bound, unsigned recipients) {
    const int64_t left = (int64_t)bound->limit - bound_usage(bound) - bound->reserved;
    if (bound->limit < 0) {
        return false;
    }

    return bound_is_nearly_used(bound) || left < bound_cost_of_message(bound, recipients) ||
           bound_is_claimed(bound, recipients);
}

int64_t mail_held_in_vain_s(const struct mail_class_view *class, int64_t *room_since,
                            int64_t tried_at, int64_t held_at, int64_t now_ms) {
    /* Without a session, this host cannot use the room, and has a warning of its own. */
    const bool lacks_session = class->why.clustered && !class->why.session;

    bool is_in_vain = held_at != 0 && !lacks_session;
    for (unsigned i = 0; i < class->limits.count; i++) {
        is_in_vain &= !is_used_up(&class->limits.bound[i], class->recipients);
    }
    if (!is_in_vain) {
        *room_since = 0;
        return 0;
    }

    /* The time counts from when all limits had room, and begins again with each attempt. */
    if (*room_since == 0) {
        *room_since = now_ms;
    } else {
        *room_since = MAX(*room_since, tried_at);
    }

    if ((held_at - *room_since) / 1000 < IN_VAIN_S) {
        return 0;
    }
    return (now_ms - *room_since) / 1000;
}
