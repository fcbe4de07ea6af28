/* SPDX-License-Identifier: MIT */
/*
 * Wait only once for a share of a quota that does not come.
 *
 * A larger share comes at once or much later, and no snapshot tells which. If each message of a
 * full sender waited for it, the queue runners would not get to other mail.
 *
 * A wait decides only about mail that is as large, and has all the same quotas. The one that
 * refuses first can be a relay's, although only the sender's is full.
 */
#include "tools/adapters/exim/service/delivery.h"

enum { WAITS = 1024, KEPT_MS = 30000 }; /* how many waits are remembered, and for how long */

static struct vain_wait {
    struct cached cached;
    unsigned recipients;
} waits[WAITS];

/* @return a hash of all its quotas; 0: they have room on this host */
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
    return all_have_room ? 0 : key;
}

void vain_waits_note(struct service *service, const struct client *client) {
    const struct bound *awaited = limits_find(&client->limits, limits_hash_name(client->counter));
    if (awaited != NULL && bound_counts_accepted(awaited)) {
        const uint64_t key = key_of_quotas(service, &client->request);
        struct vain_wait *wait = CACHE_PLACE(waits, key);
        *wait = (struct vain_wait){{key, service_clock()}, count_recipients(&client->request)};
    }
}

bool vain_waits_cover(struct service *service, const struct request *request) {
    const uint64_t key = key_of_quotas(service, request);
    const struct vain_wait *wait = CACHE_PLACE(waits, key);
    if (key == 0 || wait->cached.key != key) {
        return false;
    }
    return count_recipients(request) >= wait->recipients &&
           service_clock() - wait->cached.used_at < KEPT_MS;
}
