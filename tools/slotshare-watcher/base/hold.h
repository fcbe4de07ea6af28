/* SPDX-License-Identifier: MIT */
#pragma once
/** A *hold* records why the watcher has made a message wait. Only the code that does so knows the
 * message's size, its credit and the reservations, so the report shows its record. No record keeps
 * mail waiting: each decision takes a new snapshot. */
#include "shm/monitor/mail/limits.h"

struct hold {
    int64_t at; /**< when it was recorded; 0: nothing is held */
    uint64_t
        limit; /**< the id of the limit or pace; 0: something else, such as a failing next hop */
    int64_t until; /**< when that is expected to admit the message */
    unsigned recipients;
    int reserved; /**< as in struct bound */
};

/** A quota that waits for the bridge to store more of it is not full, so it is not named. */
static inline struct hold hold_by_limit(const struct bound *bound, unsigned recipients,
                                        int64_t at) {
    const bool is_storing = (bound->flags & SLOTSHARE_DETAIL_NOT_STORED) != 0;
    return (struct hold){at, is_storing ? 0 : bound->id, at + bound->retry_ms, recipients,
                         bound->reserved};
}
