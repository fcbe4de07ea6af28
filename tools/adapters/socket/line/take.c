/* SPDX-License-Identifier: MIT */
/*
 * The requests of the line protocol that a limit can refuse: "look" (is a slot available?), "take"
 * (give me one) and "send" (count a message in its connection). A request that cannot succeed at
 * once can wait until its deadline. The state of its client is then one of these:
 *
 *     state    waits  polls  begins with             ends with
 *     queued   yes    no     begin_queued_wait       finish_waiting_request, for the library
 *     polling  yes    yes    schedule_request_retry  retry_waiting_requests, which calls `resume`
 *
 * Both end through end_wait(). answer_take_slot() can then run again for the same request. It
 * keeps client->request and client->deadline, and computes `counting`, `cost` and `limits` again.
 * Only a queued wait sets client->counter and client->takes. The counter stays until
 * dispatch_line_request() clears it for the next request.
 *
 * client->counting says how "take" treats the message:
 *
 *     COUNT_NEVER    acquire the slot
 *     COUNT_NOW      acquire the slot and count the message, in one call
 *     COUNT_LATER    acquire the slot, and reserve capacity until "send"
 *     COUNT_APART    poll while a short rate limit is full; acquire the slot; count; answer
 *     COUNT_BLOCKED  poll without a slot, and choose again
 */
#include "tools/adapters/socket/line/take.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "tools/adapters/socket/base/backlog.h"
#include "tools/adapters/socket/line/counting.h"
#include "tools/lib/safe_call.h"

/* ---- waits ---- */

enum {
    POLL_MS = 20,   /* between two attempts of a client that waits outside the library's queue */
    IDLE_MS = 1000, /* between two calls of retry_waiting_requests() if no client polls */
    GRACE_MS = 1000 /* a lease that waits for its count outlasts the client's deadline by this */
};

#define RETRY_UNKNOWN UINT64_MAX /* as retry_ms, which is when a rate limit may have capacity */

static int ms_until_deadline(const struct client *client) {
    const int64_t left = client->deadline - service_clock();
    return left > 0 ? (int)left : 0;
}

bool schedule_request_retry(struct service *service, struct client *client,
                            void (*resume)(struct service *, struct client *)) {
    client->resume = resume;
    const bool has_time = ms_until_deadline(client) > 0;
    client->polls = has_time;
    client->waits = has_time;

    if (client->polls && service->poll_at == 0) {
        service->poll_at = service_clock() + POLL_MS;
    }
    return client->polls;
}

static void end_wait(struct client *client) {
    client->polls = false;
    client->waits = false;
}

/* ---- refusals ---- */

/* Find the refusal after which this recipient's mail waits for a slot. NULL: none. */
static struct refusal *find_awaited_host(struct service *service, const struct request *request) {
    return refused_hosts_find_awaited(&service->refused, request->message, request->recipient);
}

/* Must the mail wait for another host? A delivery that is older than this process may have been
 * refused by the previous one, and could now get to a backup or fallback host. */
static bool may_wait_for_other_host(struct service *service, const struct request *request) {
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

/* Remember a refusal of "send" for as long as that of an attempt. The request is marked as an
 * attempt for that, so it must get its final answer next. */
static void store_refusal_as_attempt(struct service *service, struct request *request) {
    request->attempt = true;
    store_refusal(service, request);
}

/* Let the recipient's mail go on to the next host if the awaited one is down. Unlike an expired
 * refusal, this one still applies to the message's other recipients.
 * @param awaited  from find_awaited_host(); can be NULL */
static void stop_awaiting_host(struct refusal *awaited, const struct request *request) {
    if (awaited != NULL && !request->equal) {
        awaited->recipient = 0;
    }
}

/* Let all refusals of the request's message expire. */
static void forget_refusals_of_message(struct service *service, const struct request *request) {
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

/* Answer why the limits cannot be asked. The answer "error" lets a client choose to deliver, so it
 * is only for a host without a segment and a configuration. Every other problem is a refusal, with
 * its reason. */
static void answer_limits_unavailable(struct service *service, struct client *client,
                                      const char *refusal, int result) {
    if (slotshare_must_hold(result)) {
        service_handle_error(service, result);
        client_append(client, "%s %s\n", refusal, service_error_text(service, result));
    } else {
        client_append(client, "error there is no segment\n");
    }
}

/* Answer "full", and add the ms after which the client should ask again, if they are known. */
static void answer_limit_is_full(struct service *service, struct client *client, int result,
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

/* A polling client counts only if its request was queued for this counter before. */
static bool waits_for_counter(const struct client *client, const char *counter) {
    return client->waits && strcmp(client->counter, counter) == 0;
}

/* Return how many wait for the limit that refuses: by the library's count, or by that of this
 * service's clients if that is higher. */
static int count_clients_waiting_for_limit(const struct service *service,
                                           const struct slotshare_explanation *why) {
    const struct slotshare_limit *limit = &why->counter[why->decisive];
    int count = 0;

    for (const struct client *client = service->clients; client != NULL; client = client->next) {
        if (waits_for_counter(client, limit->counter)) {
            count++;
        }
    }
    return MAX(limit->waiting, count);
}

/* Count the clients that wait for a counter, and have their turns together with this request. */
static int count_waiters_with_same_turn(const struct service *service,
                                        const struct request *request, const char *counter) {
    const char *identity = empty_if_null(request->to.binding);
    const bool by_sender = slotshare_uses_senders(service->segment.handle) == 1;
    int count = 0;

    for (const struct client *client = service->clients; client != NULL; client = client->next) {
        if (!waits_for_counter(client, counter)) {
            continue;
        }

        /* Mail takes turns by sender if the configuration has senders, and otherwise by binding. */
        const char *other = empty_if_null(client->request.to.binding);
        const bool has_same_turn = by_sender ? strcmp(identity, other) == 0
                                             : strcmp(identity_split(identity).binding,
                                                      identity_split(other).binding) == 0;
        if (has_same_turn) {
            count++;
        }
    }
    return count;
}

/* Only the requests that the service makes up for Exim have hooks. */
static bool is_new_mail_of_exim(const struct request *request) {
    return request->burst && request->hooks != NULL;
}

/* Do at least as many clients wait for the refusing limit as this request tolerates? Only mail
 * that waits gets its turn, so a campaign in Exim must leave room for the new mail of others. That
 * mail tolerates twice as many while few waiters have the same turn. */
static bool has_too_many_waiters(const struct service *service, const struct request *request,
                                 const struct slotshare_explanation *why) {
    const struct slotshare_limit *limit = &why->counter[why->decisive];
    int64_t max_waiters = request->waiters;
    if (request->burst) {
        max_waiters = max_waiters_for_new_mail(limit, request->waiters);
    }

    if (is_new_mail_of_exim(request) &&
        count_waiters_with_same_turn(service, request, limit->counter) < request->waiters) {
        max_waiters *= 2;
    }
    return count_clients_waiting_for_limit(service, why) >= max_waiters;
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

/* Answer a request that gets no slot, and remember the refusal. If the request has hooks, leave
 * all of that to them. */
static void refuse_slot(struct service *service, struct client *client, int result,
                        uint64_t retry_ms) {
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

struct lease *find_own_lease(const struct service *service, const struct client *client) {
    const char *id = client->request.id;

    for (struct lease *lease = service->leases; lease != NULL; lease = lease->next) {
        const bool is_owner = lease->client == client ||
                              (lease->process != NULL && lease->process->pid == client->pid);
        if (lease_is_over(lease) || !is_owner) {
            continue;
        }

        const bool is_meant = id != NULL ? strcmp(lease->id, id) == 0 : !lease_is_tied(lease);
        if (is_meant) {
            return lease;
        }
    }
    return NULL;
}

struct lease *find_lease_with_valid_slot(const struct service *service,
                                         const struct client *client) {
    struct lease *lease = find_own_lease(service, client);
    if (lease == NULL || lease->segment != service->segment.generation) {
        return NULL;
    }
    return service->segment.handle != NULL ? lease : NULL;
}

/* ---- grants ---- */

/* Say "ok", the lease's id, and what the client must still have counted. */
static void append_grant(struct client *client, const struct lease *lease, bool owes_quotas) {
    client_append(client, "ok %s", lease->id);

    if (owes_quotas) { /* no key, because the next attempt must count again */
        const char *first_stage = client->counting == COUNT_LATER ? "attempt," : "";
        client_append(client, " stages=%saccepted", first_stage);
    } else if (client->limits.message_key != 0) {
        const char *state = client->counting == COUNT_LATER ? "due" : "counted";
        client_append(client, " %s=%" PRIx64, state, client->limits.message_key);
    }
    client_append(client, "\n");
}

/* Answer a request that has got its slot. Reserve capacity for what is yet to be counted, and
 * update the backlog. */
static void answer_with_lease(struct service *service, struct client *client, struct lease *lease) {
    const struct request *request = &client->request;
    const bool owes_quotas = client->cost.quotas == QUOTAS_BEFORE_DATA;

    if (client->counting == COUNT_LATER || owes_quotas) {
        booking_reserve(&lease->booking, &client->limits, client->cost.recipients);
    }
    if (client->counting == COUNT_NOW || client->counting == COUNT_APART) {
        booking_keep_quotas(&lease->booking);
        note_message_counted(service, client);
    }

    append_grant(client, lease, owes_quotas);

    backlog_note_slot_granted(service, request);
    if (request->hooks == NULL && !request->staged) { /* the client will report no outcome */
        backlog_note_sent(service, request);
    } else if (request->hooks != NULL && request->hooks->granted != NULL) {
        request->hooks->granted(service, client, lease);
    }
}

static bool count_may_succeed_in_time(const struct client *client, int result, uint64_t retry_ms) {
    return result == SLOTSHARE_FULL &&
           (retry_ms == RETRY_UNKNOWN || retry_ms <= (uint64_t)ms_until_deadline(client));
}

/* The second half of COUNT_APART: the slot is taken, so count the message, and then answer. */
static void count_and_answer_with_lease(struct service *service, struct client *client) {
    struct lease *lease = find_lease_with_valid_slot(service, client);
    uint64_t retry_ms = RETRY_UNKNOWN;
    if (lease == NULL) {
        refuse_slot(service, client, SLOTSHARE_FULL, retry_ms);
        return;
    }

    const int result = count_message_of_lease(service, client, lease, &retry_ms);
    if (result == SLOTSHARE_OK) {
        lease->until = INT64_MAX; /* undo the expiry that begin_count_apart() has set */
        answer_with_lease(service, client, lease);
        return;
    }

    if (count_may_succeed_in_time(client, result, retry_ms) &&
        schedule_request_retry(service, client, count_and_answer_with_lease)) {
        return;
    }
    lease_end(service, lease);
    refuse_slot(service, client, result, retry_ms);
}

void close_receipt(struct lease *lease) {
    receipt_close(&line_lease_of(lease)->receipt);
}

/* The count may have to poll, and the lease can end meanwhile. So the request gets the lease's id,
 * by which each try finds it again. */
static void begin_count_apart(struct service *service, struct client *client, struct lease *lease) {
    memcpy(client->lease_id, lease->id, sizeof client->lease_id);
    client->request.id = client->lease_id;
    lease->until = client->deadline + GRACE_MS; /* in case the client gives up */
    count_and_answer_with_lease(service, client);
}

/* Make a lease for an acquired slot, and answer the client. Release the slot if that fails. */
static void grant_lease(struct service *service, struct client *client, slotshare_slot slot) {
    static const struct lease_kind kind = {.size = sizeof(struct line_lease),
                                           .free_own_fields = close_receipt};
    const struct site_slots slots = {.count = 1, .slot = {slot}};

    struct refusal *awaited = find_awaited_host(service, &client->request);
    struct lease *lease =
        lease_add(service, &service->leases, &kind, client, client->request.until_exit != 0);
    stop_awaiting_host(awaited, &client->request);
    if (lease == NULL) {
        (void)slotshare_release(service->segment.handle, slot);
        client_append(client, "error the process has ended, or out of memory\n");
        return;
    }

    lease_set_slots(service, lease, &slots);

    /* Later requests about the lease need the names of its connection. */
    const struct slotshare_connection to = names_for_limits(service, &client->request);
    struct line_lease *line = line_lease_of(lease);
    memcpy(line->binding, identity_split(to.binding).binding, sizeof line->binding);
    (void)snprintf(line->identity, sizeof line->identity, "%s", empty_if_null(to.binding));
    (void)snprintf(line->domain, sizeof line->domain, "%s", empty_if_null(to.domain));
    (void)snprintf(line->host, sizeof line->host, "%s", empty_if_null(to.host));
    const unsigned long long id = ++service->last_id;
    (void)snprintf(lease->id, sizeof lease->id, "%llu", id);

    if (client->counting == COUNT_APART) {
        begin_count_apart(service, client, lease);
    } else {
        answer_with_lease(service, client, lease);
    }
}

static void grant_or_refuse(struct service *service, struct client *client, int result,
                            slotshare_slot slot, uint64_t retry_ms) {
    if (result == SLOTSHARE_OK) {
        grant_lease(service, client, slot);
    } else {
        refuse_slot(service, client, result, retry_ms);
    }
}

/* ---- "take" ---- */

/* Acquire a slot without waiting. A name that no configuration can have is left out. */
static int acquire_with_valid_names(struct service *service, const struct client *client,
                                    struct slotshare_connection *to, unsigned recipients,
                                    slotshare_slot *slot) {
    int result;
    do {
        if (client->counting == COUNT_NOW) {
            result = slotshare_acquire_for(service->segment.handle, to, recipients, slot, 0, -1);
        } else {
            result = slotshare_acquire(service->segment.handle, to, slot);
        }
    } while (result == SLOTSHARE_ENAME && limits_omit_invalid_name(service->segment.handle, to));
    return result;
}

/* Acquire a slot without waiting. If the segment was replaced, try once more with the new one. */
static int try_acquire(struct service *service, const struct client *client,
                       struct slotshare_connection *to, slotshare_slot *slot) {
    const unsigned recipients = client->cost.recipients;
    int result = SLOTSHARE_EGONE;

    for (int tries = 0; result == SLOTSHARE_EGONE && tries < 2; tries++) {
        result = service_ensure_segment_open(service);
        if (result == SLOTSHARE_OK) {
            result = acquire_with_valid_names(service, client, to, recipients, slot);
        }
        service_handle_error(service, result);
    }
    return result;
}

/* Put the client into the library's queue. New mail (request.burst) waits for one slice of
 * BURST_SLICE_MS at a time, and may_wait_another_slice() decides whether it goes on. */
static int add_to_slot_queue(struct service *service, struct client *client,
                             const struct slotshare_connection *to) {
    int wait_ms = ms_until_deadline(client);
    if (client->request.burst && wait_ms > BURST_SLICE_MS) {
        wait_ms = BURST_SLICE_MS;
    }

    if (client->counting == COUNT_NOW) {
        return slotshare_queue_add_for(service->segment.queue, to, client->cost.recipients, client,
                                       wait_ms);
    }
    return slotshare_queue_add(service->segment.queue, to, client, wait_ms);
}

/* Note that the client is in the library's queue.
 * @param limit  the one that has refused the client */
static void begin_queued_wait(struct service *service, struct client *client,
                              const struct slotshare_limit *limit) {
    client->waits = true;
    backlog_note_message_waiting(service, &client->request);

    memcpy(client->counter, limit->counter, sizeof client->counter);
    if (client->request.burst) {
        client->takes = count_acquires(service->segment.handle, client->counter);
    } else {
        client->takes = 0;
    }
}

static bool request_was_queued(const struct client *client) {
    return client->counter[0] != '\0';
}

/* Should a refused client get its answer at once?
 * @param why  has only the limit that has refused it */
static bool waiting_is_futile(struct service *service, const struct client *client,
                              struct slotshare_connection to,
                              const struct slotshare_explanation *why) {
    const struct request *request = &client->request;
    struct slotshare_explanation why_all;
    struct limits_view refusing_limit, all_limits;

    limits_from_explanation(service->segment.handle, &to, why, &refusing_limit);
    if (!request->attempt) {
        /* For a rate limit of connections, only a process of one delivery gets its answer at once,
         * because other clients may ask again at once. */
        const struct bound *rate = limits_find_exhausted_rate(&refusing_limit, request->wait_ms);
        return rate != NULL && (request->until_exit || bound_counts_messages(rate));
    }

    if (explain_connection(service, &to, client->cost.recipients, &why_all, &all_limits) !=
        SLOTSHARE_OK) {
        return false;
    }
    if (!request_was_queued(client) && request->waiters > 0 &&
        has_too_many_waiters(service, request, &why_all)) {
        return true;
    }
    if (limits_find_closed(&all_limits) != NULL) {
        return true;
    }

    /* Unless the message is counted with the slot, its rate limits do not matter. */
    const struct limits_view *relevant =
        client->counting == COUNT_NOW ? &all_limits : &refusing_limit;
    return limits_find_exhausted_rate(relevant, ms_until_deadline(client)) != NULL;
}

/* Must the request wait without a slot, outside the library's queue? */
static bool must_poll_without_slot(struct service *service, const struct client *client,
                                   const struct slotshare_connection *to) {
    if (client->counting == COUNT_BLOCKED) {
        return true;
    }
    return client->counting == COUNT_APART && attempt_awaits_rate(service, client, *to);
}

void answer_take_slot(struct service *service, struct client *client) {
    const struct request *request = &client->request;
    struct slotshare_connection to = names_for_limits(service, request);
    struct slotshare_explanation why;
    slotshare_slot slot = {0};
    uint64_t retry_ms = RETRY_UNKNOWN;

    if (may_wait_for_other_host(service, request)) {
        refuse_slot(service, client, SLOTSHARE_FULL, retry_ms);
        return;
    }

    client->counting = choose_when_to_count_message(service, client, to);
    if (client->counting == COUNT_APART &&
        limits_find_futile(&client->limits, ms_until_deadline(client)) != NULL) {
        refuse_slot(service, client, SLOTSHARE_FULL, retry_ms);
        return;
    }

    if (must_poll_without_slot(service, client, &to)) {
        if (!schedule_request_retry(service, client, answer_take_slot)) {
            refuse_slot(service, client, SLOTSHARE_FULL, retry_ms);
        }
        return;
    }

    const int result = try_acquire(service, client, &to, &slot);
    if (result == SLOTSHARE_FULL &&
        slotshare_refused(service->segment.handle, &why) == SLOTSHARE_OK) {
        const struct slotshare_limit *limit = &why.counter[0];
        if (ms_until_deadline(client) > 0 && !waiting_is_futile(service, client, to, &why) &&
            add_to_slot_queue(service, client, &to) == SLOTSHARE_OK) {
            begin_queued_wait(service, client, limit);
            return;
        }
        retry_ms = limit->seconds != 0 ? limit->retry_ms : RETRY_UNKNOWN;
    }
    grant_or_refuse(service, client, result, slot, retry_ms);
}

/* New mail waits for another slice if its limit has given slots to others meanwhile, or if only a
 * pace delays it. */
static bool may_wait_another_slice(struct service *service, const struct client *client) {
    if (!client->request.burst) {
        return false;
    }
    return count_acquires(service->segment.handle, client->counter) != client->takes ||
           request_waits_only_for_pace(service, &client->request);
}

void finish_waiting_request(struct service *service, struct client *client, int result,
                            slotshare_slot slot) {
    end_wait(client);

    if (result == SLOTSHARE_FULL && may_wait_another_slice(service, client)) {
        answer_take_slot(service, client);
        return;
    }
    if (result == SLOTSHARE_ERECIPIENTS) { /* only the queue knows the reason, so ask again */
        answer_take_slot(service, client);
        return;
    }

    /* Others can have used the capacity for its message while it waited. */
    if (result == SLOTSHARE_OK && client->counting == COUNT_LATER &&
        choose_when_to_count_message(service, client,
                                     names_for_limits(service, &client->request)) != COUNT_LATER) {
        (void)slotshare_release(service->segment.handle, slot);
        answer_take_slot(service, client);
        return;
    }
    grant_or_refuse(service, client, result, slot, RETRY_UNKNOWN);
}

/* ---- "send" ---- */

void answer_unknown_slot_id(struct client *client) {
    client_append(client, "error no such slot\n");
}

/* Settle the lease's booking after its message was counted or refused, and answer the client.
 * @param is_reserved  the lease has reserved capacity for the message */
static void finish_send_request(struct service *service, struct client *client, struct lease *lease,
                                bool is_reserved, int result, const uint64_t *retry_ms) {
    struct request *request = &client->request;

    if (result == SLOTSHARE_OK) {
        if (request->stage == SLOTSHARE_COUNT_ATTEMPT) {
            booking_keep_quotas(&lease->booking);
        } else {
            booking_cancel(&lease->booking);
        }
        note_message_counted(service, client);
        client_append(client, "ok\n");
        return;
    }

    if (request->hooks != NULL) {
        lease_end(service, lease);
        request->hooks->refused(service, client, result);
        return;
    }
    if (is_reserved) {
        store_refusal_as_attempt(service, request);
    }
    booking_cancel(&lease->booking);
    answer_limit_is_full(service, client, result, *retry_ms);
}

/* Answer "send": may a message be sent now in the connection of this slot? */
void answer_send_request(struct service *service, struct client *client) {
    struct request *request = &client->request;
    struct lease *lease = find_lease_with_valid_slot(service, client);
    uint64_t retry_ms = 0;
    if (lease == NULL) {
        answer_unknown_slot_id(client);
        return;
    }

    const bool is_reserved = booking_is_reserved(&lease->booking);
    client->cost = (struct cost){.recipients = count_recipients(request)};
    if (request->hooks != NULL && request->hooks->price != NULL) {
        struct slotshare_explanation why;
        (void)read_limits_of_request(service, request, &why, &client->limits);
        client->cost = request->hooks->price(service, client, /* ahead = */ NULL);
    } else if (request->recipients == 0 && is_reserved) {
        client->cost.recipients = lease->booking.recipients;
    }

    close_receipt(lease);
    const int result = count_message_of_lease(service, client, lease, &retry_ms);
    if (result == SLOTSHARE_OK && request->stage == SLOTSHARE_COUNT_ACCEPTED) {
        receipt_open(&line_lease_of(lease)->receipt, service->segment.handle);
    }
    if (count_may_succeed_in_time(client, result, retry_ms) &&
        schedule_request_retry(service, client, answer_send_request)) {
        return;
    }
    finish_send_request(service, client, lease, is_reserved, result, &retry_ms);
}

/* ---- polling ---- */

static void resume_polling_clients(struct service *service) {
    struct client *polling[CLIENTS_MAX];
    size_t count = 0;

    /* Copy the clients first, because client_serve() can drop one from the list. */
    service->poll_at = 0;
    for (struct client *client = service->clients; client != NULL; client = client->next) {
        if (client->polls) {
            polling[count] = client;
            count++;
        }
    }

    /* The list has the newest client first, so this begins with the oldest. */
    while (count > 0) {
        count--;
        struct client *client = polling[count];
        if (client->polls) { /* the loss of the segment ends all waits */
            end_wait(client);
            client->resume(service, client);
            client_serve(service, client);
        }
    }
}

int retry_waiting_requests(struct service *service) {
    if (service->poll_at != 0 && service->poll_at <= service_clock()) {
        resume_polling_clients(service);
    }
    return service->poll_at != 0 ? POLL_MS : IDLE_MS;
}
