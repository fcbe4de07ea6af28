/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Let Exim send several domains to a smarthost in one message (multi_domain).
 *
 * While Exim fills a batch, it does not name the domains (deliver_set_expansions()). But it does
 * while it sorts the routed addresses. Domains with limits of their own are sorted to the front,
 * and leave apart. The others are the *members*. They are *grouped*, unless a limit tells one from
 * the rest by the time of their batch. One domain, the *leader*, then stands for all members in
 * each request, so the other steps see a message to one domain.
 *
 * Invariant: when a member begins a batch, only members are left. A batch has no more recipients
 * than its delivery counts, because each address asks before it enters one.
 */
#include "tools/adapters/exim/service/delivery.h"

/** Before routing, hold a member of the last delivery for as long as its leader. */
void grouping_hold_with_leader(const struct request *request);

/** Answer remote_sort_domains for one address: "member" or "apart". */
void grouping_answer_sort(struct service *service, struct client *client);

/** After routing, decide whether the message is grouped for this host. */
void grouping_decide(struct service *service, const struct client *client,
                     const struct facts *facts);

/** If the message is grouped, give the request its leader and the size of its batches. */
void grouping_use_leader(struct client *client, struct facts *facts);

/** Can a batch of this message have several domains? */
bool grouping_has_leader(const struct request *request);

/** Answer multi_domain for one address: "true", "false" if the batch is full, or "apart". */
void grouping_answer(struct service *service, struct client *client, const struct facts *facts);
