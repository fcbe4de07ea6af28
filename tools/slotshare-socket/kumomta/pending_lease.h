/* SPDX-License-Identifier: MIT */
#pragma once
/** KumoMTA asks for one slot after another, and again 3 s after a refusal. The cluster gives slots
 * only to nodes that want them. So answer late, and go on trying after a refusal. */
#include "tools/slotshare-socket/service.h"

/** Give a lease with these slots; KumoMTA's own limits have none. */
void give_lease(struct service *service, struct client *client, const char *name, const char *id,
                int64_t lasts, struct site_slots *slots);

/** Acquire slots for a lease. The client waits if there are none. */
void acquire_slots(struct service *service, struct client *client, const char *name, const char *id,
                   int64_t lasts);
