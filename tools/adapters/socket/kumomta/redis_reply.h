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
