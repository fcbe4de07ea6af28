/* SPDX-License-Identifier: MIT */
#pragma once
/** The request "look", and the bound on waiters. */
#include "tools/adapters/socket/line/line_protocol.h"

/** Answer "look". */
void answer_slot_availability_query(struct service *service, struct client *client);

/** Return how many wait for a limit: by the library's count, or by that of this service's clients
 * if that is higher. */
int count_clients_waiting_for_limit(const struct service *service,
                                    const struct slotshare_limit *limit);

/** Do at least as many clients wait for the refusing limit as this request tolerates? Only mail
 * that waits gets its turn, so a campaign in Exim must leave room for the new mail of others. That
 * mail tolerates twice as many while few waiters have the same turn. */
bool has_too_many_waiters(const struct service *service, const struct request *request,
                          const struct slotshare_explanation *why);
