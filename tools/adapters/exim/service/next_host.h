/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Get mail that one address has put off to the next one.
 *
 * Exim begins each delivery at the first host. If the attempt there uses up a limit that the next
 * host needs, too, a refusal leads to the same point again, and the mail never arrives. So the
 * transport outwaits such a limit, in the same line as untried mail. That limit has also admitted
 * the first attempts, so it bounds the number of these waiting processes.
 */
#include "tools/adapters/exim/service/delivery.h"

/** A transport has no slot for its connection: settle what its last one has counted.
 * @return how long it waits for the slot, in ms */
int64_t next_host_begin_wait(struct service *service, struct client *client,
                             struct transport *transport);
