/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Track the receivers that block all mail from a sender on this host. The table is only for
 * monitoring (slotshare_stat_blocked()) and affects no limit, so a row that is torn by concurrent
 * writers or by a kill does no harm.
 */
#include "shm/segment/segment.h"

/** Record a blocking reply with the names of its connection. The table keeps the most recent
 * receivers. */
void blocking_receiver_record(const struct segment *segment,
                              const struct slotshare_connection *connection, const char *reply);

/** Remove a receiver that has accepted mail from the binding and address that it blocked last.
 * @return as slotshare_report_for() */
int blocking_receiver_forget(const struct segment *segment,
                             const struct slotshare_connection *connection);
