/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Keep small messages from starving a large one that waits in Exim's queue.
 *
 * The rule is that of shm/wait/rate_claim.h: small messages pass until the large one would have
 * fitted without them, and then leave the capacity that it needs. But that claim lasts only while
 * its caller waits, and Exim comes back with its next queue run. So the service keeps these claims:
 * one for each limit of recipients, for the oldest message that it has refused.
 */
#include "tools/adapters/socket/base/request.h"

/** Make a claim on each limit that does not admit this request now, before it begins to wait. */
void large_message_note_request(struct service *service, const struct request *request);

/** Note that a request with these limits has got its slot. */
void large_message_note_slot(const struct request *request, const struct limits_view *limits);

/** Would this request use capacity that another message has claimed? */
bool large_message_must_yield(struct service *service, const struct request *request);
