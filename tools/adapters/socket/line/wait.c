/* SPDX-License-Identifier: MIT */
/*
 * A request that cannot succeed at once can wait until its deadline: in the library's queue for a
 * slot (take.c), or by polling every POLL_MS (this file). Its client is then in one of two states:
 *
 *     state    waits  polls  begins with             ends with
 *     queued   yes    no     begin_queued_wait       finish_waiting_request, for the library
 *     polling  yes    yes    schedule_request_retry  retry_waiting_requests, which calls `resume`
 *
 * Both end through end_wait(). answer_take_slot() can then run again for the same request. It
 * keeps client->request and client->deadline, and computes `counting`, `cost` and `limits` again.
 * Only a queued wait sets client->counter and client->takes. The counter stays until
 * the next request is read, which clears it.
 */
#include "tools/adapters/socket/line/wait.h"

#include <stdlib.h>

#include "base/macros.h"

enum {
    POLL_MS = 20,    /* between two attempts of a client that waits outside the library's queue */
    POLL_MIN_MS = 5, /* all such clients are resumed together, so one must not hurry them more */
    IDLE_MS = 1000   /* between two calls of retry_waiting_requests() if no client polls */
};

int ms_until_deadline(const struct client *client) {
    const int64_t left = client->deadline - service_clock();
    return left > 0 ? (int)left : 0;
}

bool schedule_request_retry(struct service *service, struct client *client,
                            void (*resume)(struct service *, struct client *)) {
    client->resume = resume;
    const bool has_time = ms_until_deadline(client) > 0;
    client->polls = has_time;
    client->waits = has_time;

    if (client->polls && service->poll_at == 0) {
        service->poll_at = service_clock() + POLL_MS;
    }
    return client->polls;
}

void retry_no_later_than(struct service *service, uint64_t retry_ms) {
    if (retry_ms < POLL_MS) {
        const int64_t due = service_clock() + (int64_t)MAX(retry_ms, POLL_MIN_MS);
        service->poll_at = MIN(due, service->poll_at);
    }
}

void end_wait(struct client *client) {
    client->polls = false;
    client->waits = false;
}

bool count_may_succeed_in_time(const struct client *client, int result, uint64_t retry_ms) {
    return result == SLOTSHARE_FULL &&
           (retry_ms == RETRY_UNKNOWN || retry_ms <= (uint64_t)ms_until_deadline(client));
}

/* By the age of the client instead, an old newsletter would always come before a password reset. */
static int compare_oldest_request_first(const void *a, const void *b) {
    const uint64_t first = (*(struct client *const *)a)->line_number;
    const uint64_t second = (*(struct client *const *)b)->line_number;
    return (first > second) - (first < second);
}

static void resume_polling_clients(struct service *service) {
    struct client *polling[CLIENTS_MAX];
    size_t count = 0;

    /* Copy the clients first, because client_serve() can drop one from the list. */
    service->poll_at = 0;
    for (struct client *client = service->clients; client != NULL; client = client->next) {
        if (client->polls) {
            polling[count] = client;
            count++;
        }
    }

    qsort(polling, count, sizeof(struct client *), compare_oldest_request_first);
    for (size_t i = 0; i < count; i++) {
        struct client *client = polling[i];
        if (client->polls) { /* the loss of the segment ends all waits */
            end_wait(client);
            client->resume(service, client);
            client_serve(service, client);
        }
    }
}

int retry_waiting_requests(struct service *service) {
    if (service->poll_at != 0 && service->poll_at <= service_clock()) {
        resume_polling_clients(service);
    }
    if (service->poll_at == 0) {
        return IDLE_MS;
    }

    const int64_t left_ms = service->poll_at - service_clock();
    return (int)MAX(left_ms, 0);
}
