/* SPDX-License-Identifier: MIT */
/*
 * Decide when the message of a request is counted by the rate limits, and count it. The first line
 * that applies decides (enum counting is in client.h):
 *
 *     the request lacks the flag "attempt"        COUNT_NOW with a message, else COUNT_NEVER
 *     limits unknown, or none for messages        COUNT_NOW
 *     the same limits have counted it before      COUNT_NEVER
 *     the limits cannot count it later            with the slot
 *     reservations leave no capacity              COUNT_BLOCKED
 *     the request has the flag "sends"            with the slot
 *     otherwise                                   COUNT_LATER
 *
 * "With the slot" is COUNT_NOW if the quotas count with the attempt, and otherwise COUNT_APART.
 *
 * A *quota* is a rate limit with a window of more than a minute. A message can be counted in two
 * *stages*: the attempt counts in the shorter rate limits, and the recipients that the receiver has
 * accepted count in the quotas. A request with the flag "attempt" is one delivery attempt of a
 * message. It can name the limits that have counted that message before, so that they do not count
 * it twice.
 */
#include "tools/adapters/socket/line/counting.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <slotshare/stat.h>

#include "include/private/check.h"
#include "tools/adapters/lib/sender_word.h"
#include "tools/adapters/socket/line/wait.h"

enum {
    BOTH_STAGES = 0, /* otherwise, a stage is SLOTSHARE_COUNT_ATTEMPT or SLOTSHARE_COUNT_ACCEPTED */
    KEY_BASE = 16    /* a client has the key of its limits in hexadecimal */
};

/* Remove the quotas from a view, because they have counted the message at another address of the
 * receiver. Then work out again whether the remaining limits can count it later. */
static void drop_quotas(struct limits_view *limits) {
    unsigned kept = 0;
    limits->can_count_later = true;

    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        if (bound_counts_accepted(bound)) {
            continue;
        }

        const bool is_uncontended =
            !bound_counts_messages(bound) || (bound->admits && bound->waiting == 0);
        if (!is_uncontended) {
            limits->can_count_later = false;
        }
        limits->bound[kept] = *bound;
        kept++;
    }
    limits->count = kept;
}

/* Can the quotas be left until the client has the receiver's answers to its recipients? That needs
 * a client that counts in stages, some quota, and one of these:
 *
 * - All limits can count the message later, so it need not wait.
 * - It is a retry, and all quotas have room. A retry waits outside of the library's queue.
 *
 * New mail that must wait does so in that queue, because only that gives turns and priority. The
 * queue counts all limits at once. */
static bool can_count_quotas_before_data(const struct client *client) {
    const struct request *request = &client->request;
    const struct limits_view *limits = &client->limits;
    bool has_quotas = false;
    bool all_have_room = true;

    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        if (bound_counts_accepted(bound)) {
            has_quotas = true;
            if (!bound_has_room(bound, client->cost.recipients)) {
                all_have_room = false;
            }
        }
    }

    if (!request->staged || !has_quotas) {
        return false;
    }
    return limits->can_count_later || (request->is_retry && all_have_room);
}

/* Price an attempt in client->cost, and leave in client->limits those that must have room for it.
 */
static void set_cost_and_limits(struct service *service, struct client *client,
                                struct slotshare_connection to) {
    const struct request_hooks *hooks = client->request.hooks;
    if (hooks != NULL && hooks->price != NULL) {
        client->cost = hooks->price(service, client, service->leases);
    } else if (can_count_quotas_before_data(client)) {
        client->cost.quotas = QUOTAS_BEFORE_DATA;
    }

    /* The limits were read for the recipients of the request, but a hook can charge another number.
     */
    if (client->cost.recipients != count_recipients(&client->request)) {
        struct slotshare_explanation why;
        (void)explain_connection(service, &to, client->cost.recipients, &why, &client->limits);
    }
    if (client->cost.quotas == QUOTAS_COUNTED) {
        drop_quotas(&client->limits);
    }
}

/* Choose for an attempt whose cost and limits set_cost_and_limits() has settled. */
static enum counting choose_for_priced_attempt(const struct client *client) {
    const struct request *request = &client->request;
    const struct limits_view *limits = &client->limits;
    const unsigned recipients = client->cost.recipients;
    const enum counting with_slot =
        client->cost.quotas == QUOTAS_WITH_ATTEMPT ? COUNT_NOW : COUNT_APART;
    if (!limits->can_count_later) {
        return with_slot;
    }
    if (booking_find_exhausted_limit(NULL, limits, recipients) != NULL) {
        return COUNT_BLOCKED;
    }
    return request->sends ? with_slot : COUNT_LATER;
}

static bool have_counted_earlier_attempt(const struct limits_view *limits,
                                         const struct request *request) {
    return limits->message_key == strtoull(empty_if_null(request->counted), NULL, KEY_BASE);
}

enum counting choose_when_to_count_message(struct service *service, struct client *client,
                                           struct slotshare_connection to) {
    const struct request *request = &client->request;
    struct limits_view *limits = &client->limits;
    struct slotshare_explanation why;

    *limits = (struct limits_view){0};
    client->cost = (struct cost){.recipients = count_recipients(request)};
    if (!request->attempt) {
        const bool has_message = request->sends || request->recipients != 0;
        return has_message ? COUNT_NOW : COUNT_NEVER;
    }

    if (explain_connection(service, &to, client->cost.recipients, &why, limits) != SLOTSHARE_OK ||
        limits->message_key == 0) {
        return COUNT_NOW; /* the limits are unknown, or none is for messages */
    }
    if (have_counted_earlier_attempt(limits, request)) {
        return COUNT_NEVER;
    }

    set_cost_and_limits(service, client, to);
    return choose_for_priced_attempt(client);
}

void note_message_counted(struct service *service, const struct client *client) {
    const struct request_hooks *hooks = client->request.hooks;
    if (hooks != NULL && hooks->counted != NULL && client->limits.message_key != 0) {
        hooks->counted(service, client);
    }
}

int count_stage(slotshare *handle, struct slotshare_connection to, unsigned recipients,
                int64_t stage, uint64_t *retry_ms) {
    const enum slotshare_counting what = (enum slotshare_counting)(SLOTSHARE_COUNT_MESSAGE | stage);
    int result;
    do {
        result = slotshare_count(handle, &to, recipients, what, retry_ms);
    } while (result == SLOTSHARE_ENAME && limits_omit_invalid_name(handle, &to));
    return result;
}

/* The sender's quotas have counted these recipients (haraka.c). But if an operator has stopped the
 * sender since, the content must still not leave. */
static int count_accepted_after_offer(slotshare *handle, struct slotshare_connection to,
                                      unsigned recipients) {
    struct slotshare_explanation why;
    struct limits_view limits;
    const int result = limits_read(handle, &to, /* recipients = */ 1, &why, &limits);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count; bound++) {
        if (bound_is_by_sender(bound) && bound_counts_messages(bound) && bound->is_closed) {
            return SLOTSHARE_FULL;
        }
    }

    const unsigned what = SLOTSHARE_COUNT_MESSAGE | SLOTSHARE_COUNT_ACCEPTED | COUNT_NOT_SENDER;
    return slotshare_private_count(handle, &to, recipients, what);
}

/* Ask whether the first stage would admit the message, without counting it. */
static int check_attempt(slotshare *handle, struct slotshare_connection to, unsigned recipients) {
    int result;
    do {
        result = slotshare_private_check_message(handle, &to, recipients, SLOTSHARE_COUNT_ATTEMPT);
    } while (result == SLOTSHARE_ENAME && limits_omit_invalid_name(handle, &to));
    return result;
}

/* Is this a configured rate limit for messages or recipients that is no quota? */
static bool is_short_message_rate(const struct bound *bound) {
    return bound_counts_messages(bound) && !bound_counts_accepted(bound) && !bound_is_pace(bound);
}

bool attempt_awaits_rate(struct service *service, const struct client *client,
                         struct slotshare_connection to) {
    const struct limits_view *limits = &client->limits;
    const unsigned recipients = client->cost.recipients;

    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        if (is_short_message_rate(bound) && !bound_has_room(bound, recipients)) {
            return check_attempt(service->segment.handle, to, recipients) == SLOTSHARE_FULL;
        }
    }
    return false;
}

/* Return a flag of enum slotshare_counting, or BOTH_STAGES. If the quotas count at another time,
 * only the attempt is left. */
static int64_t stage_to_count(const struct client *client) {
    return client->cost.quotas == QUOTAS_WITH_ATTEMPT ? client->request.stage
                                                      : SLOTSHARE_COUNT_ATTEMPT;
}

int count_message_of_lease(struct service *service, const struct client *client,
                           struct lease *lease, uint64_t *retry_ms) {
    slotshare *handle = service->segment.handle;
    const struct request *request = &client->request;
    const unsigned recipients = client->cost.recipients;
    const int64_t stage = stage_to_count(client);

    /* The lease remembers the sender of its last message. Empty means the lease's own. */
    char *last_identity = line_lease_of(lease)->last_identity;
    last_identity[0] = '\0';
    if (request->sender == NULL && stage == BOTH_STAGES) {
        return slotshare_message_for(handle, lease->slots.slot[0], recipients, retry_ms);
    }

    struct slotshare_connection to = names_of_lease(lease);
    if (request->sender != NULL) {
        to.binding =
            sender_word_join(line_lease_of(lease)->binding, request->sender, last_identity);
    }

    if (stage == SLOTSHARE_COUNT_ACCEPTED && line_lease_of(lease)->offer.is_counted) {
        *retry_ms = RETRY_UNKNOWN;
        return count_accepted_after_offer(handle, to, recipients);
    }
    return count_stage(handle, to, recipients, stage, retry_ms);
}
