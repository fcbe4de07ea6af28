/* SPDX-License-Identifier: MIT */
#pragma once
/** What the two sides of a hand-over share, and what hand_over.c calls in hand_over_heir.c. */
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/internal.h"

/** The counters that one step of either side visits. */
enum { PIECE_COUNTERS = 8192 };

static inline bool holds_shares(const struct conf *conf, const char *node) {
    const struct conf_member *member = conf_member_find(conf, node);
    return member != NULL && conf_member_holds_shares(member);
}

static inline void hand_over_send(struct daemon *daemon, const struct wire_hand_over *message) {
    daemon_broadcast_to_members(
        daemon, &(struct wire_message){.kind = WIRE_HAND_OVER, .hand_over = *message});
}

/** Rule 54: the heir adds the usage of a leaving member to its own, and stores it. Only then does
 * its answer say that the hand-over is complete. */
void hand_over_on_piece(struct daemon *daemon, const struct member *from,
                        const struct wire_hand_over *piece);

/** Rule 62: before the coordinator commits the removal of a dead member, it adds what that member
 * has borrowed to its own usage, and stores it. */
void hand_over_inherit_from_dead(struct daemon *daemon);
