/* SPDX-License-Identifier: MIT */
/*
 * Turn a slot that "take" has acquired into a lease, and answer the client. Later requests find the
 * lease by its id, or by their client or process.
 *
 * The answer comes at once, except with COUNT_APART. There the message is counted between the slot
 * and the answer, which can need polling (wait.c). If that count fails, the lease ends, and the
 * request is refused.
 */
#include "tools/adapters/socket/line/grant.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "conf/base/sender.h"
#include "tools/adapters/socket/base/backlog.h"
#include "tools/adapters/socket/line/counting.h"
#include "tools/adapters/socket/line/refusal.h"
#include "tools/adapters/socket/line/wait.h"

enum { GRACE_MS = 1000 }; /* a lease that waits for its count outlasts the deadline by this */

struct lease *find_own_lease(const struct service *service, const struct client *client) {
    const char *id = client->request.id;

    for (struct lease *lease = service->leases; lease != NULL; lease = lease->next) {
        const bool is_owner = lease->client == client ||
                              (lease->process != NULL && lease->process->pid == client->pid);
        if (lease_is_over(lease) || !is_owner) {
            continue;
        }

        const bool is_meant = id != NULL ? strcmp(lease->id, id) == 0 : !lease_is_tied(lease);
        if (is_meant) {
            return lease;
        }
    }
    return NULL;
}

struct lease *find_lease_with_valid_slot(const struct service *service,
                                         const struct client *client) {
    struct lease *lease = find_own_lease(service, client);
    if (lease == NULL || lease->segment != service->segment.generation) {
        return NULL;
    }
    return service->segment.handle != NULL ? lease : NULL;
}

/* ---- grants ---- */

/* Say "ok", the lease's id, and what the client must still have counted. */
static void append_grant(struct client *client, const struct lease *lease, bool owes_quotas) {
    client_append(client, "ok %s", lease->id);

    if (owes_quotas) { /* no key, because the next attempt must count again */
        const char *first_stage = client->counting == COUNT_LATER ? "attempt," : "";
        client_append(client, " stages=%saccepted", first_stage);
    } else if (client->limits.message_key != 0) {
        const char *state = client->counting == COUNT_LATER ? "due" : "counted";
        client_append(client, " %s=%" PRIx64, state, client->limits.message_key);
    }
    client_append(client, "\n");
}

/* Answer a request that has got its slot. Reserve capacity for what is yet to be counted, and
 * update the backlog. */
static void answer_with_lease(struct service *service, struct client *client, struct lease *lease) {
    const struct request *request = &client->request;
    const bool owes_quotas = client->cost.quotas == QUOTAS_BEFORE_DATA;

    if (client->counting == COUNT_LATER || owes_quotas) {
        booking_reserve(&lease->booking, &client->limits, client->cost.recipients);
    }
    if (client->counting == COUNT_NOW || client->counting == COUNT_APART) {
        booking_keep_quotas(&lease->booking);
        note_message_counted(service, client);
    }

    append_grant(client, lease, owes_quotas);

    backlog_note_slot_granted(service, request);
    if (request->hooks == NULL && !request->staged) { /* the client will report no outcome */
        backlog_note_sent(service, request);
    } else if (request->hooks != NULL && request->hooks->granted != NULL) {
        request->hooks->granted(service, client, lease);
    }
}

/* The second half of COUNT_APART: the slot is taken, so count the message, and then answer. */
static void count_and_answer_with_lease(struct service *service, struct client *client) {
    struct lease *lease = find_lease_with_valid_slot(service, client);
    uint64_t retry_ms = RETRY_UNKNOWN;
    if (lease == NULL) {
        refuse_slot(service, client, SLOTSHARE_FULL, retry_ms);
        return;
    }

    const int result = count_message_of_lease(service, client, lease, &retry_ms);
    if (result == SLOTSHARE_OK) {
        lease->until = INT64_MAX; /* undo the expiry that begin_count_apart() has set */
        answer_with_lease(service, client, lease);
        return;
    }

    if (count_may_succeed_in_time(client, result, retry_ms) &&
        schedule_request_retry(service, client, count_and_answer_with_lease)) {
        return;
    }
    lease_end(service, lease);
    refuse_slot(service, client, result, retry_ms);
}

void close_receipt(struct lease *lease) {
    receipt_close(&line_lease_of(lease)->receipt);
}

static void close_all_receipts(struct lease *lease) {
    close_receipt(lease);
    receipt_close(&line_lease_of(lease)->offer.receipt);
}

/* The count may have to poll, and the lease can end meanwhile. So the request gets the lease's id,
 * by which each try finds it again. */
static void begin_count_apart(struct service *service, struct client *client, struct lease *lease) {
    memcpy(client->lease_id, lease->id, sizeof client->lease_id);
    client->request.id = client->lease_id;
    lease->until = client->deadline + GRACE_MS; /* in case the client gives up */
    count_and_answer_with_lease(service, client);
}

/* Make a lease for an acquired slot, and answer the client. Release the slot if that fails. */
static void grant_lease(struct service *service, struct client *client, slotshare_slot slot) {
    static const struct lease_kind kind = {.size = sizeof(struct line_lease),
                                           .free_own_fields = close_all_receipts};
    const struct site_slots slots = {.count = 1, .slot = {slot}};

    struct refusal *awaited = find_awaited_host(service, &client->request);
    struct lease *lease =
        lease_add(service, &service->leases, &kind, client, client->request.until_exit != 0);
    stop_awaiting_host(awaited, &client->request);
    if (lease == NULL) {
        (void)slotshare_release(service->segment.handle, slot);
        client_append(client, "error the process has ended, or out of memory\n");
        return;
    }

    lease_set_slots(service, lease, &slots);

    /* Later requests about the lease need the names of its connection. */
    const struct slotshare_connection to = names_for_limits(service, &client->request);
    struct line_lease *line = line_lease_of(lease);
    memcpy(line->binding, identity_split(to.binding).binding, sizeof line->binding);
    (void)snprintf(line->identity, sizeof line->identity, "%s", empty_if_null(to.binding));
    (void)snprintf(line->domain, sizeof line->domain, "%s", empty_if_null(to.domain));
    (void)snprintf(line->host, sizeof line->host, "%s", empty_if_null(to.host));
    const unsigned long long id = ++service->last_id;
    (void)snprintf(lease->id, sizeof lease->id, "%llu", id);

    if (client->counting == COUNT_APART) {
        begin_count_apart(service, client, lease);
    } else {
        answer_with_lease(service, client, lease);
    }
}

void grant_or_refuse(struct service *service, struct client *client, int result,
                     slotshare_slot slot, uint64_t retry_ms) {
    if (result == SLOTSHARE_OK) {
        grant_lease(service, client, slot);
    } else {
        refuse_slot(service, client, result, retry_ms);
    }
}
