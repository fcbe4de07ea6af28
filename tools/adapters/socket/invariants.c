/* SPDX-License-Identifier: MIT */
/*
 * Check in test builds that the lists of clients and leases agree with their counts, and with the
 * *holdings*: the summary in shared memory by which the keeper decides how long to keep the slots
 * after the service has ended. Each lease must also have only what its state allows (lease.h).
 */
#include "tools/adapters/socket/invariants.h"

#include "base/invariant.h"
#include "tools/adapters/socket/kumomta/redis_names.h"

/* Tests of scale would take quadratic time, so a service with more entries is not checked. */
enum { CHECKED_MAX = 200 };

static bool owner_is_known(const struct service *service, const struct lease *lease) {
    for (const struct client *client = service->clients; client != NULL; client = client->next) {
        if (client == lease->client) {
            return true;
        }
    }
    for (const struct process *process = service->processes; process != NULL;
         process = process->next) {
        if (process == lease->process) {
            return true;
        }
    }
    return false;
}

static void check_lease(const struct service *service, const struct lease *lease) {
    INVARIANT(lease->state != LEASE_RELEASED);
    INVARIANT((lease->segment != 0) == (lease->slots.count > 0));

    if (lease_is_over(lease)) {
        INVARIANT(lease->client == NULL && lease->process == NULL);
        INVARIANT(!booking_is_reserved(&lease->booking));
    } else {
        INVARIANT(lease->client == NULL || lease->process == NULL);
        INVARIANT(owner_is_known(service, lease));
    }

    if (lease->segment != 0) { /* the keeper would wait for its connection */
        INVARIANT((service->holdings->users & user_bit(lease->user)) != 0);
        INVARIANT(service->holdings->since <= lease->since);
    }
}

/* Check each lease of a list. @return how many of them have slots */
static unsigned check_leases(const struct service *service, const struct lease *list) {
    unsigned count = 0;
    for (const struct lease *lease = list; lease != NULL; lease = lease->next) {
        check_lease(service, lease);
        if (lease->segment != 0) {
            count++;
        }
    }
    return count;
}

static void check_clients(const struct service *service) {
    unsigned count = 0;
    unsigned of_redis = 0;

    for (const struct client *client = service->clients; client != NULL; client = client->next) {
        INVARIANT(!client->polls || (client->waits && service->poll_at != 0));
        count++;
        if (client->reader != NULL) {
            of_redis++;
        }
    }

    INVARIANT(count == service->client_count);
    INVARIANT(of_redis == service->holdings->redis_clients);
}

void check_invariants(const struct service *service) {
    const struct kumomta *kumomta = service->kumomta;
    if (!CHECKS_INVARIANTS) {
        return;
    }
    if (service->client_count > CHECKED_MAX || service->holdings->leases > CHECKED_MAX ||
        kumomta->name_entry_count > CHECKED_MAX) {
        return;
    }

    check_clients(service);

    unsigned with_slots = check_leases(service, service->leases);
    for (size_t i = 0; i < NAME_HASHES && kumomta->name_entry_count > 0; i++) {
        for (const struct name_entry *entry = kumomta->names[i]; entry != NULL;
             entry = entry->next) {
            with_slots += check_leases(service, entry->leases);
        }
    }
    INVARIANT(with_slots == service->holdings->leases);
}
