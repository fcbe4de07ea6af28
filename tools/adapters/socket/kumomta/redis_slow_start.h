/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Back off and restart slowly after a receiver has refused a connection of KumoMTA.
 *
 * KumoMTA defers the message of a refused connection, by default for 20 minutes, and connects again
 * at once. While slotshare's limit is still higher than what the receiver accepts, that would defer
 * the whole queue within seconds. So each refusal takes one connection from that queue. It gets one
 * back after 1 s, three after 2 s, and so on.
 */
#include "tools/adapters/socket/kumomta/redis_names.h"

/** Note that the receiver has refused a connection of this queue. */
void slow_start_note_refusal(struct service *service, const char *binding, const char *site);

/** Compare the open leases of a name with the bound of its queue, and log if that is reached. The
 * first call after a refusal also lowers the bound to the number of open leases.
 * @param name_text  the name of the lease, of which `name` is the parsed form
 * @return true: a further lease must wait */
bool slow_start_delay_lease_if_at_bound(struct service *service, const char *name_text,
                                        const struct lease_name *name);
