/* SPDX-License-Identifier: MIT */
#pragma once
/** The part of snapshot_read() that is about mail. */
#include "shm/monitor/snapshot.h"

/** Set `mail`. Call it when the rest of the snapshot is read. */
void snapshot_read_mail_queue_table(struct snapshot *snapshot, slotshare *handle);

/** Set `unserved_quota` if this counter of a rate limit is one. */
void snapshot_flag_quota_without_bridge(struct snapshot *snapshot, slotshare *handle,
                                        const char *counter, int64_t window_s);

/** Does the sender of this counter flood? Where nobody reports a queue, refusals stand for the mail
 * that waits. */
bool snapshot_shows_unreported_flood(const struct snapshot *snapshot,
                                     const struct slotshare_counter_stat *stat);
