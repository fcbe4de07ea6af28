/* SPDX-License-Identifier: MIT */
/*
 * Decide whether a slot is available, without acquiring it: it is free, or worth waiting for.
 * Waiting is not worth it if a limit cannot admit the request in time, or if as many clients wait
 * already as the request tolerates (request->waiters).
 */
#include "tools/adapters/socket/line/look.h"

#include <string.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "tools/adapters/socket/base/backlog.h"
#include "tools/adapters/socket/line/refusal.h"

/* A polling client counts only if its request was queued for this counter before. */
static bool waits_for_counter(const struct client *client, const char *counter) {
    return client->waits && strcmp(client->counter, counter) == 0;
}

int count_clients_waiting_for_limit(const struct service *service,
                                    const struct slotshare_limit *limit) {
    int count = 0;

    for (const struct client *client = service->clients; client != NULL; client = client->next) {
        if (waits_for_counter(client, limit->counter)) {
            count++;
        }
    }
    return MAX(limit->waiting, count);
}

/* Return the domain of a sender, or all of a name that has none. */
static const char *domain_of_sender(const char *sender) {
    const char *at_sign = strrchr(sender, '@');
    return at_sign != NULL ? at_sign : sender;
}

/* Do two requests share the places for waiters? If the configuration has senders, each of them has
 * places of its own. Otherwise, each domain of senders has, so that one customer's campaign sends
 * no other customer's mail to a queue run. */
static bool are_of_same_group(const char *identity, const char *other, bool by_sender) {
    if (by_sender) {
        return strcmp(identity, other) == 0;
    }

    const struct identity one = identity_split(identity);
    const struct identity two = identity_split(other);
    return strcmp(one.binding, two.binding) == 0 &&
           strcmp(domain_of_sender(one.sender), domain_of_sender(two.sender)) == 0;
}

/* Count the clients that wait for a counter, and are of the same group as this request. */
static int count_waiters_of_same_group(const struct service *service, const struct request *request,
                                       const char *counter) {
    const char *identity = empty_if_null(request->to.binding);
    const bool by_sender = slotshare_uses_senders(service->segment.handle) == 1;
    int count = 0;

    for (const struct client *client = service->clients; client != NULL; client = client->next) {
        if (waits_for_counter(client, counter) &&
            are_of_same_group(identity, empty_if_null(client->request.to.binding), by_sender)) {
            count++;
        }
    }
    return count;
}

/* Only the requests that the service makes up for Exim have hooks. */
static bool is_new_mail_of_exim(const struct request *request) {
    return request->burst && request->hooks != NULL;
}

/* Limits are acquired in their order, so mail waits at the first that refuses. */
static const struct slotshare_limit *limit_to_wait_at(const struct slotshare_explanation *why) {
    for (uint32_t i = 0; i < why->count; i++) {
        if (!why->counter[i].would_admit) {
            return &why->counter[i];
        }
    }
    return &why->counter[why->decisive];
}

bool has_too_many_waiters(const struct service *service, const struct request *request,
                          const struct slotshare_explanation *why) {
    const struct slotshare_limit *limit = limit_to_wait_at(why);
    int64_t max_waiters = request->waiters;
    if (request->burst) {
        max_waiters = max_waiters_for_new_mail(limit, request->waiters);
    }

    if (is_new_mail_of_exim(request) &&
        count_waiters_of_same_group(service, request, limit->counter) < request->waiters) {
        max_waiters *= 2;
    }
    return count_clients_waiting_for_limit(service, limit) >= max_waiters;
}

/* @return SLOTSHARE_OK: a slot is free for this connection, or worth waiting for; SLOTSHARE_FULL:
 *         it is not; otherwise an error of the library */
static int check_availability_for_names(struct service *service, struct slotshare_connection to,
                                        const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits;
    const int result = explain_connection(service, &to, /* recipients = */ 1, &why, &limits);
    if (result != SLOTSHARE_OK || why.would_admit) {
        return result;
    }

    if (request->wait_ms > 0 && limits_find_futile(&limits, request->wait_ms) != NULL) {
        return SLOTSHARE_FULL;
    }
    return has_too_many_waiters(service, request, &why) ? SLOTSHARE_FULL : SLOTSHARE_OK;
}

int check_slot_availability(struct service *service, const struct request *request) {
    return check_availability_for_names(service, names_for_limits(service, request), request);
}

int check_any_host_has_slot(struct service *service, struct client *client) {
    struct slotshare_connection to = client->request.to;
    char no_hosts[] = "";
    /* strtok_r() needs a writable pointer to the hosts, which are in the client's line. */
    char *rest = to.host != NULL ? client->line + (to.host - client->line) : no_hosts;
    int result = SLOTSHARE_FULL;

    to.host = strtok_r(NULL, ",", &rest);
    do {
        result = check_availability_for_names(service, to, &client->request);
        to.host = strtok_r(NULL, ",", &rest);
    } while (result == SLOTSHARE_FULL && to.host != NULL);
    return result;
}

/* Answer "look": is a slot available for any of the hosts? This begins a new attempt, so earlier
 * refusals of the message no longer apply. */
void answer_slot_availability_query(struct service *service, struct client *client) {
    const struct request *request = &client->request;

    forget_refusals_of_message(service, request);
    recipient_count_add(&service->looks, request->message, request->to.domain, client->pid);

    const int result = check_any_host_has_slot(service, client);
    if (result == SLOTSHARE_OK) {
        client_append(client, "yes\n");
    } else if (result == SLOTSHARE_FULL) {
        backlog_note_message_waiting(service, request);
        client_append(client, "no\n");
    } else {
        answer_limits_unavailable(service, client, "no", result);
    }
}
