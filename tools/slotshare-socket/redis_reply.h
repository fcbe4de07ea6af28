/* SPDX-License-Identifier: MIT */
#pragma once
/** Answers in RESP, the protocol of Redis. */
#include "tools/slotshare-socket/service.h"

static inline void append_number(struct client *client, double value) {
    client_append(client, ":%.0f\r\n", value);
}

static inline void append_error(struct client *client, const char *text) {
    client_append(client, "-ERR %s\r\n", text);
}
