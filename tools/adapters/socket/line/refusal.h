/* SPDX-License-Identifier: MIT */
#pragma once
/** Refusals in the line protocol, and the hosts that refused mail waits for. */
#include "tools/adapters/socket/line/line_protocol.h"

/** Answer "waits". */
void answer_whether_recipient_waits(struct service *service, struct client *client);

/** Find the refusal after which this recipient's mail waits for a slot. NULL: none. */
struct refusal *find_awaited_host(struct service *service, const struct request *request);

/** Must the mail wait for another host? A delivery that is older than this process may have been
 * refused by the previous one, and could now get to a backup or fallback host. */
bool may_wait_for_other_host(struct service *service, const struct request *request);

/** Remember a refusal of "send" for as long as that of an attempt. The request is marked as an
 * attempt for that, so it must get its final answer next. */
void store_refusal_as_attempt(struct service *service, struct request *request);

/** Let the recipient's mail go on to the next host if the awaited one is down. Unlike an expired
 * refusal, this one still applies to the message's other recipients.
 * @param awaited  from find_awaited_host(); can be NULL */
void stop_awaiting_host(struct refusal *awaited, const struct request *request);

/** Let all refusals of the request's message expire. */
void forget_refusals_of_message(struct service *service, const struct request *request);

/** Answer why the limits cannot be asked. The answer "error" lets a client choose to deliver, so it
 * is only for a host without a segment and a configuration. Every other problem is a refusal, with
 * its reason. */
void answer_limits_unavailable(struct service *service, struct client *client, const char *refusal,
                               int result);

/** Answer "full", and add the ms after which the client should ask again, if they are known. */
void answer_limit_is_full(struct service *service, struct client *client, int result,
                          uint64_t retry_ms);

/** Answer a request that gets no slot, and remember the refusal. If the request has hooks, leave
 * all of that to them. */
void refuse_slot(struct service *service, struct client *client, int result, uint64_t retry_ms);
