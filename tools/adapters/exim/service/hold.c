/* SPDX-License-Identifier: MIT */
/*
 * Answer the parent process of a delivery before it routes an address. Mail whose host is known to
 * be full is *held*: it stays in the queue, and is not routed.
 *
 * A *part* is all addresses of a message in one domain. Without routing, its hosts are known in two
 * ways: for a while after it has had no slot at one (part->held_until), or from the operator's
 * list. client->request is the question for the limits, and is directed to those hosts.
 *
 * All addresses of a paused sender are held, also local ones. Routing could bounce them, and a
 * local transport could bounce them, answer them, or pass them to a filter that resubmits them
 * under another name.
 */
#include "base/time_units.h"
#include "conf/base/sender.h"
#include "include/private/pauses.h"
#include "shm/monitor/mail/sender_tally.h"
#include "tools/adapters/exim/service/cut.h"
#include "tools/adapters/exim/service/dead_domain.h"
#include "tools/adapters/exim/service/delivery.h"
#include "tools/adapters/exim/service/fates.h"
#include "tools/adapters/exim/service/queue_runs.h"
#include "tools/adapters/exim/service/starts.h"
#include "tools/adapters/lib/service/receipt.h"
#include "tools/adapters/socket/base/backlog.h"

/* Make the request one for the host at which the part has last had no slot. */
static void name_last_host(struct request *request, const struct part *part) {
    request->to.host = part->host[0] != '\0' ? part->host : NULL;
    drop_alias_of_other_host(request);
}

static void direct_to_last_host(struct service *service, struct request *request,
                                struct part *part) {
    name_last_host(request, part);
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
    if (part->held_until > service_clock() && part->hold == HOLD_DEAD_DOMAIN) {
        client->request.to.host = client->request.to.domain;
        client->request.alias = NULL;
        return dead_domain_has_no_room(service, &client->request);
    }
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
    if (part->hold != HOLD_DEAD_DOMAIN) { /* a bounce fills no slot */
        starts_note_deferral(service, client);
    }
}

static bool is_sender_paused(struct service *service, const struct request *request) {
    const struct identity identity = identity_split(request->to.binding);
    return service_ensure_segment_open(service) == SLOTSHARE_OK &&
           slotshare_private_sender_pause_ms(service->segment.handle, identity.sender) != 0;
}

static void append_name_of_pause(struct service *service, struct client *client) {
    const struct slotshare_connection sender = {.binding = client->request.to.binding};
    struct slotshare_explanation why;
    if (slotshare_explain(service->segment.handle, &sender, &why) == SLOTSHARE_OK &&
        !why.would_admit) {
        client_append(client, " mail waits for %s: %s", why.counter[why.decisive].section,
                      why.reason);
    }
}

/* Mail that was held may be local, and then no slot ends its wait. */
static void note_end_of_pause(struct service *service, const struct request *request,
                              struct part *part) {
    if (part->hold == HOLD_PAUSED_SENDER) {
        part->hold = HOLD_FULL_HOST;
        part->held_until = service_clock();
        backlog_note_slot_granted(service, request);
    }
}

/* Answer "no paused" if the sender is. Exim logs what follows, so that comes only at the growing
 * intervals at which other waiting mail is routed. @return whether the client has its answer */
static bool hold_if_paused(struct service *service, struct client *client, struct part *part) {
    struct request *request = &client->request;
    if (!is_sender_paused(service, request)) {
        note_end_of_pause(service, request, part);
        return false;
    }

    sender_tally_note_paused(identity_split(request->to.binding).sender,
                             service_clock() / MS_PER_S);
    client_append(client, "no paused");
    if (part->hold != HOLD_PAUSED_SENDER || part->held_until <= service_clock()) {
        part_postpone_for_lack_of_slot(request);
        part->hold = HOLD_PAUSED_SENDER;
        part->logged_cause = 0;
        append_name_of_pause(service, client);
    }
    client_append(client, "\n");

    request->alias = NULL;
    note_held_address(service, client, part);
    return true;
}

void exim_answer_first_router(struct service *service, struct client *client) {
    if (!hold_if_paused(service, client, part_in_delivery(&client->request, client->pid))) {
        client_append(client, "ok\n");
    }
}

/* Answer Exim's option hold_domains, which it expands once for each address. */
void exim_answer_before_routing(struct service *service, struct client *client,
                                const struct facts *facts) {
    struct request *request = &client->request;
    struct part *part = part_in_delivery(request, client->pid);
    struct request at_last_host = *request;

    name_last_host(&at_last_host, part);
    if (!is_sender_paused(service, request) && cut_holds_address(service, &at_last_host, part)) {
        queue_runs_note_deferral();
        client_append(client, "no mail waits: it leaves in parts\n");
        return;
    }

    part->recipients++;
    part->can_start = facts->can_start != 0;
    if (hold_if_paused(service, client, part)) {
        return;
    }

    fates_note_tried(part, request);
    if (request->wait_ms <= 0) {
        request->wait_ms = TOKEN_WAIT_MS;
    }

    /* The first address decides for all. Otherwise Exim would split the message, and its first
     * part would count the held recipients, too. The requests of later addresses still need their
     * hosts, because the backlog records held mail by its limits. */
    const bool is_full = direct_to_known_hosts_and_check(service, client, facts, part);
    if (part->recipients == 1) {
        /* A message whose refund awaits its retry needs a real attempt: see needs_probe() in
         * parent.c. */
        part->is_held = is_full && !receipts_await_retry(exim_hash(request->message, 0));
    }

    if (part->is_held) {
        note_held_address(service, client, part);
    } else if (part->held_until != 0) {
        /* Mail that has waited gets its turn, so it is not stuck. If a retry time of its domain has
         * not come, Exim asks nothing more, and the message's log still ends with our refusal. */
        service->delivery_at = service_clock();
    }

    if (part->is_held) {
        answer_held(service, client, part);
    } else {
        client_append(client, "ok\n");
    }
}
