/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Charge a message to its sender's quotas once, however often a receiver defers it.
 *
 * A count cannot be taken back. So what the quotas have counted and no receiver has accepted stays
 * with the message as its *credit*, and pays for its next attempts under the same quotas. It
 * expires with the shortest of their windows. Windows of up to a minute count each attempt.
 *
 * Invariant: no more has been accepted than counted. A forgotten credit only makes its mail count
 * again. late_mail.h keeps the windows exact. All times are in ms of the holder's clock.
 */
#include "shm/monitor/mail/limits.h"

/** Some batches. Each is a message to its receiver. */
struct volume {
    unsigned batches, recipients;
};

/** All 0: there is none. */
struct credit {
    uint64_t quotas; /**< credit_key() of the limits that have counted `paid` */
    struct volume paid;
    int64_t paid_at; /**< when the oldest of that was counted */
};

/** Can credit pay for this limit? */
bool credit_applies_to(const struct bound *bound);

/** Identify the quotas among these limits; 0: there are none. */
uint64_t credit_key(const struct limits_view *limits);

int64_t credit_expires_at(const struct credit *credit, const struct limits_view *limits);
bool credit_is_valid(const struct credit *credit, const struct limits_view *limits, int64_t now);

/** Does it pay for all of that? It never opens a closed limit. */
bool credit_covers(const struct credit *credit, const struct limits_view *limits,
                   struct volume needed, int64_t now);

/** Add a batch that the quotas have counted. It replaces a credit that is not valid. */
void credit_add(struct credit *credit, const struct limits_view *limits, unsigned recipients,
                int64_t counted_at, int64_t now);

/** A receiver has accepted mail on a credit from that time.
 * @return false: tell the operator CREDIT_OVERFLOW */
bool credit_note_accepted(const struct limits_view *limits, struct volume accepted, int64_t paid_at,
                          int64_t now);

#define CREDIT_OVERFLOW "too many quotas have had retries, so one may admit further mail too early"
