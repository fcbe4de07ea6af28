/* SPDX-License-Identifier: MIT */
/*
 * Answer a *transport*: the process that Exim forks to send one batch of addresses.
 *
 * Its parent has usually reserved a slot (parent.c). The transport walks through a list of hosts,
 * and asks at these steps for each of their IP addresses:
 *
 *     host          claim the reservation, and choose the key of Exim's retry record
 *     tcp:connect   use the reservation if it fits, or wait for another slot
 *     smtp:connect  count the message, and tie the slot to the connection (also at smtp:ehlo)
 *     further       count a further message to the same batch
 *     tcp:close     end the *lease*, which is the service's record of the slot
 *
 * To Exim, a refusal here is a failure of the host. So once a transport has been refused a host, it
 * is refused all further ones, which keeps the mail off a backup.
 */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "tools/adapters/exim/service/attempt.h"
#include "tools/adapters/exim/service/delivery.h"
#include "tools/adapters/exim/service/grouping.h"
#include "tools/adapters/exim/service/next_host.h"
#include "tools/adapters/exim/service/refund.h"
#include "tools/adapters/socket/base/backlog.h"
#include "tools/adapters/socket/line/counting.h"

enum {
    CONNECTED_WAIT_MS = 5000,      /* longest wait for a rate limit while a connection is open */
    RENEWED_MS = 10000,            /* see renewed_until */
    OVERSIZED_MS = 60 * 60 * 1000, /* how long a batch is known to have too many recipients */
    ADDRESSES = 4096,              /* the size of renewed_until */
    BOTH_STAGES = 0 /* for count_stage(): count a message as an attempt, and as accepted */
};

/* If a refused address has a retry record that is due, Exim renews that one (smtp.c:5767). Other
 * mail would skip the address for a second, and go to the backup. So other mail is refused the
 * address until this time, in ms. The index is the hash of the address. */
static int64_t renewed_until[ADDRESSES];

/* Give the domain of a request the short retry rule. A batch with a leader can have several domains
 * (grouping.h). It is recorded without a name, which makes the rule match all. */
static void record_refused_domains(struct parent *parent, const struct request *request) {
    const char *domain = grouping_has_leader(request) ? NULL : request->to.domain;
    parent_record_name(parent, REFUSED_DOMAIN, domain);
}

/* Refuse the transport this host and all further ones, and record the host and the domain for the
 * short retry rule. If a probe is under way, the batches behind it are postponed, too. */
static void mark_host_refused(struct service *service, const struct request *request,
                              struct transport *transport) {
    struct parent *parent = find_parent_delivery_process(service, request);
    struct part *part = part_of(request);

    transport->verdict = HOST_REFUSED;
    part->is_postponed = true;
    if (part->probe.host != 0) {
        part->stopped_host = part->probe.host;
    }

    parent_record_name(parent, REFUSED_HOST, request->to.host);
    record_refused_domains(parent, request);
    if (parent != NULL && parent->is_in_fallback) { /* Exim has regrouped the addresses */
        parent->is_incomplete = true;
    }
}

/* The hook for a transport that gets no slot, or whose message cannot be counted. */
static void on_slot_refused(struct service *service, struct client *client, int result) {
    struct exim_process *process = exim_find_process(service, client->pid);
    if (result_defers_mail(&client->request, result) && process != NULL) {
        part_postpone_for_lack_of_slot(&client->request);
        mark_host_refused(service, &client->request, &process->transport);
        attempt_note_refusal(service, client);
        refund_note_refusal(service, client);
        process->transport.verdict = HOST_RENEWED;
        renewed_until[process->transport.address % ADDRESSES] = service_clock() + RENEWED_MS;
    }

    if (result == SLOTSHARE_ERECIPIENTS) {
        part_of(&client->request)->oversized = (struct oversized){
            .recipients = client->request.recipients, .until = service_clock() + OVERSIZED_MS};
    }
    answer_no_slot(service, client, result);
}

static void on_slot_granted(struct service *service, const struct client *client,
                            struct lease *lease) {
    struct exim_process *process = exim_find_process(service, client->pid);
    if (process != NULL) {
        process->transport.connected_at = service_clock();
    }
    record_limits_in_lease(service, client, lease);
}

static const struct request_hooks delivery_hooks = {.granted = on_slot_granted,
                                                    .refused = on_slot_refused,
                                                    .price = price_batch,
                                                    .counted = refund_note_counted};
static const struct request_hooks callout_hooks = {.refused = answer_no_slot};

/* ---- choosing a host ---- */

static bool is_reservation_of_part(struct lease *lease, uint64_t part) {
    return !lease_is_over(lease) && line_lease_of(lease)->exim.is_unclaimed &&
           line_lease_of(lease)->exim.part == part;
}

/* @param limits  a result of hash_limits_of_request() */
static bool lease_has_limits(struct lease *lease, uint64_t limits) {
    return line_lease_of(lease)->exim.limits == limits;
}

/* Give the transport a slot that its parent has reserved for this part, if there is one. Batches of
 * one part can have different hosts, so prefer a reservation with the same limits. */
static void claim_reservation(struct service *service, const struct request *request,
                              const struct process *process) {
    const uint64_t part = part_of(request)->cached.key;
    const uint64_t limits = hash_limits_of_request(service, request);
    struct lease *best = NULL;

    for (struct lease *lease = service->leases; lease != NULL; lease = lease->next) {
        if (!is_reservation_of_part(lease, part)) {
            continue;
        }
        if (best == NULL || !lease_has_limits(best, limits) || lease_has_limits(lease, limits)) {
            best = lease;
        }
    }

    if (best != NULL) {
        line_lease_of(best)->exim.is_unclaimed = false;
        best->process = process;
    }
}

/* Handle the first request of a transport. If the part's probe has no transport yet, take this for
 * it. */
static void begin_transport(struct service *service, struct client *client,
                            const struct facts *facts, struct process *process) {
    const struct request *request = &client->request;
    struct probe *probe = &part_of(request)->probe;
    if (probe->transport == 0) {
        probe->transport = client->pid;
    }
    claim_reservation(service, request, process);

    if (facts->is_connected) { /* it has inherited a connection, so tcp:connect will not come */
        attempt_note_host(service, client, facts);
        (void)refund_note_transaction(service, client, facts);
    }
}

static bool has_renewed_retry_record(uint64_t address) {
    return renewed_until[address % ADDRESSES] > service_clock();
}

static bool may_be_refused_for_other_batch(const struct parent *parent,
                                           const struct request *request) {
    return parent == NULL || parent->is_incomplete ||
           parent_has_name(parent, REFUSED_HOST, request->to.host);
}

/* Answer Exim's option retry_include_ip_address. Exim expands it before it tries or skips an
 * address, and again after a failure if the address has had no retry record. "no" gives the retry
 * record a key that other mail does not look up. */
void exim_answer_before_trying_host(struct service *service, struct client *client,
                                    const struct facts *facts, struct process *process) {
    const struct request *request = &client->request;
    struct transport *transport = &process->exim->transport;
    struct parent *parent = find_parent_delivery_process(service, request);
    const uint64_t address = facts->address_key;
    const bool is_new_address = address != transport->address;
    const bool hides_error = !is_new_address && transport->step == TRANSPORT_HIDING_ERROR;

    const bool is_first_request = transport->address == 0;
    if (is_first_request) {
        begin_transport(service, client, facts, process);
    }
    /* Exim asks again after the refusal, so the address has had no retry record to renew. */
    if (transport->verdict == HOST_RENEWED && !is_new_address) {
        renewed_until[address % ADDRESSES] = 0;
    }

    /* Exim silently skips a host that was refused for another batch (retry.c:161), unless the retry
     * record has another key. If Exim asks again while the verdict is still HOST_DOUBTFUL, it has
     * skipped that host. That is a refusal for this batch, too. */
    const bool was_refused = transport->verdict != HOST_ALLOWED || facts->is_refused;
    if (was_refused || (is_new_address && has_renewed_retry_record(address))) {
        mark_host_refused(service, request, transport);
    } else if (is_new_address && may_be_refused_for_other_batch(parent, request)) {
        transport->verdict = HOST_DOUBTFUL;
        part_of(request)->is_postponed = true;
        record_refused_domains(parent, request);
    }

    transport->address = address;
    transport->step = TRANSPORT_CHOOSING;
    const bool uses_usual_retry_key = transport->verdict == HOST_ALLOWED && !hides_error;
    client_append(client, uses_usual_retry_key ? "ok\n" : "no\n");
}

/* ---- a connection ---- */

static bool has_counted_message(struct lease *lease) {
    return line_lease_of(lease)->exim.message_key != 0 && !booking_is_reserved(&lease->booking) &&
           lease->until > service_clock();
}

/* End the leases of a transport, and remember which limits have counted its message. A lease that
 * is tied keeps its slot as long as the connection lasts. */
static void end_leases(struct service *service, struct process *process) {
    struct transport *transport = &process->exim->transport;
    for (struct lease *lease = service->leases; lease != NULL; lease = lease->next) {
        if (lease->process != process) {
            continue;
        }
        if (has_counted_message(lease)) {
            (void)snprintf(transport->counted, sizeof transport->counted, "%" PRIx64,
                           line_lease_of(lease)->exim.message_key);
        }
        lease_end(service, lease);
    }
    (void)lease_sweep(service, &service->leases);
}

/* Count the message of a lease, unless that has been done, and answer the client. This can wait for
 * a rate limit.
 * @param lease  NULL: there is nothing to count */
static void count_message_and_answer(struct service *service, struct client *client,
                                     struct lease *lease) {
    if (lease == NULL || !booking_is_reserved(&lease->booking)) {
        client_append(client, "ok\n");
        return;
    }

    memcpy(client->lease_id, lease->id, sizeof client->lease_id);
    client->request.id = client->lease_id;
    client->request.recipients = line_lease_of(lease)->exim.recipients;
    client->request.hooks = &delivery_hooks;
    client->deadline = service_clock() + CONNECTED_WAIT_MS;
    answer_send_request(service, client);
}

/* Can the lease serve this connection? It is the reservation, or the slot of an address that was
 * unreachable. It must be valid, cover the recipients, and have the same limits. */
static bool lease_matches_connection(struct service *service, struct lease *lease,
                                     const struct request *request) {
    if (lease == NULL || lease->until <= service_clock()) {
        return false;
    }
    if (lease->segment != service->segment.generation) {
        return false;
    }
    if (line_lease_of(lease)->exim.recipients < request->recipients) {
        return false;
    }
    return line_lease_of(lease)->exim.limits != NO_USABLE_LIMITS &&
           line_lease_of(lease)->exim.limits == hash_limits_of_request(service, request);
}

/* Can the message be counted at the greeting? With TLS on connect, that has no event. If Exim
 * pipelines, it ignores a refusal there (smtp.c:760). */
static bool can_count_message_at_greeting(const struct facts *facts,
                                          const struct transport *transport) {
    enum { SMTP = 25, SUBMISSION = 587, ALTERNATIVE_SMTP = 2525 };
    if (facts->is_callout || transport->pipelines) {
        return false;
    }
    return facts->port == SMTP || facts->port == SUBMISSION || facts->port == ALTERNATIVE_SMTP;
}

/* The transport has been refused an earlier host. The answer names the limit of that one. */
static void refuse_further_host(struct service *service, struct client *client,
                                struct process *process, struct transport *transport) {
    struct request *request = &client->request;
    const struct part *part = part_of(request);

    end_leases(service, process);
    mark_host_refused(service, request, transport);
    if (part->host[0] != '\0') {
        request->to.host = part->host;
    }
    answer_no_slot(service, client, SLOTSHARE_FULL);
}

/* Update the records of the host, the transport and its bill, because Exim tries this host. */
static void note_connection_attempt(struct service *service, struct client *client,
                                    const struct facts *facts, struct transport *transport) {
    const struct request *request = &client->request;

    struct host_notes *notes = host_notes_of(request->to.host);
    notes->has_failed = false;
    notes->has_alias = request->alias != NULL;
    notes->cached.used_at = notes->has_alias ? service_clock() : HOST_NOTES_PLAIN;

    transport->verdict = HOST_ALLOWED;
    transport->step = TRANSPORT_CONNECTING;
    transport->connected_at = service_clock();
    if (transport->envelope.left == 0) {
        transport->envelope.left = request->recipients;
    }
    attempt_note_host(service, client, facts);

    /* A refund to the sender can be waiting for this retry. */
    const uint64_t mail = exim_hash(request->message, 0);
    if (receipts_await_retry(mail) &&
        hash_limits_of_request(service, request) != NO_USABLE_LIMITS) {
        receipts_note_retry(service->segment.handle, mail); /* a closed host gets no attempt */
    }

    const bool must_count_again = refund_note_transaction(service, client, facts);
    if (must_count_again) {
        transport->counted[0] = '\0';
    }
    if (!transport->pipelines) {
        refund_await_greeting(service, client);
    }
}

static void remember_host(struct transport *transport, const struct request *request) {
    (void)snprintf(transport->last_host, sizeof transport->last_host, "%s",
                   empty_if_null(request->to.host));
}

/* Answer tcp:connect: use the reserved slot if it fits this connection, or wait for another. */
void exim_answer_tcp_connect_event(struct service *service, struct client *client,
                                   const struct facts *facts, struct process *process) {
    struct request *request = &client->request;
    struct transport *transport = &process->exim->transport;
    struct lease *lease = find_own_lease(service, client);

    request->recipients = estimate_recipients(facts, /* min_recipients = */ 2);
    /* With `sends`, the message is counted together with the slot. */
    request->sends = !can_count_message_at_greeting(facts, transport);
    request->burst = 0;
    request->waiters = 0;

    if (facts->is_callout) {
        end_leases(service, process);
        request->wait_ms = facts->request.wait_ms;
        acquire_slot_until_process_exit(service, client, &callout_hooks);
        return;
    }
    if (transport_is_refused(transport) || facts->is_refused) {
        refuse_further_host(service, client, process, transport);
        return;
    }

    note_connection_attempt(service, client, facts, transport);
    if (!lease_matches_connection(service, lease, request)) {
        end_leases(service, process);
        request->wait_ms = next_host_begin_wait(service, client, transport);
        remember_host(transport, request);
        acquire_slot_until_process_exit(service, client, &delivery_hooks);
        return;
    }

    /* The reservation becomes the slot of this connection, and no longer expires. */
    remember_host(transport, request);
    lease->until = INT64_MAX;
    line_lease_of(lease)->exim.recipients = request->recipients;
    struct lease *to_count = request->sends ? lease : NULL; /* otherwise, the greeting counts it */
    count_message_and_answer(service, client, to_count);
}

/* Let the slot last as long as the kernel has the connection. Otherwise, it lasts until tcp:close,
 * or until the process ends.
 * @param text  the addresses and ports of both ends */
static void tie_lease_to_tcp_connection(struct service *service, struct lease *lease,
                                        const char *text) {
    struct connection_ends ends;
    if (lease == NULL || text == NULL) {
        return;
    }

    if (connection_parse_endpoints(&ends, text) && connection_state(&ends) != CONNECTION_UNKNOWN) {
        lease_tie(service, lease, &ends);
    }
}

/* Answer smtp:connect, which has the receiver's banner, and smtp:ehlo. */
void exim_answer_smtp_greeting_event(struct service *service, struct client *client,
                                     const struct facts *facts, struct transport *transport) {
    struct lease *lease = find_own_lease(service, client);
    const bool is_banner = !facts->is_callout && strcmp(facts->event, "smtp:connect") == 0;

    /* The transport has begun under an earlier service, so its message was not counted. */
    if (is_banner && transport->step == TRANSPORT_UNKNOWN) {
        mark_host_refused(service, &client->request, transport);
        client_append(client, "no mail waits, because slotshare-socket has just restarted\n");
        return;
    }
    if (is_banner && transport->step < TRANSPORT_CONNECTING) {
        /* This event precedes tcp:connect only if Exim pipelines. */
        transport->pipelines = true;
        client_append(client, "ok\n");
        return;
    }

    struct probe *probe = &part_of(&client->request)->probe;
    if (probe->transport == client->pid) { /* the batches behind the probe can go ahead */
        probe->host = 0;
    }
    struct part *part = part_of(&client->request);
    if (is_banner) {
        part->greetings++;
    }

    transport->greeted_by = transport->address;
    attempt_note_greeting(service, client);
    refund_note_greeting(service, client);
    /* An older configuration reports no deliveries, so the greeting stands for one. */
    if (lease != NULL && !lease_is_tied(lease) && !facts->has_outcomes) {
        backlog_note_sent(service, &client->request);
    }

    tie_lease_to_tcp_connection(service, lease, client->request.ends);
    count_message_and_answer(service, client, lease);
}

/* After tcp:close, the transport can turn to another host. */
void exim_handle_tcp_close_event(struct service *service, struct process *process) {
    process->exim->transport.step = TRANSPORT_CHOOSING;
    process->exim->transport.pipelines = false;
    end_leases(service, process);
}

/* ---- a further message of a batch ---- */

/* Have the limits of this request counted the transport's message at its last connection? */
static bool has_limits_of_last_connection(struct service *service, const struct request *request,
                                          const struct transport *transport) {
    struct slotshare_explanation why;
    struct limits_view limits = {0};
    (void)read_limits_of_request(service, request, &why, &limits);
    return limits.message_key == transport_counted_key(transport);
}

/* Count a message whose recipients are counted already. The library counts no message without a
 * recipient, so this costs one too many. To avoid that where possible, count nothing if no limit is
 * one of messages, and leave out the sender if none of its limits is.
 * @return as slotshare_count() */
static int count_further_message(struct service *service, struct slotshare_connection to,
                                 const struct limits_view *limits, int64_t stage) {
    bool counts_messages = false;
    bool counts_sender = false;
    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        if (bound->unit == SLOTSHARE_UNIT_MESSAGES &&
            (stage == BOTH_STAGES || bound_counts_accepted(bound))) {
            counts_messages = true;
            if (bound_is_by_sender(bound)) {
                counts_sender = true;
            }
        }
    }

    /* Cut the sender from the binding, where it follows a comma. The source address stays. */
    char binding[SLOTSHARE_BINDING_MAX + 1];
    if (!counts_sender && to.binding != NULL) {
        (void)snprintf(binding, sizeof binding, "%.*s", (int)strcspn(to.binding, ","), to.binding);
        to.binding = binding;
    }
    if (!counts_messages) {
        return SLOTSHARE_OK;
    }
    return count_stage(service->segment.handle, to, /* recipients = */ 1, stage, NULL);
}

/* Count a further message and answer, or schedule another call if a rate limit may soon admit it. A
 * refusal here is no failure of the host: Exim writes no retry record, and tries no backup. */
static void wait_for_further_message(struct service *service, struct client *client) {
    const struct request *request = &client->request;
    struct slotshare_connection to = names_for_limits(service, request);
    struct slotshare_explanation why;
    struct limits_view limits;

    int result = explain_connection(service, &to, /* recipients = */ 1, &why, &limits);
    if (result == SLOTSHARE_OK) {
        result = count_further_message(service, to, &limits, request->stage);
    }
    if (result == SLOTSHARE_OK) {
        client_append(client, "ok\n");
        return;
    }

    const bool may_wait =
        result == SLOTSHARE_FULL && limits_find_futile(&limits, CONNECTED_WAIT_MS) == NULL;
    if (may_wait) {
        const bool is_scheduled = schedule_request_retry(service, client, wait_for_further_message);
        if (is_scheduled) {
            return;
        }
    }

    if (result_defers_mail(request, result)) {
        part_postpone_for_lack_of_slot(request);
        refund_note_refusal(service, client);
    }
    answer_no_slot(service, client, result);
}

/* Answer Exim's option authenticated_sender, before each MAIL FROM but the first. There are two
 * cases:
 *
 * - The same host has replied 452 to some recipients, and Exim offers them again (smtp.c:1359).
 *   All limits count a further message.
 * - Exim has moved to the next host with the deferred recipients. The new connection has counted
 *   that as an attempt. A quota counts a further message only if the last host has taken others. */
void exim_answer_further_message(struct service *service, struct client *client,
                                 const struct facts *facts, struct transport *transport) {
    const struct envelope last = transport->envelope;
    /* Has the last MAIL FROM got some of its recipients deferred, but not all? */
    const bool is_split = last.deferred > 0 && last.deferred < last.left;

    transport->envelope = (struct envelope){.left = is_split ? last.deferred : last.left};
    if (!facts->has_moved) {
        (void)refund_note_transaction(service, client, facts);
        transport->envelope.deferred = last.deferred - last.deferred_with_452;
    } else if (!is_split || !has_limits_of_last_connection(service, &client->request, transport)) {
        client_append(client, "ok\n");
        return;
    }

    client->request.recipients = 1;
    client->request.stage = facts->has_moved ? SLOTSHARE_COUNT_ACCEPTED : BOTH_STAGES;
    client->deadline = service_clock() + CONNECTED_WAIT_MS;
    wait_for_further_message(service, client);
}
