/* SPDX-License-Identifier: MIT */
#pragma once
/** The waits of clients of the line protocol. */
#include "tools/adapters/socket/line/line_protocol.h"

#define RETRY_UNKNOWN UINT64_MAX /* as retry_ms, which is when a rate limit may have capacity */

/** Return how long the request may still wait; 0: its time is over. */
int ms_until_deadline(const struct client *client);

/** After schedule_request_retry(): poll at the moment when a rate limit gets capacity. The
 * library's waiters do so, too, and would otherwise take all of it. */
void retry_no_later_than(struct service *service, uint64_t retry_ms);

/** End a wait of either kind. The caller must answer the client, or let it wait again. */
void end_wait(struct client *client);

/** Is a count with this result worth another try before the client's deadline? */
bool count_may_succeed_in_time(const struct client *client, int result, uint64_t retry_ms);
