/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Receipts for what quotas have counted, and their refund (shm/table/rate_window.h, rules 5 to 8).
 * This header is not installed, and only the services of the same release may call its functions.
 */
#include <slotshare/slotshare.h>

/** The receipt of one quota. To refund only a part, lower `count`. */
struct counted_events {
    uint64_t start; /**< the number of the first event, or a lower one */
    uint32_t index; /**< of the counter */
    uint32_t count;
};

/** The receipts of one message. */
struct counted {
    uint64_t handle; /**< the serial number of the handle that has counted it */
    uint32_t quotas; /**< the entries of `in` */
    struct counted_events in[SLOTSHARE_LIMITS_MAX];
    /** The window of in[i] if that is of a sender's quota, and otherwise 0. */
    uint32_t sender_seconds[SLOTSHARE_LIMITS_MAX];
};

/** Return what becomes of an event's number when other events of its counter are refunded. */
static inline uint64_t number_after_refund(uint64_t number, struct counted_events refund) {
    if (number <= refund.start) {
        return number + refund.count;
    }
    const uint64_t end = refund.start + refund.count;
    return number < end ? end : number;
}

/** Take the receipts for the quotas of messages and recipients. Call it right after this thread's
 * slotshare_count(), slotshare_acquire_for() or slotshare_queue_next() has succeeded, because its
 * next look-up of counters drops them. */
SLOTSHARE_API void slotshare_private_take_counted(slotshare *handle, struct counted *out);

/** Refund events, at most once, and wake the quota's waiters.
 * @param serial  counted.handle; with that of another handle, nothing happens */
SLOTSHARE_API void slotshare_private_refund(slotshare *handle, uint64_t serial,
                                            struct counted_events refund);
