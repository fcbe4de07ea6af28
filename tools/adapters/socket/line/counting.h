/* SPDX-License-Identifier: MIT */
#pragma once
/** When the message of a request is counted, and by which limits. */
#include "tools/adapters/socket/line/line_protocol.h"

/** Decide when the message of a request for a slot is counted. Set client->cost, and client->limits
 * to the limits that must have room for it. */
enum counting choose_when_to_count_message(struct service *service, struct client *client,
                                           struct slotshare_connection to);

/** For COUNT_APART: is a short rate limit full? Then the request must wait without a slot, which
 * other mail can use. This also shows its demand to the bridge. */
bool attempt_awaits_rate(struct service *service, const struct client *client,
                         struct slotshare_connection to);

/** Count client->cost, for the sender of the request, or else for that of the lease.
 * @return as slotshare_count() */
int count_message_of_lease(struct service *service, const struct client *client,
                           struct lease *lease, uint64_t *retry_ms);

/** Count a message.
 * @param stage  a flag of enum slotshare_counting; 0: both stages
 * @return as slotshare_count() */
int count_stage(slotshare *handle, struct slotshare_connection to, unsigned recipients,
                int64_t stage, uint64_t *retry_ms);

/** Report to the request's hooks that client->cost is counted. */
void note_message_counted(struct service *service, const struct client *client);
