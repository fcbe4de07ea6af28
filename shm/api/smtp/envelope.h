/* SPDX-License-Identifier: MIT */
#pragma once
/** A checked copy of a caller's struct slotshare_mail, with its names as counters have them. */
#include <stdbool.h>

#include <slotshare/smtp.h>

struct envelope {
    char identity[SLOTSHARE_BINDING_MAX + 1]; /**< binding, source address and sender: sender.h */
    char domain[SLOTSHARE_DOMAIN_MAX + 1];
    char host[SLOTSHARE_DOMAIN_MAX + 1];
    uint64_t message; /**< a hash of its name in the queue; 0: unknown */
    uint32_t age_s;
    unsigned flags;      /**< enum slotshare_mail_flag */
    unsigned recipients; /**< 0: unknown */
};

/** @return NULL; or what is wrong, and then *out is unchanged */
const char *envelope_read(struct envelope *out, const struct slotshare_mail *mail);

static inline struct slotshare_connection envelope_names(const struct envelope *envelope) {
    return (struct slotshare_connection){envelope->identity, envelope->domain, envelope->host};
}

enum envelope_limits { LIMITS_OF_CONNECTION, LIMITS_OF_MESSAGE };

/** Return whether the same counters limit both. */
bool envelope_shares_limits(const slotshare *handle, enum envelope_limits which,
                            const struct envelope *a, const struct envelope *b);
