/* SPDX-License-Identifier: MIT */
/*
 * The private requests of the plugin for Haraka. NAMES are binding=, sender=, domain= and host=.
 *
 *     haraka NAMES message=LINE waiters=N     so many messages are parked in one line (backlog.h)
 *     haraka offer id=ID recipients=N wait=S  count a lease's message in its sender's quotas
 *     haraka refund id=ID kept=N              refund all but N of those recipients
 *     haraka count NAMES from=ADDRESS due=N   count recipients that have no lease, for their sender
 *     haraka most NAMES recipients=N          how many of them the limits ever admit at once
 *     haraka fate=FATE NAMES recipients=N     add to the sender's tally (sender_tally.h)
 *
 * A sender's limits count each recipient that is delivered or bounced. A rejection is known only
 * after the harm is done, and a booking is only advice: other mail, or the bridge, can take its
 * room. So a sender's quotas count all recipients before they are offered, and the deferred ones
 * are refunded. All other quotas count the accepted recipients, at "send stage=accepted".
 */
#include "tools/adapters/socket/line/haraka.h"

#include "base/macros.h"
#include "conf/base/sender.h"
#include "include/private/check.h"
#include "include/private/pauses.h"
#include "shm/monitor/mail/sender_tally.h"
#include "tools/adapters/socket/base/backlog.h"
#include "tools/adapters/socket/line/grant.h"
#include "tools/adapters/socket/line/refusal.h"
#include "tools/adapters/socket/line/send.h"
#include "tools/adapters/socket/line/wait.h"

/* ---- recipients that a lease offers ---- */

static void answer_offer(struct service *service, struct client *client) {
    slotshare *handle = service->segment.handle;
    struct lease *lease = find_lease_with_valid_slot(service, client);
    uint64_t retry_ms = 0;
    if (lease == NULL) {
        answer_unknown_slot_id(client);
        return;
    }

    struct slotshare_connection to = names_of_lease(lease);
    const enum slotshare_counting what = SLOTSHARE_COUNT_FOR_SENDER | SLOTSHARE_COUNT_ACCEPTED;
    int result;
    do {
        result = slotshare_count(handle, &to, count_recipients(&client->request), what, &retry_ms);
    } while (result == SLOTSHARE_ENAME && limits_omit_invalid_name(handle, &to));

    if (result == SLOTSHARE_OK) {
        receipt_open(&line_lease_of(lease)->offer.receipt, handle);
        line_lease_of(lease)->offer.is_counted = true;
        booking_omit_sender_quotas(&lease->booking);
        client_append(client, "ok\n");
        return;
    }

    if (count_may_succeed_in_time(client, result, retry_ms) &&
        schedule_request_retry(service, client, answer_offer)) {
        retry_no_later_than(service, retry_ms);
        return;
    }
    answer_limit_is_full(service, client, result, retry_ms);
}

static void answer_refund(struct service *service, struct client *client) {
    struct lease *lease = find_lease_with_valid_slot(service, client);
    if (lease == NULL) {
        answer_unknown_slot_id(client);
        return;
    }

    receipt_refund(&line_lease_of(lease)->offer.receipt, service->segment.handle,
                   (unsigned)client->request.kept, REFUND_SENDER_NOW);
    client_append(client, "ok\n");
}

/* ---- recipients without a lease ---- */

/* Return how many of the recipients that are due leave the bookings of their sender's other mail
 * intact. That mail would otherwise be refused at its greeting. */
static int64_t recipients_beside_bookings(const struct request *request,
                                          const struct limits_view *limits) {
    int64_t most = request->due;

    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        const int reserved = booking_reserved_in(bound);
        const int room = bound->share - bound->in_use - reserved;
        if (!bound_is_by_sender(bound) || reserved == 0) {
            continue;
        }

        if (bound->unit == SLOTSHARE_UNIT_RECIPIENTS) {
            most = MIN(most, room);
        } else if (room <= 0 && !request->is_further) {
            most = 0;
        }
    }
    return most;
}

/* Count one recipient at a time, so that more of them than a limit ever admits get through, too. A
 * refusal shows the demand to the bridge.
 * @param counted  gets their number
 * @return as slotshare_count() */
static int count_for_sender(struct service *service, const struct request *request,
                            int64_t *counted) {
    struct slotshare_connection to = request->to;
    struct slotshare_explanation why;
    struct limits_view limits;
    int result = explain_connection(service, &to, /* recipients = */ 1, &why, &limits);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    /* A message that has reached a host must not wait for the room that it has booked itself. */
    const int64_t most =
        request->to.host != NULL ? request->due : recipients_beside_bookings(request, &limits);
    for (; *counted < most; ++*counted) {
        const bool has_message = request->is_further || *counted > 0;
        const unsigned what = SLOTSHARE_COUNT_FOR_SENDER | (unsigned)request->stage |
                              (has_message ? COUNT_SENDER_HAS_MESSAGE : 0U);
        result = slotshare_private_count(service->segment.handle, &to, /* recipients = */ 1, what);
        if (result != SLOTSHARE_OK) {
            return result;
        }
    }
    return SLOTSHARE_OK;
}

static bool sender_is_paused(struct service *service, const char *sender) {
    return slotshare_private_sender_pause_ms(service->segment.handle, sender) > 0;
}

/* Answer "counted N", with as many of the due recipients as had room; or "paused SENDER", with the
 * name under which a pause holds the message. With due=0, this only asks for the pause. The flag
 * "further" says that the message is counted already, and stage= is as in "send". */
static void answer_count(struct service *service, struct client *client) {
    struct request *request = &client->request;
    int64_t counted = 0;
    int result = service_ensure_segment_open(service);
    if (result != SLOTSHARE_OK) {
        answer_limits_unavailable(service, client, "full 1000", result);
        return;
    }

    (void)request_follow_new_pause(service, request);
    const struct identity identity = identity_split(request->to.binding);
    if (sender_is_paused(service, identity.sender)) {
        client_append(client, "paused %s\n", identity.sender);
        return;
    }

    if (request->due > 0) {
        result = count_for_sender(service, request, &counted);
    }
    if (result == SLOTSHARE_OK || result == SLOTSHARE_FULL || counted > 0) {
        client_append(client, "counted %lld\n", (long long)counted);
    } else {
        answer_limits_unavailable(service, client, "full 1000", result);
    }
}

/* ---- parts ---- */

/* Answer "most N". */
static void answer_most(struct service *service, struct client *client) {
    struct slotshare_explanation why;
    struct limits_view limits;
    const int result = read_limits_of_request(service, &client->request, &why, &limits);
    if (result != SLOTSHARE_OK) {
        answer_limits_unavailable(service, client, "full 1000", result);
        return;
    }

    client_append(client, "most %u\n",
                  limits_max_recipients(&limits, count_recipients(&client->request)));
}

/* ---- the tally ---- */

static void answer_tally(struct client *client) {
    const struct request *request = &client->request;
    const struct identity identity = identity_split(request->to.binding);
    const struct sender_mail mail = {.sender = identity.sender,
                                     .age_s = request->queued_ms / 1000,
                                     .is_automatic = request->is_automatic != 0};
    const int64_t now_s = service_clock() / 1000;
    enum fate fate = (enum fate)request->fate;

    if (fate == FATE_REJECTED && request->reply != NULL) {
        fate = sender_tally_fate_of_reply(request->reply);
    }
    if (fate == FATE_NO_MAILBOX || fate == FATE_NO_DOMAIN || fate == FATE_REJECTED) {
        for (unsigned i = 0; i < count_recipients(request); i++) {
            sender_tally_note_bounce(&mail, empty_if_null(request->recipient), fate, now_s);
        }
    } else if (fate == FATE_HELD_NO_DOMAIN) {
        sender_tally_note_held_bounce(&mail, empty_if_null(request->recipient),
                                      count_recipients(request), now_s);
    } else {
        sender_tally_note(&mail, fate, count_recipients(request), now_s);
    }
    client_append(client, "ok\n");
}

void answer_haraka(struct service *service, struct client *client) {
    const struct request *request = &client->request;
    service->server = "Haraka";
    (void)service_ensure_segment_open(service);

    const struct identity identity = identity_split(request->to.binding);
    if (sender_is_paused(service, identity.sender)) {
        sender_tally_note_paused(identity.sender, service_clock() / 1000);
    }

    if (request->fate != FATES) {
        answer_tally(client);
    } else if (request->haraka_step == HARAKA_OFFER) {
        answer_offer(service, client);
    } else if (request->haraka_step == HARAKA_REFUND) {
        answer_refund(service, client);
    } else if (request->haraka_step == HARAKA_COUNT) {
        answer_count(service, client);
    } else if (request->haraka_step == HARAKA_MOST) {
        answer_most(service, client);
    } else {
        backlog_replace(service, request);
        client_append(client, "ok\n");
    }
}
