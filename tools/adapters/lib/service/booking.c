/* SPDX-License-Identifier: MIT */
/* Keep the sums of what this process has reserved in each rate limit. booking.h explains
 * reservations. */
#include "tools/adapters/lib/service/booking.h"

#include <stddef.h>

/* The sum of all reservations for each limit, by its hash. A collision only makes a message wait
 * until another one has been counted. */
enum { BUCKETS = 8192 };
static int64_t reserved[BUCKETS];

static int64_t reservations; /* the number of bookings that are reserved */

/* sign: 1 adds the booking to the sums, and -1 takes it out */
static void adjust_reserved_totals(const struct booking *booking, int64_t sign) {
    const int64_t bookings = booking_is_reserved(booking) ? 1 : 0;
    reservations += sign * bookings;

    for (unsigned i = 0; i < booking->count; i++) {
        const struct booked *part = &booking->part[i];
        const unsigned cost = part->counts_recipients ? booking->recipients : 1;
        reserved[part->bucket] += sign * cost;
    }
}

static bool booking_covers_limit(const struct booking *booking, const struct bound *bound) {
    if (booking == NULL) {
        return false;
    }

    for (unsigned i = 0; i < booking->count; i++) {
        if (booking->part[i].bucket == bound->id % BUCKETS) {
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
            reserved[bound->id % BUCKETS] + bound_cost_of_message(bound, recipients);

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
    return bound_counts_messages(bound) ? (int)reserved[bound->id % BUCKETS] : 0;
}

void booking_add_to_view(struct bound *bound, unsigned recipients) {
    const int taken = booking_reserved_in(bound);
    if (!bound->admits || taken <= 0 || bound_is_pace(bound)) {
        return;
    }

    if (taken + bound_cost_of_message(bound, recipients) > bound->share - bound->in_use) {
        bound->admits = false;
        bound->reserved = taken;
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
                (struct booked){.bucket = (uint16_t)(bound->id % BUCKETS),
                                .counts_recipients = bound->unit == SLOTSHARE_UNIT_RECIPIENTS,
                                .counts_accepted = bound_counts_accepted(bound)};
        }
    }
    adjust_reserved_totals(booking, 1);
}

void booking_keep_quotas(struct booking *booking) {
    struct booking kept = {.key = booking->key, .recipients = booking->recipients};
    for (unsigned i = 0; i < booking->count; i++) {
        if (booking->part[i].counts_accepted) {
            kept.part[kept.count++] = booking->part[i];
        }
    }

    booking_cancel(booking);
    if (kept.count > 0) {
        *booking = kept;
        adjust_reserved_totals(booking, 1);
    }
}

void booking_cancel(struct booking *booking) {
    adjust_reserved_totals(booking, -1);
    *booking = (struct booking){0};
}

int64_t booking_count(void) {
    return reservations;
}
