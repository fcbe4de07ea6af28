/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Count a recipient in a dead domain for its sender, or keep it from bouncing.
 *
 * Such an address fails in a router, so no transport asks for it. But dnslookup expands its option
 * fail_defer_domains just before it gives up, and defers the address if that matches. Only the
 * sender's limits count the recipient, because no receiver hears of it. All that a delivery
 * bounces in this way is one message to them, as it causes one notice.
 */
#include "tools/adapters/exim/service/delivery.h"

/** Answer the event "dead": "ok" lets the recipient bounce. This can wait for a limit. */
void dead_domain_answer(struct service *service, struct client *client, const struct facts *facts,
                        struct parent *parent);

/** Would the sender's limits refuse such a recipient at once? */
bool dead_domain_has_no_room(struct service *service, const struct request *request);
