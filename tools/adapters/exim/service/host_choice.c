/* SPDX-License-Identifier: MIT */
/*
 * Answer a *transport*, the process that Exim forks for a batch, before it tries or skips an
 * address.
 *
 * To Exim, a refusal is a failure of the host. So once a transport has been refused a host, it is
 * refused all further ones, which keeps the mail off a backup.
 *
 * After a failure, Exim writes a *retry record*, which makes other mail skip the address. Our
 * answer to "host" can *hide* that record, by giving it a key that other mail does not look up. The
 * *short retry rule* (retry_rule.c) makes a record due after a second, and never bounces the mail.
 *
 * A transport's `verdict` says whether it may connect; transport.c has its other state. It begins
 * as HOST_ALLOWED:
 *
 *     from               event                                                    to
 *     ALLOWED            host: a new address is in renewed_until                  REFUSED
 *     ALLOWED            host: a new address may be refused for another batch     DOUBTFUL
 *     DOUBTFUL           host: no tcp:connect has come, so Exim has skipped it    REFUSED
 *     ALLOWED, DOUBTFUL  tcp:connect                                              ALLOWED
 *     any                it gets no slot, or its first message cannot be counted  RENEWED
 *     RENEWED, REFUSED   host or tcp:connect                                      REFUSED
 *     any                host or tcp:connect with facts->is_refused               REFUSED
 *     any                smtp:connect while `step` is TRANSPORT_UNKNOWN           REFUSED
 *
 * This file sets part->is_postponed and parent->is_incomplete, and never clears them. With either,
 * parent.c keeps the mail away from the fallback hosts for the rest of the delivery.
 *
 * References such as smtp.c:5767 are to the source of Exim 4.96.
 */
#include "tools/adapters/exim/service/attempt.h"
#include "tools/adapters/exim/service/delivery.h"
#include "tools/adapters/exim/service/grouping.h"
#include "tools/adapters/exim/service/refund.h"

enum {
    RENEWED_MS = 10000, /* see renewed_until */
    ADDRESSES = 4096    /* the size of renewed_until */
};

/* If a refused address has a retry record that is due, Exim renews that one (smtp.c:5767). Other
 * mail would skip the address for a second, and go to the backup. So other mail is refused the
 * address until this time, in ms. The index is the hash of the address. Only the next three
 * functions use this table. */
static int64_t renewed_until[ADDRESSES];

/* Assume that Exim renews a retry record of the address that the transport has just been refused.
 * HOST_RENEWED is the special case of HOST_REFUSED in which the transport's next request can still
 * show that there is no such record. */
static void assume_renewed_retry_record(struct transport *transport) {
    transport->verdict = HOST_RENEWED;
    renewed_until[transport->address % ADDRESSES] = service_clock() + RENEWED_MS;
}

static void forget_renewed_retry_record(uint64_t address) {
    renewed_until[address % ADDRESSES] = 0;
}

static bool has_renewed_retry_record(uint64_t address) {
    return renewed_until[address % ADDRESSES] > service_clock();
}

/* Give the domain of a request the short retry rule. A batch with a leader can have several domains
 * (grouping.h). It is recorded without a name, which makes the rule match all. */
static void record_refused_domains(struct parent *parent, const struct request *request) {
    const char *domain = grouping_has_leader(request) ? NULL : request->to.domain;
    parent_record_name(parent, REFUSED_DOMAIN, domain);
}

void transport_refuse_host(struct service *service, const struct request *request,
                           struct transport *transport) {
    struct parent *parent = find_parent_delivery_process(service, request);
    struct part *part = part_of(request);

    transport->verdict = HOST_REFUSED;
    part_keep_from_fallback(part);
    if (part->probe.host != NO_HOST_HASH) {
        part->stopped_host = part->probe.host;
    }

    parent_record_name(parent, REFUSED_HOST, request->to.host);
    record_refused_domains(parent, request);
    if (parent != NULL && parent->is_in_fallback) { /* Exim has regrouped the addresses */
        parent->is_incomplete = true;
    }
}

void transport_enter_renewed(struct service *service, struct client *client,
                             struct transport *transport) {
    part_postpone_for_lack_of_slot(&client->request);
    transport_refuse_host(service, &client->request, transport);
    attempt_note_refusal(service, client);
    refund_note_refusal(service, client);
    assume_renewed_retry_record(transport);
}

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
 * one part can have different hosts, so take the last reservation with the same limits, or else the
 * last of all. */
static void claim_reservation(struct service *service, const struct client *client,
                              const struct process *process) {
    const struct request *request = &client->request;
    const uint64_t part = part_of(request)->cached.key;
    const uint64_t limits = hash_limits_of_request(service, request);
    struct lease *best = NULL;

    for (struct lease *lease = service->leases; lease != NULL; lease = lease->next) {
        if (!is_reservation_of_part(lease, part)) {
            continue;
        }
        const bool has_match = best != NULL && lease_has_limits(best, limits);
        if (!has_match || lease_has_limits(lease, limits)) {
            best = lease;
        }
    }

    if (best != NULL) {
        line_lease_of(best)->exim.is_unclaimed = false;
        lease_pass_to_process(service, best, process, client->user);
    }
}

/* Handle the first request of a transport. If the part's probe has no transport yet, take this for
 * it. */
static void begin_transport(struct service *service, struct client *client,
                            const struct facts *facts, struct process *process) {
    const struct request *request = &client->request;
    struct probe *probe = &part_of(request)->probe;
    if (probe->transport == NO_TRANSPORT) {
        probe->transport = client->pid;
    }
    claim_reservation(service, client, process);

    if (facts->is_connected) { /* it has inherited a connection, so tcp:connect will not come */
        attempt_note_host(service, client, facts);
        (void)refund_note_transaction(service, client, facts);
    }
}

/* Can another batch of this message have been refused the host? Without a complete list of the
 * refused hosts, assume so. */
static bool may_be_refused_for_other_batch(const struct parent *parent,
                                           const struct request *request) {
    return parent == NULL || parent->is_incomplete ||
           parent_has_name(parent, REFUSED_HOST, request->to.host);
}

/* Does the event "host" leave the transport refused? A refusal is final. HOST_DOUBTFUL becomes one,
 * too: tcp:connect would have ended the doubt, so Exim has skipped that host. */
static bool must_refuse_host(const struct transport *transport, const struct facts *facts,
                             uint64_t address, bool is_new_address) {
    if (transport->verdict != HOST_ALLOWED || facts->is_refused) {
        return true;
    }
    return is_new_address && has_renewed_retry_record(address);
}

/* Exim silently skips a host that was refused for another batch, unless the retry record has
 * another key (retry.c:161). No request may follow, so postpone the mail already. */
static void enter_doubtful(struct transport *transport, struct parent *parent,
                           const struct request *request) {
    transport->verdict = HOST_DOUBTFUL;
    part_keep_from_fallback(part_of(request));
    record_refused_domains(parent, request);
}

/* Answer the event "host", which is Exim's option retry_include_ip_address. Exim expands it:
 *
 * - before it tries or skips an address, to look up the retry record. The address is then new.
 * - again after a failure, if it has found no record, to write one. The address is then the same.
 *
 * "ok" chooses the usual key for that record, and "no" the one that hides it. */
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
        forget_renewed_retry_record(address);
    }

    if (must_refuse_host(transport, facts, address, is_new_address)) {
        transport_refuse_host(service, request, transport);
    } else if (is_new_address && may_be_refused_for_other_batch(parent, request)) {
        enter_doubtful(transport, parent, request);
    }
    transport->address = address;
    transport->step = TRANSPORT_CHOOSING;

    const bool uses_usual_retry_key = transport->verdict == HOST_ALLOWED && !hides_error;
    client_append(client, uses_usual_retry_key ? "ok\n" : "no\n");
}
