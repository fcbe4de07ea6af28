/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Lease requests of KumoMTA that wait for a slot. KumoMTA asks for one slot at a time, and after a
 * refusal only asks again 3 s later, but the cluster moves slots only to nodes that keep wanting
 * them. So the service delays its answer while it waits for the slot, and goes on trying even after
 * it has refused the request.
 */
#include "tools/adapters/socket/kumomta/kumomta.h"

/** Give a lease with these slots; KumoMTA's own limits have none. */
void pending_lease_grant(struct service *service, struct client *client, const char *name,
                         const char *id, int64_t duration_ms, struct site_slots *slots);

/** Return a hash of the requests that wait for a closed host of a site with an open one; 0: there
 * are none. When it changes, KumoMTA must configure its sites again to skip such hosts. */
uint32_t pending_lease_hash_blocked(struct service *service, pid_t pid);

/** Acquire slots for a lease. The client waits if there are none. */
void pending_lease_acquire(struct service *service, struct client *client, const char *name,
                           const char *id, int64_t duration_ms);
