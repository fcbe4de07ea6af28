/* SPDX-License-Identifier: MIT */
#pragma once
/** Count a message, with options that only the library itself has. */
#include "include/private/counted.h"

/** Flags in addition to enum slotshare_counting. */
enum {
    /** Refuse and request shares as a count would, but count nothing, and ignore the pace. */
    COUNT_ONLY_CHECK = 16,
    /** Return a short *retry_ms if the cluster has capacity, or soon will, so that a larger share
       may come. */
    COUNT_EXPECT_SHARE = 32,
};

enum { ROOM_SOON_MS = 3000 }; /**< an exhausted rate per second has room by then */

/** As slotshare_count(), for valid arguments. */
int message_count(slotshare *handle, const struct slotshare_connection *connection,
                  unsigned recipients, unsigned what, uint64_t *retry_ms);

/** Of the receipts in a copy of thread.counted, refund those of receivers' quotas. */
void message_refund_receiver(slotshare *handle, const struct counted *counted);
