/* SPDX-License-Identifier: MIT */
/* The parent of a delivery: hold mail before routing, and reserve a slot for each batch after it.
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
    /* Exim forks a transport only when one of its processes is free (deliver.c:4621), which is
     * after the reservation. So that expires. */
    RESERVED_MS = 5000,
    COUNTED_MS = 2000, /* what a rate limit has counted must not happen much later */
    PROBE_MS = 5000,
    /* The turns of a few waiters at a slow pace, or the longest written one with its padding. */
    PACED_MS = WRITTEN_PACE_MAX_MS + 3000
};

struct part *part_in_delivery(const struct request *request, pid_t parent) {
    struct part *part = part_of(request);
    if (part->parent != parent) {
        part->parent = parent;
        part->recipients = 0;
        part->is_postponed = false;
        part->stopped_host = part->probe.host = 0;
    }
    return part;
}

/* The parent has no $transport_name, so only a transport can tell to which host the alias belongs.
 */
static void drop_alias_of_other_host(struct request *request) {
    if (request->alias != NULL && !find_or_add_mx_host_state(request->to.host)->has_alias) {
        request->alias = NULL;
    }
}

/* A turn of a pace can take longer than a queue runner waits. Each run would then send one message.
 */
static void allow_for_pace(struct service *service, struct request *request) {
    if (request->wait_ms > 1 && request->wait_ms < PACED_MS &&
        request_waits_only_for_pace(service, request)) {
        request->wait_ms = PACED_MS;
    }
}

/* hold_domains, once for each address. */
void exim_answer_before_routing(struct service *service, struct client *client,
                                const struct facts *facts) {
    struct request *request = &client->request;
    struct part *part = part_in_delivery(request, client->pid);
    bool holds = false;
    part->recipients++;
    part->can_start = facts->can_start != 0;
    request->wait_ms = request->wait_ms > 0 ? request->wait_ms : 1; /* 0 asks only for waiters */
    if (part->held_until > service_clock() && !facts->is_connected) {
        request->to.host = part->host[0] != '\0' ? part->host : NULL;
        drop_alias_of_other_host(request);
        allow_for_pace(service, request);
        holds = check_slot_availability(service, request) == SLOTSHARE_FULL;
    } else if (facts->mxs != NULL && !facts->is_connected) {
        request->to.host = facts->mxs;
        request->alias = NULL;
        holds = check_any_host_has_slot(service, client) == SLOTSHARE_FULL;
    }

    /* The first address decides for all. Otherwise Exim would split the message, and its first
     * part would count the held recipients, too. */
    if (part->recipients == 1) {
        part->is_held = holds && !receipts_await_retry(exim_hash(request->message, 0));
    }
    if (part->is_held) {
        request->recipients = part->recipients;
        backlog_note_message_waiting(service, request);
        queue_runs_note_deferral();
        starts_note_deferral(service, client);
    }
    client_append(client, part->is_held ? "no mail waits: its host has no slot\n" : "ok\n");
}

/* ---- the reservation ---- */

static void leave_in_queue(struct service *service, struct client *client, int result) {
    if (result == SLOTSHARE_FULL) {
        starts_note_deferral(service, client);
    }
    answer_no_slot(service, client, result);
}

static void on_slot_reserved(struct service *service, const struct client *client,
                             struct lease *lease) {
    const bool is_counted =
        limits_any_enforced_with_unit(&client->limits, SLOTSHARE_UNIT_CONNECTIONS) ||
        (client->limits.message_key != 0 && client->counting != COUNT_LATER);
    record_limits_in_lease(service, client, lease);
    large_message_note_slot(&client->request, &client->limits);
    line_lease_of(lease)->exim.is_unclaimed = true;
    lease->until = service_clock() + (is_counted ? COUNTED_MS : RESERVED_MS);
}

static void on_slot_reservation_failed(struct service *service, struct client *client, int result) {
    const struct request *request = &client->request;
    struct parent *parent = find_parent_delivery_process(service, request);
    if (parent != NULL && client->counter[0] != '\0') {
        vain_waits_note(service, client);
        parent->waited_in_vain = true;
    }

    /* The transport knows better how many there are. But its refusal can hold up other mail. */
    const struct oversized *known = &part_of(request)->oversized;
    if (result == SLOTSHARE_ERECIPIENTS &&
        (known->recipients != request->recipients || known->until < service_clock())) {
        client_append(client, "ok\n");
        return;
    }
    if (result_defers_mail(request, result)) {
        part_postpone_for_lack_of_slot(request);
        parent_record_host_or_domain(parent, POSTPONED_HOST, request->to.host);
    }
    leave_in_queue(service, client, result);
}

/* Only a transport can tell whether Exim tries a host. That matters if the first host has failed,
 * and if the sender has no room without the refund for this message, which needs a real attempt.
 * Other mail of a full sender would be refused in the transport, which holds up other senders. */
static bool needs_probe(struct service *service, const struct request *request) {
    const bool has_failed = find_or_add_mx_host_state(request->to.host)->has_failed;
    const bool has_refund = receipts_await_retry(exim_hash(request->message, 0));
    struct slotshare_explanation why;
    struct limits_view limits;
    if ((!has_failed && !has_refund) ||
        read_limits_of_request(service, request, &why, &limits) != SLOTSHARE_OK) {
        return has_failed;
    }

    bool needs_refund = false, is_futile = false;
    for (const struct bound *at = limits.bound; at < limits.bound + limits.count; at++) {
        if (!bound_is_by_sender(at) || at->admits) {
            is_futile |= bound_is_futile_to_wait_for(at, request->wait_ms);
        } else if (has_refund && bound_counts_accepted(at) && !at->is_closed) {
            needs_refund = true;
        } else {
            return false;
        }
    }
    return has_failed || (needs_refund && !is_futile);
}

/* A probe is a batch that goes ahead without a slot. If all hosts have expired and it is refused,
 * Exim would bounce the later ones without an attempt (smtp.c:5798). So these wait for its outcome.
 */
static void reserve(struct service *service, struct client *client) {
    static const struct request_hooks hooks = {on_slot_reserved, on_slot_reservation_failed,
                                               price_batch, refund_note_counted};
    const struct request *request = &client->request;
    struct part *part = part_of(request);
    const uint64_t host = exim_hash(request->to.host, 0);
    const bool follows_probe =
        part->probe.host == host &&
        (part->probe.transport == 0 || exim_find_process(service, part->probe.transport) != NULL);
    client->request.hooks = &hooks;
    client->deadline = part->probe.until;
    if (part->stopped_host == host) {
        leave_in_queue(service, client, SLOTSHARE_FULL);
    } else if (follows_probe) {
        if (!schedule_request_retry(service, client, reserve)) {
            part->is_postponed = true;
            client_append(client, "no mail waits until %s has taken other recipients\n",
                          request->to.host != NULL ? request->to.host : "the host");
        }
    } else if (needs_probe(service, request)) {
        part->probe = (struct probe){.host = host, .until = service_clock() + PROBE_MS};
        client_append(client, "ok\n");
    } else if (large_message_comes_first(service, request)) {
        on_slot_reservation_failed(service, client, SLOTSHARE_FULL);
    } else {
        acquire_slot_until_process_exit(service, client, &hooks);
    }
}

/* @return when a process has started, in ticks since the boot; 0: unknown */
static unsigned long long process_start_time(pid_t pid) {
    enum { FIELDS_AFTER_NAME = 20 };
    char text[1024];
    const char *field =
        read_proc_pid_file(pid, "stat", text, sizeof text) ? strrchr(text, ')') : NULL;
    for (int i = 0; field != NULL && i < FIELDS_AFTER_NAME; i++) {
        field = strchr(field + 1, ' ');
    }
    return field != NULL ? strtoull(field, NULL, 10) : 0;
}

/* Could an earlier service have refused this process? If /proc does not show it, that is impossible
 * if this one has seen its routing, or has run for long. */
static bool process_may_predate_service(const struct service *service, const struct part *part) {
    enum { LONG_DELIVERY_MS = 10 * 60 * 1000 };
    static unsigned long long own;
    const unsigned long long started = process_start_time(part->parent);
    if (started == 0) {
        return part->recipients == 0 && service_clock() - service->started_at < LONG_DELIVERY_MS;
    }
    own = own != 0 ? own : process_start_time(getpid());
    return started < own;
}

/* message_size_limit, for each batch. The host is the first one on its list. Exim gives every
 * deferred address to the fallback hosts (deliver.c:3783), also one that was only postponed. */
void exim_answer_after_routing(struct service *service, struct client *client,
                               const struct facts *facts, struct parent *parent) {
    struct request *request = &client->request;
    struct part *part = part_in_delivery(request, client->pid);
    part->can_start = facts->can_start != 0;
    if (part->account.parent != client->pid) {
        account_begin_delivery(&part->account, client->pid, part->recipients,
                               facts->has_outcomes != 0);
        parent->recipients += MAX(part->recipients, 1);
    }

    const bool is_first = parent->message == 0;
    if (facts->is_refused || (is_first && process_may_predate_service(service, part))) {
        parent->is_incomplete = true;
    }
    parent->message = exim_hash(request->message, 0);
    parent->is_in_fallback = request->to.host != NULL && facts->address == NULL;
    refund_note_routed(service, client, facts, parent);
    if (parent->is_in_fallback && (part->is_postponed || parent->is_incomplete)) {
        if (part->host[0] != '\0') {
            request->to.host = part->host;
        }
        drop_alias_of_other_host(request);
        leave_in_queue(service, client, SLOTSHARE_FULL);
        return;
    }
    if (facts->is_connected) {
        client_append(client, "ok\n");
        return;
    }

    /* A wait blocks the later domains. So only the last has a long one, and one is in vain. */
    if (parent->recipients < request->recipients) {
        request->wait_ms = facts->request.wait_ms;
    }
    request->recipients = estimate_recipients(facts, 1);
    drop_alias_of_other_host(request);
    if (parent->waited_in_vain || (request->waiters == 0 && !request->burst) ||
        vain_waits_cover(service, request)) {
        request->wait_ms = 0;
    }
    allow_for_pace(service, request);
    large_message_note_request(service, request);
    reserve(service, client);
}
