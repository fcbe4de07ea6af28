/* SPDX-License-Identifier: MIT */
/*
 * The request "keep" tells a client that reuses its connections whether one may stay open. The
 * answer "no" is binding, because the slot is no longer within the limits. With "wanted", the
 * client decides: it may have several connections, of which one waiter needs only one.
 *
 * A "take" can overtake the waiters of other processes. So a client that has given up its slot for
 * them first asks "waiters" until they have had theirs.
 */
#include "tools/adapters/socket/line/keep.h"

#include "tools/adapters/socket/line/grant.h"
#include "tools/adapters/socket/line/look.h"
#include "tools/adapters/socket/line/refusal.h"

static bool full_limit_has_waiters(const struct service *service,
                                   const struct slotshare_explanation *why) {
    for (uint32_t i = 0; i < why->count; i++) {
        const struct slotshare_limit *limit = &why->counter[i];
        const bool has_no_free_slot = limit->seconds == 0 && !limit->would_admit;
        if (has_no_free_slot && count_clients_waiting_for_limit(service, limit) > 0) {
            return true;
        }
    }
    return false;
}

void answer_whether_to_keep_connection(struct service *service, struct client *client) {
    const bool has_segment = service_ensure_segment_open(service) == SLOTSHARE_OK;
    struct lease *lease = find_lease_with_valid_slot(service, client);
    if (!has_segment || lease == NULL) {
        client_append(client, "no\n");
        return;
    }

    slotshare *handle = service->segment.handle;
    const slotshare_slot slot = lease->slots.slot[0];
    struct slotshare_connection to = names_of_lease(lease);
    struct slotshare_explanation why;
    struct limits_view limits;
    if (slotshare_excess(handle, slot, NULL) != SLOTSHARE_OK ||
        limits_read(handle, &to, /* recipients = */ 1, &why, &limits) != SLOTSHARE_OK) {
        client_append(client, "no\n");
        return;
    }

    bool is_wanted = full_limit_has_waiters(service, &why);
    if (!is_wanted && client->request.is_idle) {
        is_wanted =
            slotshare_private_idle_slot_is_wanted(handle, slot, &line_lease_of(lease)->idle);
    }
    client_append(client, "%s\n", is_wanted ? "wanted" : "yes");
}

void answer_number_of_waiters(struct service *service, struct client *client) {
    struct slotshare_explanation why;
    struct limits_view limits;
    const int result = read_limits_of_request(service, &client->request, &why, &limits);
    if (result != SLOTSHARE_OK) {
        answer_limits_unavailable(service, client, "no", result);
        return;
    }

    int waiters = 0;
    for (uint32_t i = 0; i < why.count; i++) {
        waiters += count_clients_waiting_for_limit(service, &why.counter[i]);
    }
    client_append(client, "ok %d\n", waiters);
}
