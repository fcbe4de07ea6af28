/* SPDX-License-Identifier: MIT */
#pragma once
/** KumoMTA asks for one slot after another, and again 3 s after a refusal. The cluster gives slots
 * only to nodes that want them. So answer late, and go on trying after a refusal. */
#include "tools/slotshare-socket/service.h"

/** Give a lease with these slots; KumoMTA's own limits have none. */
void grant_redis_lease(struct service *service, struct client *client, const char *name,
                       const char *id, int64_t lasts, struct site_slots *slots);

/** Note that KumoMTA is told to skip hosts of a site. It keeps asking under its earlier name until
 * it gets an error, so a request that waits for such a host gets one. */
void note_skipped_hosts(struct service *service, const char *binding, const char *site);

/** Return a hash of the requests that wait for a closed host of a site with an open one; 0: there
 * are none. When it changes, KumoMTA must configure its sites again to skip such hosts. */
uint32_t hash_requests_blocked_by_closed_host(struct service *service, pid_t pid);

/** Acquire slots for a lease. The client waits if there are none. */
void acquire_slots(struct service *service, struct client *client, const char *name, const char *id,
                   int64_t lasts);
