/* SPDX-License-Identifier: MIT */
/*
 * Answer the *parent* of a delivery: the process of Exim that routes a message, and then forks a
 * transport for each *batch* of its addresses. Mail that the parent postpones stays in the queue
 * without a retry record, so this is the place to wait and to refuse.
 *
 * The parent asks at two steps:
 *
 * - Before routing, for each address. Mail whose host is known to be full is *held*: not routed.
 * - After routing, for each batch. It waits for a slot of the first host, and gets a *reservation*,
 *   which the transport claims (transport.c), or which soon expires.
 *
 * A *probe* is a batch that goes ahead without a reservation, because only a transport can find out
 * whether Exim tries its host. A *part* is all addresses of a message in one domain.
 *
 * Three marks of a part decide about its later mail. part_postpone_for_lack_of_slot() sets all,
 * so a new refusal of a batch should follow postpone_batch().
 *
 *     mark              effect                                         lasts
 *     is_postponed      no batch goes to a fallback host               for this delivery
 *     stopped_host      batches for that host are postponed at once    for this delivery
 *     held_until, host  routing first checks that host for a slot      until that time
 *
 * The probe of a part has these states:
 *
 *     none      at first, and after the greeting (transport.c) or the end of its process
 *     begun     begin_probe(); Exim has yet to fork its transport
 *     running   that transport has asked (transport.c); if it is refused, it sets stopped_host
 *
 * facts->request never changes here. Its copy, client->request, is the question for the limits:
 * direct_to_known_hosts_and_check() prepares it before routing, and prepare_reservation() after.
 *
 * References such as deliver.c:4621 are to the source of Exim 4.96.
 */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/macros.h"
#include "shm/util/text.h"
#include "tools/adapters/exim/service/delivery.h"
#include "tools/adapters/exim/service/large_message.h"
#include "tools/adapters/exim/service/queue_runs.h"
#include "tools/adapters/exim/service/refund.h"
#include "tools/adapters/exim/service/starts.h"
#include "tools/adapters/lib/service/receipt.h"
#include "tools/adapters/socket/base/backlog.h"

enum {
    /* Exim forks a transport only when one of its processes is free (deliver.c:4621), which can
     * be long after the reservation. So a reservation expires after this time. */
    RESERVED_MS = 5000,
    COUNTED_MS = 2000, /* the same if a rate limit has counted it, so that the count is timely */
    PROBE_MS = 5000,   /* longest wait of other batches for the outcome of a probe */
    NO_WAIT_MS = 0,
    /* A wait that stands for none in the check before routing. With 0, only the number of waiters
       would be checked. */
    TOKEN_WAIT_MS = 1,
    /* The turns of a few waiters at a slow pace, or the longest written one with its padding. */
    PACED_MS = WRITTEN_PACE_MAX_MS + 3000
};

/* Forget what an earlier parent has done. The hold and `oversized` expire by their own times, and
 * the account is begun at the first batch, from what the last delivery has left. */
static void begin_delivery_of_part(struct part *part, pid_t parent) {
    part->parent = parent;
    part->recipients = 0;
    part->is_postponed = false;
    part->probe.host = NO_HOST_HASH;
    part->stopped_host = NO_HOST_HASH;
}

struct part *part_in_delivery(const struct request *request, pid_t parent) {
    struct part *part = part_of(request);
    if (part->parent != parent) {
        begin_delivery_of_part(part, parent);
    }
    return part;
}

/* Drop the alias unless it is known to belong to this host. The parent has no $transport_name, so
 * only a transport can find that out. */
static void drop_alias_of_other_host(struct request *request) {
    if (request->alias != NULL && !host_notes_of(request->to.host)->has_alias) {
        request->alias = NULL;
    }
}

/* Wait longer if only a pace delays the mail. The mail's turn can be further away than a queue
 * runner waits, and each queue run would then send only one message. */
static void allow_for_pace(struct service *service, struct request *request) {
    if (request->wait_ms > TOKEN_WAIT_MS && request->wait_ms < PACED_MS &&
        request_waits_only_for_pace(service, request)) {
        request->wait_ms = PACED_MS;
    }
}

/* Make the request one for the host at which the part has last had no slot. */
static void direct_to_last_host(struct service *service, struct request *request,
                                struct part *part) {
    request->to.host = part->host[0] != '\0' ? part->host : NULL;
    drop_alias_of_other_host(request);
    allow_for_pace(service, request);
}

/* Make the request one for all hosts that the operator has listed in SLOTSHARE_MXS. */
static void direct_to_listed_hosts(struct request *request, const struct facts *facts) {
    request->to.host = facts->mxs;
    request->alias = NULL;
}

/* Direct the client's request to the hosts that are known without routing, and check them. While
 * the mail is held, that is the host of its last delivery. Otherwise, it is the listed hosts.
 * @return whether all of them are full; false if none is known, or the process has a connection */
static bool direct_to_known_hosts_and_check(struct service *service, struct client *client,
                                            const struct facts *facts, struct part *part) {
    if (part->held_until > service_clock() && !facts->is_connected) {
        direct_to_last_host(service, &client->request, part);
        return check_slot_availability(service, &client->request) == SLOTSHARE_FULL;
    }
    if (facts->mxs != NULL && !facts->is_connected) {
        direct_to_listed_hosts(&client->request, facts);
        return check_any_host_has_slot(service, client) == SLOTSHARE_FULL;
    }
    return false;
}

/* Record that the addresses of a part, as far as they are known, wait in the queue. */
static void note_held_address(struct service *service, struct client *client,
                              const struct part *part) {
    struct request *request = &client->request;
    request->recipients = part->recipients;
    backlog_note_message_waiting(service, request);
    queue_runs_note_deferral();
    starts_note_deferral(service, client);
}

/* Answer Exim's option hold_domains, which it expands once for each address. */
void exim_answer_before_routing(struct service *service, struct client *client,
                                const struct facts *facts) {
    struct request *request = &client->request;
    struct part *part = part_in_delivery(request, client->pid);

    part->recipients++;
    part->can_start = facts->can_start != 0;
    if (request->wait_ms <= 0) {
        request->wait_ms = TOKEN_WAIT_MS;
    }

    /* The first address decides for all. Otherwise Exim would split the message, and its first
     * part would count the held recipients, too. The requests of later addresses still need their
     * hosts, because the backlog records held mail by its limits. */
    const bool is_full = direct_to_known_hosts_and_check(service, client, facts, part);
    if (part->recipients == 1) {
        /* A message whose refund awaits its retry needs a real attempt: see needs_probe(). */
        part->is_held = is_full && !receipts_await_retry(exim_hash(request->message, 0));
    }

    if (part->is_held) {
        note_held_address(service, client, part);
    }
    client_append(client, part->is_held ? "no mail waits: its host has no slot\n" : "ok\n");
}

/* ---- the reservation ---- */

/* Answer that there is no slot. If a limit is full, a later delivery may start the message. */
static void leave_in_queue(struct service *service, struct client *client, int result) {
    if (result == SLOTSHARE_FULL) {
        starts_note_deferral(service, client);
    }
    answer_no_slot(service, client, result);
}

static void on_slot_reserved(struct service *service, const struct client *client,
                             struct lease *lease) {
    /* Has a rate limit counted the connection or its message together with the slot? */
    const bool is_counted =
        limits_any_enforced_with_unit(&client->limits, SLOTSHARE_UNIT_CONNECTIONS) ||
        (client->limits.message_key != 0 && client->counting != COUNT_LATER);

    record_limits_in_lease(service, client, lease);
    large_message_note_slot(&client->request, &client->limits);
    line_lease_of(lease)->exim.is_unclaimed = true;
    lease->until = service_clock() + (is_counted ? COUNTED_MS : RESERVED_MS);
}

/* Has a transport lately found that a batch of this estimated size exceeds a limit? */
static bool is_known_oversized(const struct oversized *oversized, const struct request *request) {
    return oversized->recipients == request->recipients && oversized->until >= service_clock();
}

/* Keep a batch in the queue, and away from the fallback hosts. Its host gets the short retry rule
 * (retry_rule.c), which never bounces the mail. */
static void postpone_batch(struct parent *parent, const struct request *request) {
    part_postpone_for_lack_of_slot(request);
    parent_record_name(parent, POSTPONED_HOST, request->to.host);
}

/* The hook for a batch that gets no reservation. It stays in the queue, unless it only seems too
 * large, or the result lets mail leave without limits (result_defers_mail()). */
static void on_slot_reservation_failed(struct service *service, struct client *client, int result) {
    const struct request *request = &client->request;
    struct parent *parent = find_parent_delivery_process(service, request);
    if (parent != NULL && client->counter[0] != '\0') { /* it has waited for that counter */
        vain_waits_note(service, client);
        parent->waited_in_vain = true;
    }

    /* Let a batch that seems too large go ahead, because its recipients are only an estimate, which
     * the transport can improve. Do not repeat that if it was too large there as well, because a
     * refusal in the transport can hold up other mail. */
    const struct oversized *oversized = &part_of(request)->oversized;
    if (result == SLOTSHARE_ERECIPIENTS && !is_known_oversized(oversized, request)) {
        client_append(client, "ok\n");
        return;
    }

    if (result_defers_mail(request, result)) {
        postpone_batch(parent, request);
    }
    leave_in_queue(service, client, result);
}

/* Must this batch go ahead without a slot? Only a transport can find out whether Exim tries a host.
 * That matters in two cases:
 *
 * - The first host has failed, so Exim may skip it.
 * - The sender's quota has no room without the refund for this message, which needs a real attempt.
 *
 * Other mail of a sender at its limit gets no probe. It would be refused in the transport, which
 * holds up other senders. */
static bool needs_probe(struct service *service, const struct request *request) {
    const bool has_failed = host_notes_of(request->to.host)->has_failed;
    const bool has_refund = receipts_await_retry(exim_hash(request->message, 0));
    struct slotshare_explanation why;
    struct limits_view limits;
    if (!has_failed && !has_refund) {
        return false;
    }
    if (read_limits_of_request(service, request, &why, &limits) != SLOTSHARE_OK) {
        return has_failed;
    }

    bool needs_refund = false;
    bool is_futile = false;
    for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count; bound++) {
        const bool refuses_sender = bound_is_by_sender(bound) && !bound->admits;
        if (refuses_sender) {
            const bool refund_may_help =
                has_refund && bound_counts_accepted(bound) && !bound->is_closed;
            if (!refund_may_help) {
                return false;
            }
            needs_refund = true;
        } else if (bound_is_futile_to_wait_for(bound, request->wait_ms)) {
            is_futile = true;
        }
    }
    return has_failed || (needs_refund && !is_futile);
}

/* Is a probe for this host under way? It is until Exim has forked its transport, and then for as
 * long as that process runs. transport.c ends it earlier, when the host has greeted. */
static bool is_probing(const struct service *service, const struct probe *probe, uint64_t host) {
    if (probe->host != host) {
        return false;
    }
    const bool awaits_transport = probe->transport == NO_TRANSPORT;
    return awaits_transport || exim_find_process(service, probe->transport) != NULL;
}

static void begin_probe(struct part *part, uint64_t host) {
    part->probe = (struct probe){
        .host = host, .until = service_clock() + PROBE_MS, .transport = NO_TRANSPORT};
}

static void reserve(struct service *service, struct client *client);

/* Call reserve() again soon, or postpone the batch if client->deadline has passed. */
static void wait_for_probe(struct service *service, struct client *client, struct part *part) {
    const bool is_scheduled = schedule_request_retry(service, client, reserve);
    if (is_scheduled) {
        return;
    }

    part_keep_from_fallback(part);
    const char *name = client->request.to.host != NULL ? client->request.to.host : "the host";
    client_append(client, "no mail waits until %s has taken other recipients\n", name);
}

/* Reserve a slot for a batch, or let it go ahead without one, as a probe. Later batches for the
 * same host wait for the probe's outcome: if all hosts have expired and the probe is refused, Exim
 * would bounce them without an attempt (smtp.c:5798). */
static void reserve(struct service *service, struct client *client) {
    static const struct request_hooks hooks = {.granted = on_slot_reserved,
                                               .refused = on_slot_reservation_failed,
                                               .price = price_batch,
                                               .counted = refund_note_counted};
    const struct request *request = &client->request;
    struct part *part = part_of(request);
    const uint64_t host = exim_hash(request->to.host, 0);
    const bool follows_probe = is_probing(service, &part->probe, host);

    /* Only wait_for_probe() relies on these two. A wait for a slot sets its own. */
    client->request.hooks = &hooks;
    client->deadline = part->probe.until;

    if (part->stopped_host == host) { /* an earlier batch has had no slot there */
        leave_in_queue(service, client, SLOTSHARE_FULL);
    } else if (follows_probe) {
        wait_for_probe(service, client, part);
    } else if (needs_probe(service, request)) {
        begin_probe(part, host);
        client_append(client, "ok\n");
    } else if (large_message_must_yield(service, request)) {
        on_slot_reservation_failed(service, client, SLOTSHARE_FULL);
    } else {
        acquire_slot_until_process_exit(service, client, &hooks);
    }
}

/* @return when a process has started, in ticks since the boot; 0: unknown */
static unsigned long long process_start_time(pid_t pid) {
    enum { FIELDS_AFTER_NAME = 20 }; /* in proc(5), comm is field 2, and starttime 22 */
    char text[1024];
    if (!read_proc_pid_file(pid, "stat", text, sizeof text)) {
        return 0;
    }

    /* The program's name can have blanks, so count the fields from its closing parenthesis. */
    const char *field = strrchr(text, ')');
    for (int i = 0; i < FIELDS_AFTER_NAME; i++) {
        if (field == NULL) {
            return 0;
        }
        field = strchr(field + 1, ' ');
    }
    return field != NULL ? strtoull(field, NULL, 10) : 0;
}

/* Could an earlier service have refused this process? If /proc does not show when it started,
 * assume so, unless this service has seen its routing, or has run for long. */
static bool process_may_predate_service(const struct service *service, const struct part *part) {
    enum { LONG_DELIVERY_MS = 10 * 60 * 1000 };
    static unsigned long long service_started;
    const unsigned long long started = process_start_time(part->parent);
    if (started == 0) {
        return part->recipients == 0 && service_clock() - service->started_at < LONG_DELIVERY_MS;
    }

    if (service_started == 0) {
        service_started = process_start_time(getpid());
    }
    return started < service_started;
}

static bool has_later_domains(const struct parent *parent, int64_t message_recipients) {
    return parent->recipients < message_recipients;
}

/* Set the recipients of a batch, and how long it waits for its slot. Each of these rules for the
 * wait overrides the earlier ones:
 *
 * 1. A wait blocks the later domains of the message. So only the last one keeps the long wait
 *    that new mail has from burst=, and the others get that of wait=.
 * 2. It does not wait if the settings forbid that, or after a wait that was in vain.
 * 3. If it waits at all, and only for a pace, it waits for at least PACED_MS. */
static void prepare_reservation(struct service *service, struct request *request,
                                const struct facts *facts, const struct parent *parent) {
    if (has_later_domains(parent, /* message_recipients = */ request->recipients)) {
        request->wait_ms = facts->request.wait_ms;
    }

    request->recipients = estimate_recipients(facts, /* min_recipients = */ 1);
    drop_alias_of_other_host(request);

    const bool may_wait = request->waiters != 0 || request->burst;
    if (parent->waited_in_vain || !may_wait || vain_waits_cover(service, request)) {
        request->wait_ms = NO_WAIT_MS;
    }
    allow_for_pace(service, request);
}

/* Leave a batch for a fallback host in the queue. The answer names the limit of the host for which
 * the mail has had no slot, if that is known. */
static void refuse_fallback_host(struct service *service, struct client *client,
                                 const struct part *part) {
    struct request *request = &client->request;
    if (part->host[0] != '\0') {
        request->to.host = part->host;
    }
    drop_alias_of_other_host(request);
    leave_in_queue(service, client, SLOTSHARE_FULL);
}

/* With the first batch of a domain, begin its account, and add its recipients to the parent's. */
static void note_batch_in_part(const struct client *client, const struct facts *facts,
                               struct parent *parent, struct part *part) {
    part->can_start = facts->can_start != 0;
    if (part->account.parent != client->pid) {
        account_begin_delivery(&part->account, client->pid, part->recipients,
                               facts->has_outcomes != 0);
        parent->recipients += MAX(part->recipients, 1);
    }
}

/* Note which message the parent delivers, and whether it has turned to the fallback hosts. */
static void note_batch_in_parent(const struct service *service, const struct request *request,
                                 const struct facts *facts, struct parent *parent,
                                 const struct part *part) {
    /* The refusals of an earlier service are missing from the parent's list of names. */
    const bool is_first_batch = parent->message == 0;
    if (facts->is_refused || (is_first_batch && process_may_predate_service(service, part))) {
        parent->is_incomplete = true;
    }
    parent->message = exim_hash(request->message, 0);
    /* Only a fallback host has no IP address yet. */
    parent->is_in_fallback = request->to.host != NULL && facts->address == NULL;
}

/* Exim gives every deferred address to the fallback hosts (deliver.c:3783), also one that was only
 * postponed. That mail must stay in the queue. */
static bool may_have_been_postponed(const struct parent *parent, const struct part *part) {
    return part->is_postponed || parent->is_incomplete;
}

/* Answer Exim's option message_size_limit, which it expands for each batch. The host is the first
 * one on its list. */
void exim_answer_after_routing(struct service *service, struct client *client,
                               const struct facts *facts, struct parent *parent) {
    struct request *request = &client->request;
    struct part *part = part_in_delivery(request, client->pid);

    note_batch_in_part(client, facts, parent, part);
    note_batch_in_parent(service, request, facts, parent, part);
    refund_note_routed(service, client, facts, parent);

    if (parent->is_in_fallback && may_have_been_postponed(parent, part)) {
        refuse_fallback_host(service, client, part);
        return;
    }
    if (facts->is_connected) { /* it has a connection already */
        client_append(client, "ok\n");
        return;
    }

    prepare_reservation(service, request, facts, parent);
    large_message_note_request(service, request);
    reserve(service, client);
}
