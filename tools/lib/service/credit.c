/* SPDX-License-Identifier: MIT */
#include "tools/lib/service/credit.h"

#include "base/macros.h"
#include "tools/lib/service/late_mail.h"

struct quotas {
    uint64_t key; /* 0: there are none */
    int64_t shortest_ms;
    bool count_batches;
};

static struct quotas quotas_of(const struct limits_view *limits) {
    struct quotas quotas = {0};
    for (const struct bound *at = limits->bound; at < limits->bound + limits->count; at++) {
        if (!bound_counts_accepted(at)) {
            continue;
        }
        if (quotas.key == 0 || at->window_ms < quotas.shortest_ms) {
            quotas.shortest_ms = at->window_ms;
        }
        quotas.key = (quotas.key + at->id) | 1;
        quotas.count_batches |= at->unit == SLOTSHARE_UNIT_MESSAGES;
    }
    return quotas;
}

/* Other members and a restarted holder know no late mail, so a receiver could get too much. */
bool credit_applies_to(const struct bound *bound) {
    return bound_counts_accepted(bound) && bound_is_by_sender(bound);
}

uint64_t credit_key(const struct limits_view *limits) {
    return quotas_of(limits).key;
}

int64_t credit_expires_at(const struct credit *credit, const struct limits_view *limits) {
    return credit->paid_at + quotas_of(limits).shortest_ms;
}

bool credit_is_valid(const struct credit *credit, const struct limits_view *limits, int64_t now) {
    if (credit->paid.recipients == 0 || credit->quotas != credit_key(limits)) {
        return false;
    }
    return now < credit_expires_at(credit, limits);
}

bool credit_covers(const struct credit *credit, const struct limits_view *limits,
                   struct volume needed, int64_t now) {
    if (!credit_is_valid(credit, limits, now) || limits_find_closed(limits) != NULL) {
        return false;
    }
    if (quotas_of(limits).count_batches && needed.batches > credit->paid.batches) {
        return false;
    }
    return needed.recipients <= credit->paid.recipients;
}

void credit_add(struct credit *credit, const struct limits_view *limits, unsigned recipients,
                int64_t counted_at, int64_t now) {
    if (!credit_is_valid(credit, limits, now)) {
        *credit = (struct credit){.quotas = credit_key(limits), .paid_at = counted_at};
    }

    credit->paid_at = MIN(credit->paid_at, counted_at);
    credit->paid.batches++;
    credit->paid.recipients += recipients;
}

bool credit_note_accepted(const struct limits_view *limits, struct volume accepted, int64_t paid_at,
                          int64_t now) {
    bool has_room = true;
    for (const struct bound *at = limits->bound; at < limits->bound + limits->count; at++) {
        const unsigned cost =
            at->unit == SLOTSHARE_UNIT_RECIPIENTS ? accepted.recipients : accepted.batches;
        if (credit_applies_to(at) && cost > 0) {
            has_room &= late_mail_note(at, paid_at, cost, now);
        }
    }
    return has_room;
}
