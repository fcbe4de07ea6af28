/* SPDX-License-Identifier: MIT */
#pragma once
/** The part of the service that answers KumoMTA in place of a Redis server. */
#include "tools/adapters/socket/base/lease.h"
#include "tools/adapters/socket/kumomta/close_detect.h"
#include "tools/adapters/socket/kumomta/site.h"

enum { NAME_HASHES = 4096 };

struct redisReply;

struct kumomta {
    struct name_entry *names[NAME_HASHES]; /**< the hash table of redis_names.h */
    unsigned name_entry_count; /**< the number of entries in `names`, plus that of ready queues */
    unsigned domain_count;     /**< the number of domains of all sites */
    struct pending_lease *pending_leases; /**< the oldest first */
    struct pending_lease *newest_pending_lease;
    struct pending_lease *pending_by_name[NAME_HASHES];
    int64_t wait_ms;          /**< how long KumoMTA waits for an answer, until `short_wait_until` */
    int64_t short_wait_until; /**< when `wait_ms` ceases to apply, in ms */
    int64_t end_at; /**< when the service exits at the latest, in ms; 0: it is not exiting */
    struct outgoing_table outgoing_table;
};

/** KumoMTA does not say which connection a lease has: see close_detect.h. */
struct kumomta_lease {
    struct lease lease;
    enum { CANDIDATES_NONE, CANDIDATES_LATER, CANDIDATES_FOUND } search;
    struct candidates candidates;
    int64_t turn_until; /**< it is extended until then although it is in excess, in ms */
    int64_t used_at;    /**< when it was last extended, in ms */
};

static inline struct kumomta_lease *kumomta_lease_of(struct lease *lease) {
    return (struct kumomta_lease *)lease;
}

/** Answer a request in Redis's protocol. */
void redis_answer(struct service *service, struct client *client, const struct redisReply *request);

/** Call lease_sweep() for the leases of each name, and forget names that are not used any more. */
void redis_sweep_leases_and_names(struct service *service);

/** Try to get the slots that KumoMTA waits for. @return the milliseconds until the next call */
int redis_retry_pending_leases(struct service *service);

/** Let KumoMTA end its connections, because this program is about to end.
 * @return false: it has none any more, or takes too long */
bool redis_drain_before_exit(struct service *service);

/** End the wait of a client that does not need the answer any more. It must have a pending lease.
 * @param impatient  it has waited too long */
void redis_cancel_pending_lease(struct service *service, struct client *client, bool impatient);
