/* SPDX-License-Identifier: MIT */
#pragma once
/** Changes that come with time, not from an operator. change_gossip.c proposes and sends them. */
#include "bridge/daemon/internal.h"

/** Let the next configuration fill the quarantined parts of rate limits that the core has cleared.
 * The coordinator grants these parts already, so there is no hurry. A proposal would cap the shares
 * until its commit, so make none while a member is silent, or just after a drain, when its host may
 * be about to go down. @return false: it is not time. */
bool daemon_end_quarantines(struct daemon *daemon);

/** End the overrides whose time is over. They stay in the list.
 * @return true: at least one has ended */
bool daemon_end_expired_overrides(struct daemon *daemon);

/** Return the new day that all members shall use for warm_up, if this node is the coordinator. A
 * higher limit is then agreed like any other. Between two commits, each day is returned only once.
 * @return 0: there is none */
uint32_t daemon_next_warm_up_day(struct daemon *daemon);

/** Advance the minute of the runtime changes, and have the ceiling renewed if it is outdated.
 * @return true: a new proposal is needed, because other `hours` are open than in the last one */
bool daemon_advance_clock_for_opening_hours(struct daemon *daemon);
