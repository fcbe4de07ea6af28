/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The rates that paces have learned, also of those that delay no mail now. This header is not
 * installed, and only the programs of the same release may call its function.
 */
#include <slotshare/slotshare.h>

struct slotshare_learned_rate {
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /**< that its pace belongs to */
    char host[SLOTSHARE_DOMAIN_MAX + 1];     /**< that has refused first; empty: unknown */
    unsigned
        per_minute; /**< messages that the receiver accepts from all hosts that share the pace */
};

/** Get the rate of the receiver of a connection. That of a sender's domain is not the receiver's.
 * @return whether one is known */
SLOTSHARE_API int slotshare_private_learned_rate(slotshare *handle,
                                                 const struct slotshare_connection *connection,
                                                 struct slotshare_learned_rate *out);
