/* SPDX-License-Identifier: MIT */
#pragma once
/** The part of snapshot_read() that is about mail. */
#include "shm/monitor/snapshot.h"

/** Set `mail`, `closes_all` and, from the reports, `unserved_quota`. Call it when the rest of the
 * snapshot is read. */
void snapshot_read_mail_queue_table(struct snapshot *snapshot, slotshare *handle);

/** Store the name of a rate limit's counter in `unserved_quota`, if it is a quota that admits no
 * mail because this single host runs no bridge. The first such counter stays. */
void snapshot_flag_quota_without_bridge(struct snapshot *snapshot, slotshare *handle,
                                        const char *counter, int64_t window_s);

/** Does the sender of this counter flood? Where nobody reports a queue, refusals stand for the mail
 * that waits. */
bool snapshot_shows_unreported_flood(const struct snapshot *snapshot,
                                     const struct slotshare_counter_stat *stat);

/** Return whether nine tenths of a quota of a day or more are used. That of a sender never is low.
 */
bool snapshot_quota_is_low(const struct slotshare_counter_stat *stat);
