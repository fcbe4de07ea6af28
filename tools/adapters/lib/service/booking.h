/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Reserve a message in the rate limits before its connection opens, and count it only when it is
 * really sent.
 *
 * Many connections carry no message: an attempt at an unreachable address, a refused greeting, a
 * health check. Counting with the slot would waste the rate on these. But a connection should not
 * open while its message could not leave. So the holder reserves the capacity with the slot, and
 * cancels the reservation when it counts the message, or when none comes in time.
 *
 * Example: 10 messages a minute, and a host with an unreachable IPv6 address. Each message takes a
 * slot for IPv6, fails, connects by IPv4, and is counted there. So 10 messages leave, and not 5.
 *
 * A holder that sees the replies to RCPT TO counts in two stages, so that retries use up no quota.
 * Before MAIL FROM, it counts with SLOTSHARE_COUNT_ATTEMPT and calls booking_keep_quotas(). Before
 * the content leaves, it counts the accepted recipients with SLOTSHARE_COUNT_ACCEPTED, and cancels.
 * If that count is refused, the content must not leave.
 *
 * Reservations are private to the process, which must use them from one thread. Another process can
 * take the capacity meanwhile. That can cost a connection, but exceeds no limit.
 */
#include "shm/monitor/mail/limits.h"

/** The reservation of one message. All 0: there is none. Cancel it before freeing it. */
struct booking {
    uint64_t key;        /**< the message_key of its limits */
    unsigned recipients; /**< the recipients of the message; 0: nothing is reserved */
    unsigned count;      /**< the entries of `part`, one for each limit */
    struct booked {
        uint16_t bucket;        /**< where the reservations of its limit are added up */
        bool counts_recipients; /**< the limit counts recipients, and not messages */
        bool counts_accepted;   /**< the limit counts only mail that a receiver has accepted */
        bool is_by_sender;
    } part[SLOTSHARE_LIMITS_MAX];
};

/** Find a limit whose capacity does not suffice for a message, besides what this process has
 * reserved. own: the message's booking so far; NULL: none
 * @return NULL: the message can be reserved */
const struct bound *booking_find_exhausted_limit(const struct booking *own,
                                                 const struct limits_view *limits,
                                                 unsigned recipients);

/** Return how much of a limit this process has reserved. */
int booking_reserved_in(const struct bound *bound);

/** Change the snapshot of a limit so that it refuses a message which would fit without the
 * reservations. Nobody knows when those end, so the time to retry becomes a whole window. */
void booking_add_to_view(struct bound *bound, unsigned recipients);

/** Reserve a message with at least one recipient, in place of what the booking has had. */
void booking_reserve(struct booking *booking, const struct limits_view *limits,
                     unsigned recipients);

/** The attempt is counted: keep only the reservations in limits that count accepted mail. Without
 * such a limit, nothing stays reserved. */
void booking_keep_quotas(struct booking *booking);

/** The sender's quotas have counted the message: keep only the other reservations. */
void booking_omit_sender_quotas(struct booking *booking);

/** End the reservation, if there is one. */
void booking_cancel(struct booking *booking);

/** Return how many bookings of this process are reserved, for a check that none has leaked. */
int64_t booking_count(void);

static inline bool booking_is_reserved(const struct booking *booking) {
    return booking->recipients != 0;
}
