/* SPDX-License-Identifier: MIT */
/* Keep the sums of what this process has reserved in each rate limit.
 *
 * A *booking* is the reservation of one message, which has a slot but has not been counted yet. It
 * has one *part* for each limit that counts messages or recipients. A `struct bound` is a snapshot
 * of such a limit. Another message fits if the limit's share, less what is in use, covers its cost
 * and the sum of the reservations.
 *
 * Each sum always equals the costs of the parts in its bucket. So a booking is taken out of the
 * sums before it changes, and is added again afterwards. */
#include "tools/adapters/lib/service/booking.h"

#include <stddef.h>

/* The sum of all reservations for each limit, in a bucket that the hash of its name selects. A
 * collision can make a message wait until another one has been counted. It can also make a booking
 * seem to cover a limit that it does not: see booking_covers_limit(). */
enum { BUCKETS = 8192 };
_Static_assert(BUCKETS - 1 <= UINT16_MAX, "struct booked stores a bucket in 16 bits");
static int64_t reserved_sums[BUCKETS];

static int64_t reserved_bookings; /* the number of bookings that are reserved */

enum { ADD_TO_SUMS = 1, TAKE_FROM_SUMS = -1 };

static uint64_t bucket_of(const struct bound *bound) {
    return bound->id % BUCKETS;
}

/* @param sign  ADD_TO_SUMS or TAKE_FROM_SUMS */
static void adjust_sums(const struct booking *booking, int64_t sign) {
    const int64_t bookings = booking_is_reserved(booking) ? 1 : 0;
    reserved_bookings += sign * bookings;

    for (unsigned i = 0; i < booking->count; i++) {
        const struct booked *part = &booking->part[i];
        const unsigned cost = part->counts_recipients ? booking->recipients : 1;
        reserved_sums[part->bucket] += sign * cost;
    }
}

/* Has the booking, which can be NULL, already reserved its message in this limit? */
static bool booking_covers_limit(const struct booking *booking, const struct bound *bound) {
    if (booking == NULL) {
        return false;
    }

    for (unsigned i = 0; i < booking->count; i++) {
        if (booking->part[i].bucket == bucket_of(bound)) {
            return true;
        }
    }
    return false;
}

const struct bound *booking_find_exhausted_limit(const struct booking *own,
                                                 const struct limits_view *limits,
                                                 unsigned recipients) {
    for (unsigned i = 0; i < limits->count; i++) {
        const struct bound *bound = &limits->bound[i];
        const int64_t needed =
            reserved_sums[bucket_of(bound)] + bound_cost_of_message(bound, recipients);

        if (!bound_counts_messages(bound) || booking_covers_limit(own, bound)) {
            continue;
        }
        if (needed > bound->share - bound->in_use) {
            return bound;
        }
    }
    return NULL;
}

int booking_reserved_in(const struct bound *bound) {
    return bound_counts_messages(bound) ? (int)reserved_sums[bucket_of(bound)] : 0;
}

void booking_add_to_view(struct bound *bound, unsigned recipients) {
    const int reserved = booking_reserved_in(bound);
    if (!bound->admits || reserved <= 0 || bound_is_pace(bound)) {
        return;
    }

    if (reserved + bound_cost_of_message(bound, recipients) > bound->share - bound->in_use) {
        bound->admits = false;
        bound->reserved = reserved;
        bound->retry_ms = bound->window_ms;
    }
}

void booking_reserve(struct booking *booking, const struct limits_view *limits,
                     unsigned recipients) {
    booking_cancel(booking);
    booking->key = limits->message_key;
    booking->recipients = recipients;

    for (unsigned i = 0; i < limits->count; i++) {
        const struct bound *bound = &limits->bound[i];
        if (bound_counts_messages(bound)) {
            booking->part[booking->count++] =
                (struct booked){.bucket = (uint16_t)bucket_of(bound),
                                .counts_recipients = bound->unit == SLOTSHARE_UNIT_RECIPIENTS,
                                .counts_accepted = bound_counts_accepted(bound),
                                .is_by_sender = bound_is_by_sender(bound)};
        }
    }
    adjust_sums(booking, ADD_TO_SUMS);
}

static void keep_parts(struct booking *booking, bool (*keeps)(const struct booked *part)) {
    struct booking kept = {.key = booking->key, .recipients = booking->recipients};
    for (unsigned i = 0; i < booking->count; i++) {
        if (keeps(&booking->part[i])) {
            kept.part[kept.count++] = booking->part[i];
        }
    }

    booking_cancel(booking);
    if (kept.count > 0) {
        *booking = kept;
        adjust_sums(booking, ADD_TO_SUMS);
    }
}

static bool is_quota(const struct booked *part) {
    return part->counts_accepted;
}

static bool is_no_sender_quota(const struct booked *part) {
    return !part->counts_accepted || !part->is_by_sender;
}

void booking_keep_quotas(struct booking *booking) {
    keep_parts(booking, is_quota);
}

void booking_omit_sender_quotas(struct booking *booking) {
    keep_parts(booking, is_no_sender_quota);
}

void booking_cancel(struct booking *booking) {
    adjust_sums(booking, TAKE_FROM_SUMS);
    *booking = (struct booking){0};
}

int64_t booking_count(void) {
    return reserved_bookings;
}
