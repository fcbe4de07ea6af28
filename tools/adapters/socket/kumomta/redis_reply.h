/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Format replies in RESP, the wire protocol of Redis.
 */
#include "tools/adapters/socket/kumomta/kumomta.h"

static inline void redis_append_number(struct client *client, double value) {
    client_append(client, ":%.0f\r\n", value);
}

static inline void redis_append_error(struct client *client, const char *text) {
    client_append(client, "-ERR %s\r\n", text);
}

/** Refuse a request for a lease. KumoMTA takes any number for a refusal, and asks again after 3 s.
 */
static inline void redis_append_lease_refusal(struct client *client) {
    redis_append_number(client, 1);
}
