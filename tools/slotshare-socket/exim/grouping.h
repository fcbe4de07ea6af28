/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Let Exim send several domains to a smarthost in one message (multi_domain).
 *
 * While Exim fills a batch, it does not name the domains (deliver_set_expansions()). So they are
 * noted before routing, and the choice is for the whole message: it is *grouped* if no limit tells
 * any of its domains from other ones. One domain, the *leader*, then stands for all in each
 * request, so the other steps see a message to one domain.
 *
 * Invariant: a batch has no more recipients than its delivery counts. Addresses in local domains
 * are not expected to leave, so each address must ask before it enters a batch.
 */
#include "tools/slotshare-socket/exim/delivery.h"

/** Note an address before routing. */
void grouping_note_address(const struct client *client, const struct facts *facts);

/** After routing, decide whether the message is grouped for this host. */
void grouping_decide(struct service *service, const struct client *client,
                     const struct facts *facts);

/** If the message is grouped, give the request its leader and the size of its batches. */
void grouping_use_leader(struct client *client, struct facts *facts);

/** Has the message of this request ever been grouped? */
bool grouping_has_leader(const struct request *request);

/** Answer multi_domain for one address: "true", "false" if the batch is full, or "apart". */
void grouping_answer(struct service *service, struct client *client, const struct facts *facts);

/** Answer msg:rcpt:host:defer. After "452 too many recipients", Exim can send a further message in
 * the same connection, without asking (smtp.c:1359). So count one, and halve the host's later
 * batches. Many replies can lead to one message, so count at most what the domains would cost
 * apart. */
void grouping_answer_deferred_recipient(struct service *service, struct client *client);
