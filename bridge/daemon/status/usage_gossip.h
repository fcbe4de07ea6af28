/* SPDX-License-Identifier: MIT */
#pragma once
/** Gossip this node's usage, so that each node can show the totals of the cluster. */
#include "bridge/daemon/internal.h"

/** Send what is in use here, and update the sums over all members. */
void daemon_gossip_and_sum_usage(struct daemon *daemon);
void daemon_usage_receive(struct daemon *daemon, struct member *member,
                          const struct wire_totals *message);
