/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Fill free slots with the mail that a limit has left in Exim's queue, where a runner would send it
 * one message at a time.
 *
 * The service runs nothing. It answers a delivery with the IDs of such messages, and that process
 * of Exim runs `exim -q ID ID` for each (slotshare.main). So starts are clocked by deliveries, as
 * TCP's segments are by acknowledgements: they grow while mail arrives, and cease when it does not.
 * The periodic runner's first delivery begins them again.
 *
 * A started run is a child of its delivery. If that belongs to a local job, the end of the job can
 * kill the run in the middle of a message, which then arrives twice. So only queue runs and mail
 * from the network start others, and only in the unit of a running daemon: systemd kills what is
 * left in any other unit at its end, and an operator who stops the daemon wants the queue to stay.
 *
 * A start is only a hint. Each deferral yields at most one, the started process asks for its slot
 * as any runner does, and the periodic runner sends whatever is forgotten or fails to start.
 */
#include "tools/adapters/exim/service/delivery.h"

/** The client has left its message in the queue for lack of a slot, without asking a receiver. */
void starts_note_deferral(struct service *service, const struct client *client);

/** The event msg:defer. If the host has refused a surplus connection, and has got the short retry
 * rule for that (host_errors.c), then only a limit has held the message, too. Exim alone would send
 * it through another connection to that host, so only a delivery to that host starts it. */
void starts_note_failure(struct service *service, const struct client *client);

/** The client is the parent of a delivery, and asks before or after routing.
 * @return whether its message was started */
bool starts_note_attempt(struct service *service, const struct client *client,
                         const struct facts *facts);

/** The client has delivered a message. Append the IDs that it is to start, each after a blank. */
void starts_append_ids(struct service *service, struct client *client, const struct facts *facts);
