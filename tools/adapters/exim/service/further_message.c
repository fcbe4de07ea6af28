/* SPDX-License-Identifier: MIT */
/*
 * Count the further messages of a batch. A transport sends one if a host has deferred some
 * recipients with 452, or if it takes the rest of its recipients to another host. Exim has no event
 * for that, so our configuration asks before each MAIL FROM but the first.
 *
 * References such as smtp.c:1359 are to the source of Exim 4.96.
 */
#include <stdio.h>
#include <string.h>

#include "tools/adapters/exim/service/delivery.h"
#include "tools/adapters/exim/service/refund.h"
#include "tools/adapters/socket/line/counting.h"

enum { BOTH_STAGES = 0 }; /* for count_stage(): count a message as an attempt, and as accepted */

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

/* Turn the client's request into that for counting a further message. */
static void prepare_further_request(struct client *client, const struct facts *facts) {
    client->request.recipients = 1;
    client->request.stage = facts->has_moved ? SLOTSHARE_COUNT_ACCEPTED : BOTH_STAGES;
    client->deadline = service_clock() + CONNECTED_WAIT_MS;
}

/* Answer Exim's option authenticated_sender, before each MAIL FROM but the first.
 *
 * No event reports accepted recipients, so the envelope infers them from the deferred ones. Suppose
 * that a host takes 6 of 10 recipients, and defers 3 with 452 and 1 with 450. The envelope then has
 * left = 10, deferred = 4, and deferred_with_452 = 3. The next envelope has left = 4. If it is for
 * the same host, Exim offers only the 3 again (smtp.c:1359), so it begins with deferred = 1. At
 * another host, Exim offers all 4, and it begins with deferred = 0. */
void exim_answer_further_message(struct service *service, struct client *client,
                                 const struct facts *facts, struct transport *transport) {
    const struct envelope last = transport->envelope;
    /* Has the last MAIL FROM got some of its recipients deferred, but not all? */
    const bool is_split = last.deferred > 0 && last.deferred < last.left;
    transport->envelope = (struct envelope){.left = is_split ? last.deferred : last.left};

    if (facts->has_moved) {
        /* The new connection has counted an attempt. A quota counts a further message only if the
         * last host has taken some recipients under the same limits. */
        if (!is_split || !has_limits_of_last_connection(service, &client->request, transport)) {
            client_append(client, "ok\n");
            return;
        }
    } else {
        /* The same host gets a further message, which all limits count. */
        (void)refund_note_transaction(service, client, facts);
        transport->envelope.deferred = last.deferred - last.deferred_with_452;
    }

    prepare_further_request(client, facts);
    wait_for_further_message(service, client);
}
