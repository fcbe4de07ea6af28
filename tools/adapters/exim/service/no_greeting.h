/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Count a batch for its sender if a host rejects it in place of the greeting.
 *
 * A message is reserved with its slot, and counted at the greeting (booking.h). If the last host
 * answers 554 instead, all recipients bounce. Exim reports that as msg:defer, but only after
 * tcp:close, when other mail would have taken the capacity. So a connection that closes ungreeted
 * passes its booking on to the transport, until the reply is known.
 */
#include "tools/adapters/exim/service/delivery.h"

/** At tcp:close, take over the booking of the client's lease if no host has greeted. */
void no_greeting_note_close(struct service *service, const struct client *client,
                            struct transport *transport);

/** Count or cancel the booking, if this event of the transport decides. The client has its answer,
 * but can be kept waiting. */
void no_greeting_note_failure(struct service *service, struct client *client,
                              const struct facts *facts, struct transport *transport);

/** The transport goes to another host, or has ended. */
void no_greeting_cancel(struct transport *transport);
