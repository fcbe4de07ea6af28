/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Tell the tally of senders (sender_tally.h) what becomes of Exim's recipients.
 *
 * Exim says only during routing, and for the first address of a batch, whether an address is
 * forwarded. So the part remembers that for the later events of its delivery.
 */
#include "shm/monitor/mail/sender_figures.h"
#include "tools/adapters/exim/service/delivery.h"

/** Note whether the sender has chosen the routed address of this request. */
void fates_note_origin(struct part *part, const struct facts *facts);

/** Note one of Exim's events msg:*.
 * @param was_refused  one of our limits has caused its failure */
void fates_note_event(struct service *service, const struct client *client,
                      const struct facts *facts, bool was_refused);

/** A limit has left recipients in the queue. @param fate  FATE_HELD or FATE_HELD_NO_DOMAIN */
void fates_note_held(struct service *service, const struct request *request, enum fate fate,
                     unsigned recipients);

/** The recipient of this request bounces, because its domain does not exist. */
void fates_note_dead_domain(const struct request *request);
