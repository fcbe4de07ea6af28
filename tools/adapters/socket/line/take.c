/* SPDX-License-Identifier: MIT */
/*
 * The request "take" acquires a slot. If none is free, the client can wait in the library's queue,
 * or poll; wait.c has the states. After a wait, answer_take_slot() can run again for the same
 * request. It ends in a lease (grant.c) or a refusal (refusal.c).
 *
 * client->counting says how "take" treats the message:
 *
 *     COUNT_NEVER    acquire the slot
 *     COUNT_NOW      acquire the slot and count the message, in one call
 *     COUNT_LATER    acquire the slot, and reserve capacity until "send"
 *     COUNT_APART    poll while a short rate limit is full; acquire the slot; count; answer
 *     COUNT_BLOCKED  poll without a slot, and choose again
 */
#include <string.h>

#include "tools/adapters/socket/base/backlog.h"
#include "tools/adapters/socket/line/counting.h"
#include "tools/adapters/socket/line/grant.h"
#include "tools/adapters/socket/line/look.h"
#include "tools/adapters/socket/line/refusal.h"
#include "tools/adapters/socket/line/wait.h"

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
    (void)request_follow_new_pause(service, &client->request);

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

    if (result == SLOTSHARE_OK && request_follow_new_pause(service, &client->request)) {
        (void)slotshare_release(service->segment.handle, slot);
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
