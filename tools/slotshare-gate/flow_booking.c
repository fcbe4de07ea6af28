/* SPDX-License-Identifier: MIT */
/*
 * Reserve rate-limit capacity for the first message of a connection, and count that message only
 * when it is really sent.
 *
 * Many connections carry none: an attempt at an unreachable IPv6 address, the loser of happy
 * eyeballs, a health check. But a connection should not open while its message could not leave.
 *
 * So with its slot, a flow only gets a reservation inside the gate, and its message is counted at
 * MAIL. But a flow that waits for a rate limit does so in the library's queue, which counts the
 * message with the slot. If that flow then sends nothing, its count becomes a credit for the next
 * flow under the same limits. A credit expires soon, because the limit takes the message for as old
 * as its count.
 *
 * Example: 10 messages a minute, 30 programs, and IPv6 is refused. 10 messages leave, and not 5. */
#include "shm/system/clock.h"
#include "tools/slotshare-gate/flow.h"

enum {
    BUCKETS = 8192, /* a collision only makes a flow wait for another one's MAIL */
    CREDITS = 256,
    CREDIT_MS = 3000,
    ANSWER_MS = 1000, /* a SYN without an answer keeps its booking for so long */
    MAIL_MS = 10000   /* and an open connection its reservation */
};

static int32_t reserved[BUCKETS];

static struct credit {
    uint64_t key;
    int64_t paid_at; /* 0: none */
} credits[CREDITS];
static int64_t credits_until; /* no credit is valid after this */

/* ---- reservations ---- */

bool rate_limits_can_reserve_message(const struct message_rates *rates) {
    for (uint32_t i = 0; i < rates->count; i++) {
        const int32_t count = reserved[rates->rate[i].counter % BUCKETS];
        if (count > 0 && count >= rates->rate[i].room) {
            return false;
        }
    }
    return true;
}

void reserve_first_message(struct flow *flow, const struct message_rates *rates) {
    struct booking *booking = &flow->booking;
    flow->payment = PAYMENT_OWED;
    for (booking->count = 0; booking->count < rates->count; booking->count++) {
        booking->bucket[booking->count] = rates->rate[booking->count].counter % BUCKETS;
        reserved[booking->bucket[booking->count]]++;
    }
}

static void cancel_reservation(struct booking *booking) {
    while (booking->count > 0) {
        reserved[booking->bucket[--booking->count]]--;
    }
}

/* ---- credits ---- */

static struct credit *find_prepaid_message(const struct flow *flow) {
    const int64_t now = clock_ms();
    for (size_t i = 0; now < credits_until && i < CREDITS; i++) {
        if (credits[i].paid_at != 0 && credits[i].key == flow->booking.key &&
            now < credits[i].paid_at + CREDIT_MS) {
            return &credits[i];
        }
    }
    return NULL;
}

bool prepaid_message_is_available(const struct flow *flow) {
    return flow->booking.key != 0 && find_prepaid_message(flow) != NULL;
}

void use_prepaid_message(struct flow *flow) {
    struct credit *credit = find_prepaid_message(flow);
    flow->payment = credit != NULL ? PAYMENT_PAID : PAYMENT_OWED; /* or it has just expired */
    if (credit != NULL) {
        flow->booking.paid_at = credit->paid_at;
        credit->paid_at = 0;
    }
}

/* ---- the end of a booking ---- */

void mark_first_message_counted(struct flow *flow, enum flow_payment payment) {
    const bool was_owed = flow->payment == PAYMENT_OWED;
    cancel_reservation(&flow->booking);
    flow->booking.paid_at = 0;
    flow->payment = payment;
    if (was_owed && settings.mode->save != NULL) {
        settings.mode->save(flow);
    }
}

void cancel_first_message_reservation(struct flow *flow) {
    static size_t next; /* a ring, in which a new credit replaces the oldest */
    struct booking *booking = &flow->booking;
    cancel_reservation(booking);
    if (booking->paid_at != 0) {
        credits[next++ % CREDITS] = (struct credit){booking->key, booking->paid_at};
        credits_until = clock_ms() + CREDIT_MS;
        booking->paid_at = 0;
        flow->payment = PAYMENT_OWED;
        flow->is_dirty = true;
    }
}

void expire_first_message_reservation(struct flow *flow, int64_t now) {
    if (flow->stage == FLOW_CONNECTING && flow->passed_at != 0 &&
        now - flow->passed_at >= ANSWER_MS) {
        cancel_first_message_reservation(flow);
    } else if (now - flow->since >= MAIL_MS) {
        cancel_reservation(&flow->booking);
    }
}
