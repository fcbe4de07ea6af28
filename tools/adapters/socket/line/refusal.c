/* SPDX-License-Identifier: MIT */
/*
 * Answer the requests of the line protocol that get no slot, and remember those refusals.
 *
 * A mail server whose request is refused may go on to a backup host. To prevent that, each refusal
 * is remembered by message, recipient and host. The mail then "awaits" that host, and gets no slot
 * for another one. The request "waits" asks about these refusals.
 */
#include "tools/adapters/socket/line/refusal.h"

#include <inttypes.h>
#include <strings.h>

#include "tools/adapters/socket/base/backlog.h"
#include "tools/adapters/socket/line/wait.h"
#include "tools/lib/safe_call.h"

/* ---- remembered refusals ---- */

struct refusal *find_awaited_host(struct service *service, const struct request *request) {
    return refused_hosts_find_awaited(&service->refused, request->message, request->recipient);
}

bool may_wait_for_other_host(struct service *service, const struct request *request) {
    const struct refusal *awaited = find_awaited_host(service, request);
    if (request->age_ms > 0 && request->age_ms > service_clock() - service->started_at) {
        return true;
    }

    if (awaited == NULL || request->equal) {
        return false;
    }
    return strcasecmp(awaited->host, empty_if_null(request->to.host)) != 0;
}

static void store_refusal(struct service *service, const struct request *request) {
    /* Exim tries fallback hosts only after all other deliveries of the message have ended. */
    enum { REFUSED_S = 60, ATTEMPT_REFUSED_S = 24 * 60 * 60 };
    refused_hosts_record(&service->refused, request->message, request->recipient, request->to.host,
                         request->attempt ? ATTEMPT_REFUSED_S : REFUSED_S);
}

void store_refusal_as_attempt(struct service *service, struct request *request) {
    request->attempt = true;
    store_refusal(service, request);
}

void stop_awaiting_host(struct refusal *awaited, const struct request *request) {
    if (awaited != NULL && !request->equal) {
        awaited->recipient = 0;
    }
}

void forget_refusals_of_message(struct service *service, const struct request *request) {
    struct refusal *refusal = NULL;
    while ((refusal = refused_hosts_next(&service->refused, request->message, refusal)) != NULL) {
        refusal->until = 0;
    }
}

/* Answer "waits". A client can skip a host that was refused for another recipient, so that is a
 * refusal for this one, too. */
void answer_whether_recipient_waits(struct service *service, struct client *client) {
    const struct request *request = &client->request;
    bool waits = find_awaited_host(service, request) != NULL;

    /* Search the refusals of the message for this host. `refusal` stays NULL without a match. */
    struct refusal *refusal = NULL;
    while (!waits && request->recipient != NULL &&
           (refusal = refused_hosts_next(&service->refused, request->message, refusal)) != NULL) {
        waits = strcasecmp(refusal->host, empty_if_null(request->to.host)) == 0;
    }

    if (refusal != NULL) {
        store_refusal(service, request);
    }
    client_append(client, waits ? "yes\n" : "no\n");
}

/* ---- answers ---- */

void answer_limits_unavailable(struct service *service, struct client *client, const char *refusal,
                               int result) {
    if (slotshare_must_hold(result)) {
        service_handle_error(service, result);
        client_append(client, "%s %s\n", refusal, service_error_text(service, result));
    } else {
        client_append(client, "error there is no segment\n");
    }
}

void answer_limit_is_full(struct service *service, struct client *client, int result,
                          uint64_t retry_ms) {
    char reason[2 * REASON_BYTES];
    if (result == SLOTSHARE_ERECIPIENTS) {
        explain_too_many_recipients(service->segment.handle, reason, sizeof reason);
        client_append(client, "full 60000 %s\n", reason);
    } else if (result != SLOTSHARE_FULL) {
        answer_limits_unavailable(service, client, "full 1000", result);
    } else if (retry_ms != RETRY_UNKNOWN) {
        client_append(client, "full %llu\n", (unsigned long long)retry_ms);
    } else {
        client_append(client, "full\n");
    }
}

/* Refuse an attempt, and name the limit that it will probably wait for longest. */
static void answer_full_with_limit_key(struct service *service, struct client *client) {
    struct slotshare_explanation why;
    struct limits_view limits;
    const int result = read_limits_of_request(service, &client->request, &why, &limits);
    if (result != SLOTSHARE_OK) {
        answer_limits_unavailable(service, client, "full 1000", result);
        return;
    }

    const struct bound *futile = limits_find_futile(&limits, 0);
    if (futile != NULL) {
        const bool is_rate = futile == limits_find_exhausted_rate(&limits, 0);
        const int64_t retry_ms = is_rate ? futile->retry_ms : 0;
        const char *closed = futile->is_closed ? " closed" : "";
        client_append(client, "full %" PRId64 " limit=%" PRIx64 "%s\n", retry_ms, futile->id,
                      closed);
        return;
    }

    /* Otherwise, name the lowest limit that refuses. */
    const struct slotshare_limit *limit = &why.counter[why.decisive];
    for (uint32_t i = 0; i < why.count; i++) {
        if (!why.counter[i].would_admit && why.counter[i].limit < limit->limit) {
            limit = &why.counter[i];
        }
    }
    client_append(client, "full 0 limit=%" PRIx64 "\n", limits_hash_name(limit->counter));
}

void refuse_slot(struct service *service, struct client *client, int result, uint64_t retry_ms) {
    if (client->request.hooks != NULL) {
        client->request.hooks->refused(service, client, result);
        return;
    }

    if (result == SLOTSHARE_FULL) {
        backlog_note_message_waiting(service, &client->request);
    }
    if (slotshare_must_hold(result)) {
        store_refusal(service, &client->request);
    }

    if (result == SLOTSHARE_FULL && client->request.attempt) {
        answer_full_with_limit_key(service, client);
    } else {
        answer_limit_is_full(service, client, result, retry_ms);
    }
}
