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
#include "tools/slotshare-socket/redis_names.h"

/** @return NULL: it is not known, or cannot be added */
struct limited *find_slow_start_entry_of_queue(struct service *service, const char *binding,
                                               const char *site, bool add);

void reduce_queue_connections(struct limited *queue);

/** Must a further lease of this name wait? */
bool queue_is_in_slow_start(struct service *service, const char *text,
                            const struct lease_name *name);
