/* SPDX-License-Identifier: MIT */
/*
 * The request "send" counts a message in the connection of a lease. If a rate limit refuses it, but
 * may admit it before the deadline, the client polls (wait.c). The final answer also settles the
 * lease's booking, which is the capacity that "take" has reserved for the message.
 */
#include "tools/adapters/socket/line/send.h"

#include "tools/adapters/socket/line/counting.h"
#include "tools/adapters/socket/line/grant.h"
#include "tools/adapters/socket/line/refusal.h"
#include "tools/adapters/socket/line/wait.h"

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
        line_lease_of(lease)->idle = (struct idle_watch){0};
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

    /* An adapter with hooks keeps its own receipts. */
    const bool has_receipt = request->hooks == NULL && request->stage != SLOTSHARE_COUNT_ATTEMPT;
    if (result == SLOTSHARE_OK && has_receipt) {
        receipt_open(&line_lease_of(lease)->receipt, service->segment.handle);
    }
    if (count_may_succeed_in_time(client, result, retry_ms) &&
        schedule_request_retry(service, client, answer_send_request)) {
        retry_no_later_than(service, retry_ms);
        return;
    }
    finish_send_request(service, client, lease, is_reserved, result, &retry_ms);
}
