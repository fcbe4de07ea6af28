/* SPDX-License-Identifier: MIT */
/* Account for the first message of a flow under a rate limit for messages.
 *
 * Normally, a flow only gets a reservation with its slot (tools/adapters/lib/service/booking.h),
 * and its message is counted at MAIL. But a flow that waits for a rate limit does so in the
 * library's queue, which counts the message together with the slot. If this flow then sends
 * nothing, it leaves a "prepaid message", which the next flow under the same limits can use. A
 * prepaid message expires soon, because the rate limit dates it from the time of counting, not
 * from the time of sending. */
#include "shm/system/clock.h"
#include "tools/adapters/gate/flows/flow.h"

enum {
    PREPAID_MAX = 256,
    PREPAID_LIFE_MS = 3000,
    ANSWER_MS = 1000, /* how long an unanswered SYN keeps its reservation, or its count */
    MAIL_MS = 10000   /* how long an open connection without a MAIL keeps its reservation */
};

static struct prepaid_message {
    uint64_t key;    /* the `message_key` of the flow, which identifies its limits */
    int64_t paid_at; /* when its message was counted; 0: the row is free */
} prepaid_messages[PREPAID_MAX];
static int64_t all_expired_at; /* no prepaid message is valid after this */

/* ---- prepaid messages ---- */

static bool prepaid_message_is_usable(const struct prepaid_message *prepaid,
                                      const struct flow *flow, int64_t now) {
    return prepaid->paid_at != 0 && prepaid->key == flow->message_key &&
           now < prepaid->paid_at + PREPAID_LIFE_MS;
}

static struct prepaid_message *find_prepaid_message(const struct flow *flow) {
    const int64_t now = clock_ms();

    if (now >= all_expired_at) {
        return NULL;
    }
    for (size_t i = 0; i < PREPAID_MAX; i++) {
        if (prepaid_message_is_usable(&prepaid_messages[i], flow, now)) {
            return &prepaid_messages[i];
        }
    }
    return NULL;
}

bool first_message_can_use_prepaid(const struct flow *flow) {
    return flow->message_key != 0 && find_prepaid_message(flow) != NULL;
}

void first_message_use_prepaid(struct flow *flow) {
    struct prepaid_message *prepaid = find_prepaid_message(flow);
    if (prepaid == NULL) { /* it has just expired */
        flow->payment = PAYMENT_OWED;
        return;
    }

    flow->payment = PAYMENT_PAID;
    flow->paid_at = prepaid->paid_at;
    prepaid->paid_at = 0;
}

/* ---- the end of a booking ---- */

void first_message_mark_counted(struct flow *flow, enum flow_payment payment) {
    const bool was_owed = flow->payment == PAYMENT_OWED;

    booking_cancel(&flow->booking);
    flow->paid_at = 0;
    flow->payment = payment;

    if (was_owed && settings.mode->save != NULL) {
        settings.mode->save(flow);
    }
}

void first_message_cancel_reservation(struct flow *flow) {
    static size_t next; /* a ring, in which a new message replaces the oldest */

    booking_cancel(&flow->booking);
    if (flow->paid_at == 0) {
        return;
    }

    /* The message was counted but has not begun, so leave its count to another flow. */
    const size_t row = next % PREPAID_MAX;
    next++;
    prepaid_messages[row] =
        (struct prepaid_message){.key = flow->message_key, .paid_at = flow->paid_at};
    all_expired_at = clock_ms() + PREPAID_LIFE_MS;

    flow->paid_at = 0;
    flow->payment = PAYMENT_OWED;
    flow->is_dirty = true;
}

void first_message_expire_reservation(struct flow *flow, int64_t now) {
    const bool awaits_answer = flow->stage == FLOW_CONNECTING && flow->passed_at != 0;

    if (awaits_answer && now - flow->passed_at >= ANSWER_MS) {
        first_message_cancel_reservation(flow);
    } else if (now - flow->since >= MAIL_MS) {
        booking_cancel(&flow->booking);
    }
}
