/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Answer the Redis command CL.THROTTLE, with which KumoMTA checks a rate limit before each message.
 * It serves both slotshare's limits for messages and KumoMTA's own throttles.
 */
#include "tools/adapters/socket/kumomta/kumomta.h"

/** Answer CL.THROTTLE NAME BURST COUNT SECONDS QUANTITY: allow COUNT in SECONDS, and BURST + 1 at
 * once. This is the generic cell rate limit algorithm: each unit delays the time when the whole
 * burst is available again. */
void answer_cl_throttle(struct service *service, struct client *client, char **word);
