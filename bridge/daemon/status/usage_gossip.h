/* SPDX-License-Identifier: MIT */
#pragma once
/** Gossip this node's usage, so that each node can show the totals of the cluster. */
#include "bridge/daemon/internal.h"

/** Do one step of sending what is in use here, and of updating the sums over all members. Call this
 * again at the time that it sets in daemon->next.totals. */
void daemon_gossip_and_sum_usage(struct daemon *daemon);

/** Store the usage, the health reports and the time that a member has sent. */
void daemon_usage_receive(struct daemon *daemon, struct member *member,
                          const struct wire_totals *message);

/** Return whether a member holds no shares under the promised or committed configuration. Its last
 * report can still have usage that its heir's has, too (hand_over.h). */
bool member_hands_over_quotas(const struct daemon *daemon, const struct member *member);
