/* SPDX-License-Identifier: MIT */
/* The first message of a flow. With its slot, a flow only gets a reservation
 * (tools/adapters/lib/service/booking.h), and its message is counted at MAIL. But a flow that waits
 * for a rate limit does so in the library's queue, which counts the message with the slot. If that
 * flow then sends nothing, its count becomes a credit for the next flow under the same limits. A
 * credit expires soon, because the limit takes the message for as old as its count. */
#include "shm/system/clock.h"
#include "tools/adapters/gate/flows/flow.h"

enum {
    CREDITS = 256,
    CREDIT_MS = 3000,
    ANSWER_MS = 1000, /* how long an unanswered SYN keeps its reservation, or its count */
    MAIL_MS = 10000   /* how long an open connection without a MAIL keeps its reservation */
};

static struct credit {
    uint64_t key;
    int64_t paid_at; /* when its message was counted; 0: the row is free */
} credits[CREDITS];
static int64_t credits_until; /* no credit is valid after this */

/* ---- credits ---- */

static bool credit_is_usable(const struct credit *credit, const struct flow *flow, int64_t now) {
    return credit->paid_at != 0 && credit->key == flow->message_key &&
           now < credit->paid_at + CREDIT_MS;
}

static struct credit *find_prepaid_message(const struct flow *flow) {
    const int64_t now = clock_ms();

    for (size_t i = 0; now < credits_until && i < CREDITS; i++) {
        if (credit_is_usable(&credits[i], flow, now)) {
            return &credits[i];
        }
    }
    return NULL;
}

bool prepaid_message_is_available(const struct flow *flow) {
    return flow->message_key != 0 && find_prepaid_message(flow) != NULL;
}

void use_prepaid_message(struct flow *flow) {
    struct credit *credit = find_prepaid_message(flow);
    if (credit == NULL) { /* the credit has just expired */
        flow->payment = PAYMENT_OWED;
        return;
    }

    flow->payment = PAYMENT_PAID;
    flow->paid_at = credit->paid_at;
    credit->paid_at = 0;
}

/* ---- the end of a booking ---- */

void mark_first_message_counted(struct flow *flow, enum flow_payment payment) {
    const bool was_owed = flow->payment == PAYMENT_OWED;

    booking_cancel(&flow->booking);
    flow->paid_at = 0;
    flow->payment = payment;

    if (was_owed && settings.mode->save != NULL) {
        settings.mode->save(flow);
    }
}

void cancel_first_message_reservation(struct flow *flow) {
    static size_t next; /* a ring, in which a new credit replaces the oldest */

    booking_cancel(&flow->booking);
    if (flow->paid_at == 0) {
        return;
    }

    /* The message was counted but has not begun, so leave its count to another flow. */
    credits[next++ % CREDITS] = (struct credit){.key = flow->message_key, .paid_at = flow->paid_at};
    credits_until = clock_ms() + CREDIT_MS;

    flow->paid_at = 0;
    flow->payment = PAYMENT_OWED;
    flow->is_dirty = true;
}

void expire_first_message_reservation(struct flow *flow, int64_t now) {
    const bool awaits_answer = flow->stage == FLOW_CONNECTING && flow->passed_at != 0;

    if (awaits_answer && now - flow->passed_at >= ANSWER_MS) {
        cancel_first_message_reservation(flow);
    } else if (now - flow->since >= MAIL_MS) {
        booking_cancel(&flow->booking);
    }
}
