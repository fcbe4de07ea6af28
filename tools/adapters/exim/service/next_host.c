/* SPDX-License-Identifier: MIT */
#include "tools/adapters/exim/service/next_host.h"

#include <stdlib.h>

#include "tools/adapters/exim/service/refund.h"

enum {
    WAIT_MS = 65000,       /* outlasts a window of a minute with its padding */
    LONG_WAIT_MS = 630000, /* slotshare.main gives up on an answer after 11 minutes */
};

static struct limits_view limits_of(struct service *service, const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits = {0};
    (void)read_limits_of_request(service, request, &why, &limits);
    return limits;
}

/* The library's queue counts all limits at once. So a message whose quotas are counted waits for a
 * rate outside of it, where all other mail comes first. It had better count its quotas anew, unless
 * they are so full that other mail could take its place there. */
static bool needs_place_in_line(const struct limits_view *limits, unsigned recipients) {
    bool awaits_rate = false;
    for (const struct bound *at = limits->bound; at < limits->bound + limits->count; at++) {
        if (bound_counts_accepted(at)) {
            if (!bound_has_room(at, recipients)) {
                return false;
            }
        } else if (bound_counts_messages(at) && !bound_is_pace(at)) {
            awaits_rate |= !at->admits || at->waiting > 0;
        }
    }
    return limits->has_quota && awaits_rate;
}

/* A pace gets no long wait. It turns every few seconds, unless the receiver takes no mail at all.
 */
static bool waits_only_for_shared_limits(struct service *service, struct request request,
                                         const struct limits_view *limits, const char *last_host) {
    request.to.host = last_host;
    const struct limits_view last = limits_of(service, &request);

    for (const struct bound *at = limits->bound; at < limits->bound + limits->count; at++) {
        if (!at->admits && (bound_is_pace(at) || limits_find(&last, at->id) == NULL)) {
            return false;
        }
    }
    return true;
}

int64_t next_host_begin_wait(struct service *service, struct client *client,
                             struct transport *transport) {
    struct request *request = &client->request;
    const struct limits_view limits = limits_of(service, request);
    const uint64_t counted = strtoull(transport->counted, NULL, 16);
    const bool was_offered =
        transport->greeted_by != 0 && transport->greeted_by != transport->address;
    const bool joins_line = was_offered && refund_is_exact(service, client) &&
                            needs_place_in_line(&limits, count_recipients(request));
    const bool counts_anew = counted != 0 && (counted != limits.message_key || joins_line);
    const bool is_refunded = counts_anew && refund_before_counting_anew(service, client, counted);
    if (is_refunded) {
        transport->counted[0] = '\0';
    }

    /* If another address has been offered the message, short windows count it again. */
    if (!was_offered) {
        request->counted = transport->counted;
    }

    /* Without a refund, the last host may have taken some recipients, so a new start gets further.
     */
    if (transport->last_host[0] == '\0' || (counts_anew && !is_refunded)) {
        return WAIT_MS;
    }
    return waits_only_for_shared_limits(service, *request, &limits, transport->last_host)
               ? LONG_WAIT_MS
               : WAIT_MS;
}
