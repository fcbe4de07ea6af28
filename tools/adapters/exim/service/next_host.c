/* SPDX-License-Identifier: MIT */
/*
 * Decide how long a transport of Exim waits for a slot when it has no reservation that fits, as
 * after a failure of its first host, and whether its message is counted again.
 *
 * A *quota* counts only the mail that a receiver accepts, so a message counts there once. A *rate*
 * counts each attempt. The *line* is the library's queue of those who wait for a limit. The wait is
 * long only if each limit that refuses applies to the last host, too: next_host.h says why.
 */
#include "tools/adapters/exim/service/next_host.h"

#include "tools/adapters/exim/service/refund.h"

enum {
    WAIT_MS = 65000,       /* outlasts a window of a minute with its padding */
    LONG_WAIT_MS = 630000, /* slotshare.main gives up on an answer after 11 minutes */
};

/* @return the limits of a request; none if they cannot be read */
static struct limits_view limits_of(struct service *service, const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits = {0};
    (void)read_limits_of_request(service, request, &why, &limits);
    return limits;
}

/* Should a message count its quotas again, in order to join the line? The line counts all limits at
 * once. So a message whose quotas are counted must wait for a rate outside of it, where all other
 * mail comes first. But it keeps its count if a quota is so full that other mail could take its
 * place. */
static bool needs_place_in_line(const struct limits_view *limits, unsigned recipients) {
    bool awaits_rate = false;

    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        if (bound_counts_accepted(bound)) {
            if (!bound_has_room(bound, recipients)) {
                return false;
            }
        } else if (bound_counts_messages(bound) && !bound_is_pace(bound)) {
            if (!bound->admits || bound->waiting > 0) {
                awaits_rate = true;
            }
        }
    }
    return limits->has_quota && awaits_rate;
}

/* Does each limit that refuses apply to the last host, too? A pace gets no long wait, because it
 * has a turn every few seconds, unless the receiver takes no mail at all. */
static bool waits_only_for_shared_limits(struct service *service, struct request request,
                                         const struct limits_view *limits, const char *last_host) {
    request.to.host = last_host;
    const struct limits_view last = limits_of(service, &request);

    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        if (!bound->admits && (bound_is_pace(bound) || limits_find(&last, bound->id) == NULL)) {
            return false;
        }
    }
    return true;
}

int64_t next_host_begin_wait(struct service *service, struct client *client,
                             struct transport *transport) {
    struct request *request = &client->request;
    const struct limits_view limits = limits_of(service, request);
    const uint64_t counted_key = transport_counted_key(transport);

    /* Count the message again if this host has other limits, or to join the line. */
    const bool was_offered_elsewhere =
        transport->greeted_by != 0 && transport->greeted_by != transport->address;
    const bool joins_line = was_offered_elsewhere && refund_is_exact(service, client) &&
                            needs_place_in_line(&limits, count_recipients(request));
    const bool counts_again = counted_key != 0 && (counted_key != limits.message_key || joins_line);

    bool is_refunded = false;
    if (counts_again) {
        is_refunded = refund_before_counting_again(service, client, counted_key);
    }
    if (is_refunded) {
        transport->counted[0] = '\0';
    }

    /* If another address has been offered the message, short windows count it again. */
    if (!was_offered_elsewhere) {
        request->counted = transport->counted;
    }

    /* Choose the wait. A first connection has no earlier host that could have used up a limit. */
    if (transport->last_host[0] == '\0') {
        return WAIT_MS;
    }
    /* Without a refund, the last host may have taken some recipients. The next delivery then gets
     * further than this one. */
    if (counts_again && !is_refunded) {
        return WAIT_MS;
    }
    if (waits_only_for_shared_limits(service, *request, &limits, transport->last_host)) {
        return LONG_WAIT_MS;
    }
    return WAIT_MS;
}
