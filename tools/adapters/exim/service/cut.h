/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Send a part (delivery.h) in several deliveries if it has more recipients than a limit ever
 * admits.
 *
 * max_rcpt is the same for all mail, and changes only with Exim's files. So it cannot serve one
 * sender's limit, an override, or a limit that another member has pushed. But Exim asks about each
 * address before it routes that, and a held address just stays in the queue. So once a batch has
 * been too large, each delivery routes only a *window* of as many addresses as the limits admit.
 *
 * Exim does not name the address. It also asks about those of an alias that are delivered already,
 * and about those that a receiver keeps deferring. So the window moves on whenever a delivery has
 * achieved nothing although no limit has stopped it. After the last address, one delivery is not
 * cut, because Exim is done with an alias only when it has seen all of its addresses.
 */
#include "tools/adapters/exim/service/delivery.h"

/** Note that a limit never admits the batch of this part to this host, which can be NULL.
 * @return whether that is news, so that the next delivery will be the first to be cut */
bool cut_note_oversized(struct part *part, const char *host);

/** Note that a new delivery begins, before the part forgets the last one. */
void cut_begin_delivery(struct part *part);

/** Count one more address of the delivery.
 * @param request  for the part's last host
 * @return whether it is outside of the window */
bool cut_holds_address(struct service *service, const struct request *request, struct part *part);
