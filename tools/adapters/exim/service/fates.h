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

/** Exim begins with one more address of this part. */
void fates_note_tried(struct part *part, const struct request *request);

/** Note one of Exim's events msg:*.
 * @param was_refused  one of our limits has caused its failure */
void fates_note_event(const struct client *client, const struct facts *facts, bool was_refused);

/** The domain of this request's recipient does not exist, and a limit defers the bounce. */
void fates_note_held_bounce(const struct request *request);

/** The recipient of this request bounces, because its domain does not exist. */
void fates_note_dead_domain(const struct request *request);
