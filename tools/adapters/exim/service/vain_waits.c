/* SPDX-License-Identifier: MIT */
/*
 * Wait only once for a share of a quota that does not come.
 *
 * When this host's share of a quota is used up, a delivery of Exim waits for the cluster to grant a
 * larger one. That share comes at once or much later, and the host cannot see which. If each
 * message of a sender with a full quota waited, the queue runners would not get to other mail. So a
 * wait that got no slot is remembered for KEPT_MS, and *covers* similar mail, which then does not
 * wait.
 *
 * A wait covers only mail that has at least as many recipients, and all the same quotas. Comparing
 * the quota that refuses first is not enough: it can be a relay's, although only the sender's is
 * full.
 */
#include "tools/adapters/exim/service/delivery.h"

enum { WAITS = 1024, KEPT_MS = 30000 }; /* how many waits are remembered, and for how long */

static struct vain_wait {
    struct cached cached; /* key_of_quotas(), and when the wait ended, in ms */
    unsigned recipients;  /* of the batch that has waited */
} waits[WAITS];

enum { ALL_HAVE_ROOM = 0 };

/* @return a hash of all quotas of a request; ALL_HAVE_ROOM: none of them is full on this host */
static uint64_t key_of_quotas(struct service *service, const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits = {0};
    (void)read_limits_of_request(service, request, &why, &limits);

    uint64_t key = 0;
    bool all_have_room = true;
    for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count; bound++) {
        if (bound_counts_accepted(bound)) {
            key += bound->id;
            if (!bound_has_room(bound, count_recipients(request))) {
                all_have_room = false;
            }
        }
    }
    return all_have_room ? ALL_HAVE_ROOM : key;
}

void vain_waits_note(struct service *service, const struct client *client) {
    const struct bound *awaited = limits_find(&client->limits, limits_hash_name(client->counter));
    if (awaited != NULL && bound_counts_accepted(awaited)) {
        const uint64_t key = key_of_quotas(service, &client->request);
        struct vain_wait *wait = CACHE_PLACE(waits, key);
        *wait = (struct vain_wait){.cached = {.key = key, .used_at = service_clock()},
                                   .recipients = count_recipients(&client->request)};
    }
}

bool vain_waits_cover(struct service *service, const struct request *request) {
    const uint64_t key = key_of_quotas(service, request);
    const struct vain_wait *wait = CACHE_PLACE(waits, key);
    if (key == ALL_HAVE_ROOM || wait->cached.key != key) {
        return false;
    }
    return count_recipients(request) >= wait->recipients &&
           service_clock() - wait->cached.used_at < KEPT_MS;
}
