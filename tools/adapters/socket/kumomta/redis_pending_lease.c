/* SPDX-License-Identifier: MIT */
/*
 * KumoMTA's requests for a lease that needs slots. A request without a free slot becomes a pending
 * lease. These are in a list, oldest first, and are tried again every TRY_MS. Each has two phases:
 *
 * 1. The client awaits its answer, from begin_awaiting_answer() to end_awaiting_answer(). It gets
 *    the lease, an error, or a refusal when its time is over.
 * 2. After a refusal, the service keeps trying for AGAIN_MS (begin_trying_ahead()), so that the
 *    cluster still sees the demand. Slots that it gets are kept for the next request of the same
 *    process under the same name, which takes over the pending lease. Any other answer skips this
 *    phase.
 */
#include "tools/adapters/socket/kumomta/redis_pending_lease.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "tools/adapters/socket/kumomta/redis_ready_queue.h"
#include "tools/adapters/socket/kumomta/redis_reply.h"
#include "tools/adapters/socket/kumomta/redis_skip_note.h"
#include "tools/adapters/socket/kumomta/redis_slow_start.h"

/* How long a new connection may keep a slot that another node wants, while slots move between
 * nodes. See update_turn_and_check_excess(). */
enum { TURN_MS = 5000 };

/* A result besides those of the library: the lease's name still counts for a host that KumoMTA
 * has just been told to skip. */
enum { NAME_IS_OUTDATED = INT_MAX };

/* ---- leases ---- */

/* Return whether the connection of a released lease may still be open. The first call collects the
 * TCP connections that it can be (close_detect.h), and later calls rule them out. */
static bool search_for_open_connection(struct service *service, struct lease *lease, int64_t now) {
    struct kumomta_lease *kumomta_lease = kumomta_lease_of(lease);
    struct outgoing_table *table = &service->kumomta->outgoing_table;

    if (kumomta_lease->search == CANDIDATES_LATER) {
        kumomta_lease->search = CANDIDATES_FOUND;
        candidates_find(&kumomta_lease->candidates, table, now, lease->user, lease->since,
                        now - kumomta_lease->used_at);
    }
    return kumomta_lease->search != CANDIDATES_NONE &&
           candidates_any_still_open(&kumomta_lease->candidates, table, now);
}

static void free_candidates(struct lease *lease) {
    free(kumomta_lease_of(lease)->candidates.row);
}

static const struct lease_kind lease_kind = {
    .size = sizeof(struct kumomta_lease),
    .may_be_connected = search_for_open_connection,
    .free_own_fields = free_candidates,
};

void pending_lease_grant(struct service *service, struct client *client, const char *name,
                         const char *id, int64_t duration_ms, struct site_slots *slots) {
    struct name_entry *entry = names_find_or_add(service, name);
    struct lease *lease = NULL;
    if (entry != NULL) {
        lease = lease_add(service, &entry->leases, &lease_kind, client, /* until_exit = */ true);
    }
    if (lease == NULL) {
        redis_append_error(
            client, "too many names, out of memory, or the client's process is not visible here");
        return;
    }

    if (slots->count > 0) {
        lease_set_slots(service, lease, slots);
        slots->count = 0; /* the lease owns them now */
    }

    struct kumomta_lease *kumomta_lease = kumomta_lease_of(lease);
    memcpy(lease->id, id, sizeof lease->id);
    kumomta_lease->used_at = service_clock();
    lease->until = kumomta_lease->used_at + duration_ms;
    kumomta_lease->turn_until = lease->since < entry->shared_until ? lease->since + TURN_MS : 0;
    client_append(client, "+OK\r\n");
}

/* ---- pending leases ---- */

enum {
    WAIT_MS = 30000,    /* longest time until the answer */
    IMPATIENT_MS = 200, /* least value to which that is lowered if KumoMTA gives up earlier */
    TRY_MS = 50,        /* slots can come from other processes and nodes, too */
    REFUSED_MAX = 64,   /* refused requests that are tried in each round; all ask again anyway */
};

/* A request for a slot. */
struct pending_lease {
    struct pending_lease *newer, *older;
    struct pending_lease *next_with_hash;
    struct client *client; /* gets the answer; NULL: it was refused, and will ask again */
    pid_t pid;
    int64_t since;       /* when the client has asked */
    int64_t phase_until; /* when its current phase ends */
    int64_t duration_ms; /* how long the lease lasts, in ms */
    char id[sizeof((struct lease *)0)->id];
    uint64_t segment;        /* the generation of the segment that the slots are from */
    struct site_slots slots; /* for the next request */
    char name[];
};

/* Can another client of this process wait? KumoMTA has few connections to this service, 4 on two
 * CPUs, and each carries one request at a time. So half of them stay free. */
static bool another_client_may_wait(const struct service *service, pid_t pid) {
    unsigned open = 0;
    unsigned waiting = 0;

    for (const struct client *client = service->clients; client != NULL; client = client->next) {
        if (client->reader == NULL || client->pid != pid) {
            continue;
        }
        open++;
        if (client->waits) {
            waiting++;
        }
    }
    return waiting == 0 || 2 * (waiting + 1) <= open;
}

static bool awaits_answer(const struct pending_lease *pending) {
    return pending->client != NULL;
}

static void begin_awaiting_answer(struct service *service, struct pending_lease *pending,
                                  struct client *client) {
    pending->client = client;
    pending->pid = client->pid;
    pending->since = service_clock();
    if (pending->since >= service->kumomta->short_wait_until) {
        service->kumomta->wait_ms = WAIT_MS;
    }
    if (another_client_may_wait(service, client->pid)) {
        pending->phase_until = pending->since + service->kumomta->wait_ms;
    } else {
        pending->phase_until = pending->since;
    }
}

/* End the first phase, and with it the wait of the client, which must get its answer next. */
static void end_awaiting_answer(struct pending_lease *pending, struct client *client) {
    pending->client = NULL;
    client->waits = false;
}

static void begin_trying_ahead(struct pending_lease *pending, int64_t now) {
    pending->phase_until = now + AGAIN_MS;
}

static void let_phase_expire(struct pending_lease *pending, int64_t now) {
    pending->phase_until = now;
}

static struct pending_lease **find_hash_chain(struct service *service, const char *name) {
    return &service->kumomta->pending_by_name[limits_hash_name(name) % NAME_HASHES];
}

/* Is this what is left of an earlier request of the same process, which was refused? */
static bool is_refused_request(const struct pending_lease *pending, const char *name, pid_t pid) {
    return !awaits_answer(pending) && pending->pid == pid && strcmp(pending->name, name) == 0;
}

static void append_to_list(struct service *service, struct pending_lease *added) {
    added->older = service->kumomta->newest_pending_lease;
    if (added->older != NULL) {
        added->older->newer = added;
    } else {
        service->kumomta->pending_leases = added;
    }
    service->kumomta->newest_pending_lease = added;
}

/* Return the pending lease of a client that was refused, or a new one. NULL: out of memory. */
static struct pending_lease *find_or_add_pending_lease(struct service *service, const char *name,
                                                       pid_t pid) {
    struct pending_lease **link = find_hash_chain(service, name);
    while (*link != NULL && !is_refused_request(*link, name, pid)) {
        link = &(*link)->next_with_hash;
    }
    if (*link != NULL) {
        return *link;
    }

    *link = calloc(1, sizeof **link + strlen(name) + 1);
    if (*link != NULL) {
        struct pending_lease *added = *link;
        memcpy(added->name, name, strlen(name));
        append_to_list(service, added);
    }
    return *link;
}

static void forget_pending_lease(struct service *service, struct pending_lease *pending) {
    struct pending_lease *newer = pending->newer;
    struct pending_lease *older = pending->older;

    struct pending_lease **link = find_hash_chain(service, pending->name);
    while (*link != pending) {
        link = &(*link)->next_with_hash;
    }
    *link = pending->next_with_hash;

    if (newer != NULL) {
        newer->older = older;
    } else {
        service->kumomta->newest_pending_lease = older;
    }
    if (older != NULL) {
        older->newer = newer;
    } else {
        service->kumomta->pending_leases = newer;
    }

    if (pending->segment == service->segment.generation && service->segment.handle != NULL) {
        site_release(service->segment.handle, &pending->slots);
    }
    free(pending);
}

uint32_t pending_lease_hash_blocked(struct service *service, pid_t pid) {
    slotshare *handle = service->segment.handle;
    if (handle == NULL) {
        return 0;
    }

    uint32_t hash = 0;
    for (const struct pending_lease *pending = service->kumomta->pending_leases; pending != NULL;
         pending = pending->newer) {
        char closed[HOST_BYTES];
        struct lease_name name;
        (void)kumomta_parse_lease_name(&name, pending->name);
        list_blocking_hosts(handle, &name, closed);

        /* Skipping helps only if the site has an open host, whatever the domain. */
        name.to.domain = NULL;
        if (pending->pid == pid && closed[0] != '\0' &&
            !site_all_hosts_are_closed(handle, &name.to, SITE_ONLY_IF_CLOSED)) {
            hash += XXH32(closed, strlen(closed), XXH32(pending->name, strlen(pending->name), 0));
        }
    }
    return hash;
}

/* Acquire the slots of a pending lease, unless it has some that are still valid. */
static int try_acquire(struct service *service, struct pending_lease *pending, int wanted) {
    struct lease_name name;
    (void)kumomta_parse_lease_name(&name, pending->name);

    const struct name_entry *entry = *names_find_link(service, pending->name);
    const struct lease *leases = entry != NULL ? entry->leases : NULL;
    const struct ready_queue *queue =
        ready_queue_find_and_update(service, pending->pid, &name, leases, SILENT_AFTER_ACQUIRE_MS);

    if (pending->slots.count > 0 && pending->segment == service->segment.generation) {
        if (ready_queue_is_covered_by_slots(queue, &pending->slots)) {
            return SLOTSHARE_OK;
        }
        site_release(service->segment.handle, &pending->slots);
    }
    pending->slots.count = 0;
    pending->segment = service->segment.generation;

    if (slow_start_delay_lease_if_at_bound(service, pending->name, &name)) {
        return SLOTSHARE_FULL;
    }
    if (awaits_answer(pending) && consume_skip_note(service, &name)) {
        return NAME_IS_OUTDATED;
    }
    return ready_queue_acquire_slots(service, queue, &name, wanted, &pending->slots);
}

/* Call try_acquire() with an open segment. If the segment was replaced, try once more with the new
 * one. @return as site_acquire(), or NAME_IS_OUTDATED */
static int acquire_for_pending_lease(struct service *service, struct pending_lease *pending,
                                     int wanted) {
    const bool is_ending = service->kumomta->end_at != 0;
    if (is_ending) {
        return SLOTSHARE_FULL;
    }

    int result = SLOTSHARE_EGONE;
    for (int tries = 0; result == SLOTSHARE_EGONE && tries < 2; tries++) {
        result = service_ensure_segment_open(service);
        if (result == SLOTSHARE_OK) {
            result = try_acquire(service, pending, wanted);
        }
        service_handle_error(service, result != NAME_IS_OUTDATED ? result : SLOTSHARE_FULL);
    }
    return result;
}

/* KumoMTA leaves a queue alone for a minute after an error, but only for 3 s after a refusal. So
 * refuse if the problem can be over soon, such as a segment that does not exist yet. */
static bool should_refuse_rather_than_fail(int result) {
    if (result == SLOTSHARE_FULL) {
        return true;
    }
    return result < SLOTSHARE_OK && result != SLOTSHARE_EINVAL && !slotshare_is_full(result);
}

/* Answer the client of a pending lease, which ends its first phase. */
static void answer_pending_lease(struct service *service, struct pending_lease *pending,
                                 int result) {
    /* A late answer may find KumoMTA no longer waiting. It extends a lease before it connects, so a
     * lease that is granted late expires after this time unless it is extended. */
    enum { UNUSED_MS = 10000 };
    struct client *client = pending->client;
    const bool has_waited = client->waits; /* not set during the first try */

    end_awaiting_answer(pending, client);

    if (result == SLOTSHARE_OK) {
        int64_t duration_ms = pending->duration_ms;
        if (has_waited && duration_ms > UNUSED_MS) {
            duration_ms = UNUSED_MS;
        }
        pending_lease_grant(service, client, pending->name, pending->id, duration_ms,
                            &pending->slots);
    } else if (result == NAME_IS_OUTDATED) {
        redis_append_error(
            client, "slotshare: a host of this site is closed, and the next attempt skips it");
    } else if (should_refuse_rather_than_fail(result)) {
        redis_append_lease_refusal(client);
    } else {
        struct slotshare_explanation why;
        client_append(client, "-ERR slotshare: %s\r\n",
                      names_explain_refusal(service, result, &why));
    }

    if (has_waited) {
        client_update_epoll_events(service, client);
    }
}

/* Return how many leases have this name, but at most COUNT_MAX. */
static int count_leases_with_name(struct service *service, const char *name) {
    enum { COUNT_MAX = 32 };
    const struct name_entry *entry = *names_find_link(service, name);
    const struct lease *lease = entry != NULL ? entry->leases : NULL;

    int count = 0;
    while (lease != NULL && count < COUNT_MAX) {
        count++;
        lease = lease->next;
    }
    return count;
}

/* Try to get the slots of a pending lease. KumoMTA usually wants more than the one that it has
 * asked for, so ask the cluster for as many as it has.
 * @return false: the caller must forget the pending lease */
static bool try_pending_lease(struct service *service, struct pending_lease *pending) {
    const int wanted = 1 + count_leases_with_name(service, pending->name);
    const int result = acquire_for_pending_lease(service, pending, wanted);
    const int64_t now = service_clock();

    const bool is_decided = result != SLOTSHARE_FULL || now >= pending->phase_until;
    if (awaits_answer(pending) && is_decided) {
        struct slotshare_explanation why;
        const bool mail_waits = result != SLOTSHARE_OK && result != NAME_IS_OUTDATED;
        if (mail_waits && service->kumomta->end_at == 0) {
            names_log_why_mail_waits(service, pending->name,
                                     names_explain_refusal(service, result, &why));
        }
        answer_pending_lease(service, pending, result);

        if (result == SLOTSHARE_FULL) {
            begin_trying_ahead(pending, now);
        } else {
            let_phase_expire(pending, now);
        }
    }
    return now < pending->phase_until;
}

/* Try the pending leases, oldest first, and forget those that are over. */
static void try_all_pending_leases(struct service *service, int64_t now) {
    unsigned refused_count = 0;
    struct pending_lease *pending = service->kumomta->pending_leases;

    while (pending != NULL) {
        bool is_tried = true;
        if (!awaits_answer(pending)) {
            is_tried = refused_count < REFUSED_MAX;
            refused_count++;
        }
        const bool stays =
            is_tried ? try_pending_lease(service, pending) : now < pending->phase_until;

        struct pending_lease *newer = pending->newer;
        if (!stays) {
            forget_pending_lease(service, pending);
        }
        pending = newer;
    }
}

int redis_retry_pending_leases(struct service *service) {
    const int64_t now = service_clock();
    if (service->kumomta->pending_leases == NULL) {
        return INT_MAX;
    }

    if (now >= service->try_at) {
        try_all_pending_leases(service, now);
        service->try_at = now + TRY_MS;
    }
    return (int)(service->try_at - now);
}

void redis_cancel_pending_lease(struct service *service, struct client *client, bool impatient) {
    const int64_t now = service_clock();
    struct pending_lease *pending = service->kumomta->pending_leases;
    while (pending->client != client) {
        pending = pending->newer;
    }

    /* KumoMTA's response_timeout has expired, which it takes for an error. So answer in half that
     * time during the next hour. */
    if (impatient) {
        const int64_t half_ms = (now - pending->since) / 2;
        service->kumomta->wait_ms = MAX(half_ms, IMPATIENT_MS);
        service->kumomta->short_wait_until = now + HOUR_MS;
    }

    answer_pending_lease(service, pending, SLOTSHARE_FULL);
    forget_pending_lease(service, pending);
}

static bool any_lease_has_slots(const struct service *service) {
    for (size_t i = 0; i < NAME_HASHES; i++) {
        for (const struct name_entry *entry = service->kumomta->names[i]; entry != NULL;
             entry = entry->next) {
            if (entry->leases != NULL && entry->leases->segment != 0) {
                return true;
            }
        }
    }
    return false;
}

bool redis_drain_before_exit(struct service *service) {
    enum { END_MS = 10000 };
    const int64_t now = service_clock();

    /* At the first call, let the next round refuse all requests that wait. */
    if (service->kumomta->end_at == 0) {
        service->kumomta->end_at = now + END_MS;
        service->try_at = 0;
        for (struct pending_lease *pending = service->kumomta->pending_leases; pending != NULL;
             pending = pending->newer) {
            let_phase_expire(pending, now);
        }
    }

    return any_lease_has_slots(service) && now < service->kumomta->end_at;
}

void pending_lease_acquire(struct service *service, struct client *client, const char *name,
                           const char *id, int64_t duration_ms) {
    struct pending_lease *pending = find_or_add_pending_lease(service, name, client->pid);
    if (pending == NULL) {
        redis_append_error(client, "out of memory");
        return;
    }

    begin_awaiting_answer(service, pending, client);
    pending->duration_ms = duration_ms;
    memcpy(pending->id, id, sizeof pending->id);

    if (try_pending_lease(service, pending)) {
        client->waits = awaits_answer(pending);
    } else {
        forget_pending_lease(service, pending);
    }
}
