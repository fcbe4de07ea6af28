/* SPDX-License-Identifier: MIT */
/* Count a batch that a host has rejected in place of its greeting: see no_greeting.h. */
#include "tools/adapters/exim/service/no_greeting.h"

#include <stdio.h>

struct ungreeted {
    struct booking booking;
    char identity[SLOTSHARE_BINDING_MAX + 1], domain[HOST_BYTES], host[HOST_BYTES];
};

void no_greeting_note_close(struct service *service, const struct client *client,
                            struct transport *transport) {
    struct lease *lease = find_own_lease(service, client);
    if (lease == NULL || !booking_is_reserved(&lease->booking) || transport->ungreeted != NULL ||
        transport->greeted_by == transport->address || transport_is_refused(transport)) {
        return;
    }

    struct ungreeted *batch = malloc(sizeof *batch);
    if (batch == NULL) {
        return;
    }

    const struct slotshare_connection to = names_of_lease(lease);
    (void)snprintf(batch->identity, sizeof batch->identity, "%s", to.binding);
    (void)snprintf(batch->domain, sizeof batch->domain, "%s", to.domain);
    (void)snprintf(batch->host, sizeof batch->host, "%s", to.host);
    batch->booking = lease->booking;
    lease->booking = (struct booking){0};
    line_lease_of(lease)->exim.message_key = 0; /* or its message would look counted */
    transport->ungreeted = batch;
}

void no_greeting_cancel(struct transport *transport) {
    if (transport->ungreeted != NULL) {
        booking_cancel(&transport->ungreeted->booking);
        free(transport->ungreeted);
        transport->ungreeted = NULL;
    }
}

/* The booking has kept the capacity, but a quota also refuses while the bridge stores its count. */
static void count_or_wait(struct service *service, struct client *client) {
    struct exim_process *process = exim_find_process(service, client->pid);
    const struct ungreeted *batch = process != NULL ? process->transport.ungreeted : NULL;
    if (batch == NULL) {
        return;
    }

    const struct slotshare_connection to = {
        .binding = batch->identity, .domain = batch->domain, .host = batch->host};
    const int result = slotshare_count(service->segment.handle, &to, batch->booking.recipients,
                                       SLOTSHARE_COUNT_FOR_SENDER, /* retry_ms = */ NULL);
    if (result != SLOTSHARE_FULL || !schedule_request_retry(service, client, count_or_wait)) {
        no_greeting_cancel(&process->transport);
    }
}

void no_greeting_note_failure(struct service *service, struct client *client,
                              const struct facts *facts, struct transport *transport) {
    enum { WAIT_MS = 4000 }; /* slotshare.main waits 5 s for the end of the answer */

    if (!facts_have_rejection(facts)) {
        no_greeting_cancel(transport);
    } else if (facts_have_event(facts, "msg:defer")) { /* no other host follows */
        client->deadline = service_clock() + WAIT_MS;
        count_or_wait(service, client);
    }
}
