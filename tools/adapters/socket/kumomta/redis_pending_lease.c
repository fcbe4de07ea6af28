/* SPDX-License-Identifier: MIT */
#include "tools/adapters/socket/kumomta/redis_pending_lease.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "tools/adapters/socket/kumomta/redis_ready_queue.h"
#include "tools/adapters/socket/kumomta/redis_reply.h"
#include "tools/adapters/socket/kumomta/redis_slow_start.h"

enum { TURN_MS = 5000 };
enum {
    OUTDATED = INT_MAX
}; /* a result besides those of the library: see request_waits_for_skipped_host() */

static bool connection_may_be_open(struct service *service, struct lease *lease, int64_t now) {
    struct kumomta_lease *own = kumomta_lease_of(lease);
    struct outgoing_table *all = &service->kumomta->outgoing_table;
    if (own->search == CANDIDATES_LATER) {
        own->search = CANDIDATES_FOUND;
        find_candidate_connections(&own->candidates, all, now, lease->user, lease->since,
                                   now - own->used_at);
    }
    return own->search != CANDIDATES_NONE &&
           any_candidate_is_still_open(&own->candidates, all, now);
}

static void free_candidates(struct lease *lease) {
    free(kumomta_lease_of(lease)->candidates.row);
}

static const struct lease_kind lease_kind = {sizeof(struct kumomta_lease), connection_may_be_open,
                                             free_candidates};

void grant_redis_lease(struct service *service, struct client *client, const char *name,
                       const char *id, int64_t lasts, struct site_slots *slots) {
    struct limited *limited = find_or_add_lease_name_entry(service, name);
    struct lease *lease =
        limited != NULL ? lease_add(service, &limited->leases, &lease_kind, client, true) : NULL;
    if (lease == NULL) {
        append_error(client,
                     "too many names, out of memory, or the client's process is not visible here");
        return;
    }
    if (slots->count > 0) {
        lease_set_slots(service, lease, slots);
        slots->count = 0;
    }

    struct kumomta_lease *own = kumomta_lease_of(lease);
    memcpy(lease->id, id, sizeof lease->id);
    own->used_at = service_clock();
    lease->until = own->used_at + lasts;
    own->turn_until = lease->since < limited->shared_until ? lease->since + TURN_MS : 0;
    client_append(client, "+OK\r\n");
}

enum {
    WAIT_MS = 30000,    /* longest time until the answer */
    IMPATIENT_MS = 200, /* the same, if KumoMTA does not wait */
    AGAIN_MS = 4000,    /* after a refusal, KumoMTA asks again within this time */
    TRY_MS = 50,        /* slots can come from other processes and nodes, too */
    REFUSED_MAX = 64,   /* refused requests that are tried in each round; all ask again anyway */
    HOUR_MS = 60 * 60000
};

/* A request for a slot. */
struct pending_lease {
    struct pending_lease *newer, *older;
    struct pending_lease *next_with_hash;
    struct client *client; /* gets the answer; NULL: it was refused, and will ask again */
    pid_t pid;
    int64_t since; /* when the client has asked */
    int64_t until; /* then the client is refused, or the pending lease is over */
    int64_t lasts; /* how long the lease lasts, in ms */
    char id[sizeof((struct lease *)0)->id];
    uint64_t segment;        /* the generation of the segment that the slots are from */
    struct site_slots slots; /* for the next request */
    char name[];
};

/* Can another client of this process wait? KumoMTA has few connections to this service, 4 on two
 * CPUs, and each carries one request at a time. So half of them stay free. */
static bool another_client_may_wait(const struct service *service, pid_t pid) {
    unsigned open = 0, waiting = 0;
    for (const struct client *client = service->clients; client != NULL; client = client->next) {
        const bool own = client->reader != NULL && client->pid == pid;
        open += own;
        waiting += own && client->waits;
    }
    return waiting == 0 || 2 * (waiting + 1) <= open;
}

static struct pending_lease **find_hash_chain(struct service *service, const char *name) {
    return &service->kumomta->pending_by_name[limits_hash_name(name) % NAME_HASHES];
}

/* Return the pending lease of a client that was refused, or a new one. NULL: out of memory. */
static struct pending_lease *find_or_add_pending_lease(struct service *service, const char *name,
                                                       pid_t pid) {
    struct pending_lease **link = find_hash_chain(service, name);
    while (*link != NULL &&
           ((*link)->client != NULL || (*link)->pid != pid || strcmp((*link)->name, name) != 0)) {
        link = &(*link)->next_with_hash;
    }
    if (*link == NULL && (*link = calloc(1, sizeof **link + strlen(name) + 1)) != NULL) {
        struct pending_lease *added = *link;
        memcpy(added->name, name, strlen(name));
        added->older = service->kumomta->newest_pending_lease;
        *(added->older != NULL ? &added->older->newer : &service->kumomta->pending_leases) = added;
        service->kumomta->newest_pending_lease = added;
    }
    return *link;
}

static void forget_pending_lease(struct service *service, struct pending_lease *pending_lease) {
    struct pending_lease *newer = pending_lease->newer, *older = pending_lease->older;
    struct pending_lease **link = find_hash_chain(service, pending_lease->name);
    while (*link != pending_lease) {
        link = &(*link)->next_with_hash;
    }
    *link = pending_lease->next_with_hash;
    *(newer != NULL ? &newer->older : &service->kumomta->newest_pending_lease) = older;
    *(older != NULL ? &older->newer : &service->kumomta->pending_leases) = newer;
    if (pending_lease->segment == service->segment.generation && service->segment.handle != NULL) {
        site_release(service->segment.handle, &pending_lease->slots);
    }
    free(pending_lease);
}

void note_skipped_hosts(struct service *service, const char *binding, const char *site) {
    struct limited *skipping = find_entry_of_queue(service, "skip", binding, site, true);
    if (skipping != NULL) {
        skipping->quiet_until = service_clock() + AGAIN_MS;
    }
}

/* Write the closed hosts that a request would have to count for. */
static void list_blocking_hosts(slotshare *handle, const struct lease_name *name,
                                char out[HOST_BYTES]) {
    const struct slotshare_connection to = {.binding = name->to.binding, .host = name->to.host};
    site_list_closed_hosts(handle, &to, name->skip, out, HOST_BYTES);
}

uint32_t hash_requests_awaiting_closed_host(struct service *service, pid_t pid) {
    slotshare *handle = service->segment.handle;
    uint32_t hash = 0;
    for (const struct pending_lease *at = service->kumomta->pending_leases;
         at != NULL && handle != NULL; at = at->newer) {
        char closed[HOST_BYTES];
        struct lease_name name;
        (void)kumomta_parse_lease_name(&name, at->name);
        list_blocking_hosts(handle, &name, closed);
        name.to.domain = NULL;
        if (at->pid == pid && closed[0] != '\0' &&
            !site_all_hosts_are_closed(handle, &name.to, -1)) {
            hash += XXH32(closed, strlen(closed), XXH32(at->name, strlen(at->name), 0));
        }
    }
    return hash;
}

/* Does a request wait for a host that KumoMTA has just been told to skip? */
static bool request_waits_for_skipped_host(struct service *service, const struct lease_name *name) {
    struct limited *skipping =
        find_entry_of_queue(service, "skip", name->to.binding, name->site, false);
    char closed[HOST_BYTES] = "";
    if (skipping != NULL && skipping->quiet_until > service_clock()) {
        skipping->quiet_until = 0;
        list_blocking_hosts(service->segment.handle, name, closed);
    }
    return closed[0] != '\0';
}

/* Acquire the slots of a pending lease, unless it has some that are still valid. */
static int try_acquire(struct service *service, struct pending_lease *pending_lease, int wanted) {
    struct lease_name name;
    (void)kumomta_parse_lease_name(&name, pending_lease->name);
    const struct limited *limited = *find_lease_name_entry(service, pending_lease->name);
    const struct ready_queue *queue = ready_queue_find_and_update(
        service, pending_lease->pid, &name, limited != NULL ? limited->leases : NULL,
        SILENT_AFTER_ACQUIRE_MS);
    if (pending_lease->slots.count > 0 && pending_lease->segment == service->segment.generation) {
        if (slots_cover_ready_queue_domains(queue, &pending_lease->slots)) {
            return SLOTSHARE_OK;
        }
        site_release(service->segment.handle, &pending_lease->slots);
    }
    pending_lease->slots.count = 0;
    pending_lease->segment = service->segment.generation;
    if (queue_is_in_slow_start(service, pending_lease->name, &name)) {
        return SLOTSHARE_FULL;
    }
    if (pending_lease->client != NULL && request_waits_for_skipped_host(service, &name)) {
        return OUTDATED;
    }
    return ready_queue_acquire_slots(service, queue, &name, wanted, &pending_lease->slots);
}

static int acquire_for_pending_lease(struct service *service, struct pending_lease *pending_lease,
                                     int wanted) {
    int result = service->kumomta->end_at != 0 ? SLOTSHARE_FULL : SLOTSHARE_EGONE;
    for (int tries = 0; result == SLOTSHARE_EGONE && tries < 2; tries++) {
        result = service_ensure_segment_open(service);
        result = result == SLOTSHARE_OK ? try_acquire(service, pending_lease, wanted) : result;
        service_handle_error(service, result != OUTDATED ? result : SLOTSHARE_FULL);
    }
    return result;
}

/* KumoMTA leaves a queue alone for a minute after an error, but only for 3 s after a refusal. So
 * refuse if the problem can be over soon, such as a segment that does not exist yet. */
static bool should_refuse_rather_than_fail(int result) {
    return result == SLOTSHARE_FULL ||
           (result < SLOTSHARE_OK && result != SLOTSHARE_EINVAL && !slotshare_is_full(result));
}

/* Answer the client of a pending lease. */
static void answer_pending_lease(struct service *service, struct pending_lease *pending_lease,
                                 int result) {
    /* KumoMTA extends a lease before it connects. If it does not, it did not wait for the answer.
     */
    enum { USED_MS = 10000 };
    struct client *client = pending_lease->client;
    const bool late = client->waits;
    pending_lease->client = NULL;
    client->waits = false;
    if (result == SLOTSHARE_OK) {
        const int64_t lasts =
            late && pending_lease->lasts > USED_MS ? USED_MS : pending_lease->lasts;
        grant_redis_lease(service, client, pending_lease->name, pending_lease->id, lasts,
                          &pending_lease->slots);
    } else if (result == OUTDATED) {
        append_error(client,
                     "slotshare: a host of this site is closed, and the next attempt skips it");
    } else if (should_refuse_rather_than_fail(result)) {
        append_number(client, 1); /* KumoMTA retries after 3 s, whatever the number is */
    } else {
        struct slotshare_explanation why;
        client_append(client, "-ERR slotshare: %s\r\n", explain_refusal(service, result, &why));
    }
    if (late) {
        client_update_epoll_events(service, client);
    }
}

/* Return how many leases have this name, but at most MOST. */
static int count_leases_with_name(struct service *service, const char *name) {
    enum { MOST = 32 };
    const struct limited *limited = *find_lease_name_entry(service, name);
    const struct lease *lease = limited != NULL ? limited->leases : NULL;
    int count = 0;
    for (; lease != NULL && count < MOST; lease = lease->next) {
        count++;
    }
    return count;
}

/* Try to get the slots of a pending lease. KumoMTA usually wants more than the one that it has
 * asked for, so ask the cluster for as many as it has.
 * @return false: it is over */
static bool try_pending_lease(struct service *service, struct pending_lease *pending_lease) {
    const int result = acquire_for_pending_lease(
        service, pending_lease, 1 + count_leases_with_name(service, pending_lease->name));
    const int64_t now = service_clock();
    if (pending_lease->client != NULL &&
        (result != SLOTSHARE_FULL || now >= pending_lease->until)) {
        struct slotshare_explanation why;
        if (result != SLOTSHARE_OK && result != OUTDATED && service->kumomta->end_at == 0) {
            log_why_mail_waits(service, pending_lease->name,
                               explain_refusal(service, result, &why));
        }
        answer_pending_lease(service, pending_lease, result);
        pending_lease->until = now + (result == SLOTSHARE_FULL ? AGAIN_MS : 0);
    }
    return now < pending_lease->until;
}

int redis_retry_pending_leases(struct service *service) {
    const int64_t now = service_clock();
    if (service->kumomta->pending_leases == NULL) {
        return INT_MAX;
    }
    if (now >= service->try_at) {
        unsigned refused = 0;
        for (struct pending_lease *at = service->kumomta->pending_leases, *newer; at != NULL;
             at = newer) {
            const bool is_tried = at->client != NULL || refused++ < REFUSED_MAX;
            const bool stays = is_tried ? try_pending_lease(service, at) : now < at->until;
            newer = at->newer;
            if (!stays) {
                forget_pending_lease(service, at);
            }
        }
        service->try_at = now + TRY_MS;
    }
    return (int)(service->try_at - now);
}

void redis_cancel_pending_lease(struct service *service, struct client *client, bool impatient) {
    const int64_t now = service_clock();
    struct pending_lease *pending_lease = service->kumomta->pending_leases;
    while (pending_lease->client != client) {
        pending_lease = pending_lease->newer;
    }
    if (impatient) { /* response_timeout, which is an error for KumoMTA, so answer earlier */
        const int64_t half = (now - pending_lease->since) / 2;
        service->kumomta->wait_ms = half > IMPATIENT_MS ? half : IMPATIENT_MS;
        service->kumomta->patient_at = now + HOUR_MS;
    }
    answer_pending_lease(service, pending_lease, SLOTSHARE_FULL);
    forget_pending_lease(service, pending_lease);
}

bool redis_drain_before_exit(struct service *service) {
    enum { END_MS = 10000 };
    bool found = false;
    const int64_t now = service_clock();
    if (service->kumomta->end_at == 0) {
        service->kumomta->end_at = now + END_MS;
        service->try_at = 0;
        for (struct pending_lease *pending_lease = service->kumomta->pending_leases;
             pending_lease != NULL; pending_lease = pending_lease->newer) {
            pending_lease->until = now;
        }
    }
    for (size_t i = 0; i < NAME_HASHES && !found; i++) {
        for (const struct limited *at = service->kumomta->limited[i]; at != NULL && !found;
             at = at->next) {
            found = at->leases != NULL && at->leases->segment != 0;
        }
    }
    return found && now < service->kumomta->end_at;
}

void acquire_slots(struct service *service, struct client *client, const char *name, const char *id,
                   int64_t lasts) {
    struct pending_lease *pending_lease = find_or_add_pending_lease(service, name, client->pid);
    if (pending_lease == NULL) {
        append_error(client, "out of memory");
        return;
    }
    pending_lease->client = client;
    pending_lease->pid = client->pid;
    pending_lease->since = service_clock();
    service->kumomta->wait_ms =
        pending_lease->since < service->kumomta->patient_at ? service->kumomta->wait_ms : WAIT_MS;
    pending_lease->until =
        pending_lease->since +
        (another_client_may_wait(service, client->pid) ? service->kumomta->wait_ms : 0);
    pending_lease->lasts = lasts;
    memcpy(pending_lease->id, id, sizeof pending_lease->id);
    if (!try_pending_lease(service, pending_lease)) {
        forget_pending_lease(service, pending_lease);
    } else {
        client->waits = pending_lease->client != NULL;
    }
}
