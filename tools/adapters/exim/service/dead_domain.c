/* SPDX-License-Identifier: MIT */
/*
 * Count a recipient in a dead domain: see dead_domain.h. The domain also stands for its host, as it
 * does for a domain without MX records.
 *
 * A refused count asks the bridge for a larger share, so the client tries again for a few seconds,
 * unless that is futile. A domain that has been refused is held before routing (hold.c).
 */
#include "tools/adapters/exim/service/dead_domain.h"

#include <stdio.h>

#include "include/private/check.h"
#include "tools/adapters/exim/service/fates.h"
#include "tools/adapters/exim/service/queue_runs.h"
#include "tools/adapters/lib/service/booking.h"
#include "tools/adapters/socket/base/backlog.h"
#include "tools/adapters/socket/line/look.h"

/* Has a delivery reserved what is left of this limit? It would be refused in its transport. */
static bool is_reserved_by_others(const struct bound *bound) {
    const int reserved = booking_reserved_in(bound);
    return reserved > 0 && bound->in_use + reserved >= bound->share;
}

/* Find a limit of the sender that has no room for one recipient; a futile one before others.
 * @param has_message  its limits of messages have counted this one
 * @return NULL: none */
static const struct bound *find_full_limit(const struct limits_view *limits, bool has_message,
                                           int64_t wait_ms) {
    const struct bound *full = NULL;

    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        if (!bound_is_by_sender(bound) || !bound_counts_messages(bound) || bound_is_pace(bound) ||
            (has_message && bound->unit == SLOTSHARE_UNIT_MESSAGES)) {
            continue;
        }
        if (bound_is_futile_to_wait_for(bound, wait_ms)) {
            return bound;
        }
        if (!bound->admits || is_reserved_by_others(bound)) {
            full = bound;
        }
    }
    return full;
}

bool dead_domain_has_no_room(struct service *service, const struct request *request) {
    struct slotshare_connection to = request->to;
    struct slotshare_explanation why;
    struct limits_view limits;

    to.host = to.domain;
    if (explain_connection(service, &to, /* recipients = */ 1, &why, &limits) != SLOTSHARE_OK) {
        return false;
    }
    const struct bound *full =
        find_full_limit(&limits, /* has_message = */ false, request->wait_ms);
    return full != NULL && bound_is_futile_to_wait_for(full, request->wait_ms);
}

static void let_bounce(struct service *service, struct client *client, struct parent *parent) {
    const struct request *request = &client->request;

    parent->last_dead = exim_hash(request->recipient, 0);
    fates_note_dead_domain(request);
    backlog_note_slot_granted(service, request);
    client_append(client, "ok\n");
}

/* @param limit  the one that refuses; NULL: it has room again */
static void leave_in_queue(struct service *service, struct client *client,
                           const struct slotshare_limit *limit) {
    const struct request *request = &client->request;

    part_postpone_for_lack_of_slot(request);
    part_of(request)->hold = HOLD_DEAD_DOMAIN;
    fates_note_held_bounce(request);
    backlog_note_message_waiting(service, request);
    queue_runs_note_deferral();

    client_append(client, "no the domain %s does not exist, and the bounce waits for %s\n",
                  empty_if_null(request->to.domain),
                  limit != NULL && limit->section[0] != '\0' ? limit->section
                                                             : "a limit of the sender");
}

static void count_or_wait(struct service *service, struct client *client);

/* @return false: the client must not wait, or no longer */
static bool wait_for_room(struct service *service, struct client *client, struct parent *parent,
                          const struct slotshare_explanation *why) {
    const struct request *request = &client->request;
    if (parent->waited_in_vain || vain_waits_cover(service, request) ||
        has_too_many_waiters(service, request, why)) {
        return false;
    }
    if (schedule_request_retry(service, client, count_or_wait)) {
        return true;
    }

    vain_waits_note(service, client);
    parent->waited_in_vain = true;
    return false;
}

static void count_or_wait(struct service *service, struct client *client) {
    const struct request *request = &client->request;
    struct exim_process *process = exim_find_process(service, client->pid);
    struct slotshare_connection to = request->to;
    struct slotshare_explanation why;
    if (process == NULL) {
        client_append(client, "no the delivery has ended\n");
        return;
    }

    struct parent *parent = &process->parent;
    const bool has_message = parent->last_dead != 0;
    int result = explain_connection(service, &to, /* recipients = */ 1, &why, &client->limits);
    const struct bound *full = find_full_limit(&client->limits, has_message, request->wait_ms);
    if (full != NULL && is_reserved_by_others(full)) {
        result = SLOTSHARE_FULL;
    } else if (result == SLOTSHARE_OK) {
        const unsigned what =
            SLOTSHARE_COUNT_FOR_SENDER | (has_message ? COUNT_SENDER_HAS_MESSAGE : 0U);
        result = slotshare_private_count(service->segment.handle, &to, /* recipients = */ 1, what);
    }

    if (result == SLOTSHARE_OK || !result_defers_mail(request, result)) {
        let_bounce(service, client, parent);
        return;
    }
    if (result != SLOTSHARE_FULL) {
        answer_no_slot(service, client, result);
        return;
    }

    const struct slotshare_limit *limit = full != NULL ? &why.counter[full->index] : NULL;
    (void)snprintf(client->counter, sizeof client->counter, "%s",
                   limit != NULL ? limit->counter : "");
    const bool is_futile = full != NULL && bound_is_futile_to_wait_for(full, request->wait_ms);
    if (is_futile || !wait_for_room(service, client, parent, &why)) {
        leave_in_queue(service, client, limit);
    }
}

/* A wait blocks the other recipients of the message, so new mail does not get its longer one. */
void dead_domain_answer(struct service *service, struct client *client, const struct facts *facts,
                        struct parent *parent) {
    static const struct request_hooks hooks = {.refused = answer_no_slot};
    struct request *request = &client->request;

    /* If a router lets the next one try, each asks for the same address. */
    if (parent->last_dead == exim_hash(request->recipient, 0)) {
        client_append(client, "ok\n");
        return;
    }

    request->to.host = request->to.domain;
    request->alias = NULL;
    request->recipients = 1;
    request->wait_ms = facts->request.wait_ms;
    request->hooks = &hooks;
    client->deadline = service_clock() + request->wait_ms;

    fates_note_origin(part_in_delivery(request, client->pid), facts);
    count_or_wait(service, client);
}
