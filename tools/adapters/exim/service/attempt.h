/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Make one outcome of the events about a batch. Its transport reports deferrals, for each host or
 * recipient. When that has ended, the parent reports each delivered or failed recipient, but does
 * not say of which batch. So an attempt is accepted with the first delivered recipient that it can
 * have had. The other attempts are recorded when the parent ends.
 */
#include "tools/adapters/exim/service/delivery.h"

/** The client is a transport that turns to a host. */
void attempt_note_host(struct service *service, const struct client *client,
                       const struct facts *facts);

/** The host has greeted the transport. */
void attempt_note_greeting(const struct service *service, const struct client *client);

/** A limit has refused the transport its host. */
void attempt_note_refusal(const struct service *service, const struct client *client);

/** Note an event about a failure that no limit has caused. */
void attempt_note_failure(const struct service *service, const struct client *client,
                          const char *event);

/** Note a delivered recipient. */
void attempt_note_delivery(struct service *service, const struct request *request);

/** Record and free the remaining attempts of a parent. */
void attempts_finish(struct service *service, struct parent *parent);

/** Before a refused recipient is noted: can a host accept others of its batch, or has it done so?
 * @param is_bounce  the parent reports a bounce */
bool attempt_has_other_recipients(const struct service *service, const struct client *client,
                                  bool is_bounce);
