/* SPDX-License-Identifier: MIT */
/*
 * Slow start for a ready queue of KumoMTA whose receiver has refused a connection. Each refusal
 * lowers the queue's bound on connections by one. The next request for a lease also cuts it to the
 * number of open leases, so that is where the first bound comes from. The bound then grows by
 * 2^t - 1 in t seconds, and ends SLOW_MS after the last refusal. The state is a note in the table
 * of names.
 */
#include "tools/adapters/socket/kumomta/redis_slow_start.h"

#include <math.h>

#define SLOW_START_NOTE "queue" /* the kind of the note, for names_find_queue_note() */

enum { SLOW_MS = 20000 }; /* so long after its last refusal, a queue has no bound any more */

/* Return how many connections a queue can have now. */
static double allowed_queue_connections(const struct name_entry *queue) {
    const int64_t left_ms = queue->slow_until - service_clock();
    if (left_ms <= 0) {
        return INFINITY;
    }

    const double elapsed_s = (double)(SLOW_MS - left_ms) / 1000;
    return queue->max_connections + floor(exp2(elapsed_s)) - 1;
}

void slow_start_note_refusal(struct service *service, const char *binding, const char *site) {
    struct name_entry *queue =
        names_find_queue_note(service, SLOW_START_NOTE, binding, site, /* add = */ true);
    if (queue != NULL) {
        queue->max_connections = fmax(allowed_queue_connections(queue) - 1, 0);
        queue->slow_until = service_clock() + SLOW_MS;
        queue->was_refused = true;
    }
}

static double count_open_leases(struct service *service, const char *name) {
    const struct name_entry *entry = *names_find_link(service, name);
    const struct lease *leases = entry != NULL ? entry->leases : NULL;

    double count = 0;
    for (const struct lease *lease = leases; lease != NULL; lease = lease->next) {
        count += lease_is_over(lease) ? 0 : 1;
    }
    return count;
}

bool slow_start_delay_lease_if_at_bound(struct service *service, const char *name_text,
                                        const struct lease_name *name) {
    struct name_entry *queue = names_find_queue_note(service, SLOW_START_NOTE, name->to.binding,
                                                     name->site, /* add = */ false);
    if (queue == NULL || queue->slow_until <= service_clock()) {
        return false;
    }

    /* After a refusal, growth starts from no more than the connections that are open. */
    const double open_count = count_open_leases(service, name_text);
    if (queue->was_refused) {
        queue->max_connections = fmin(queue->max_connections, open_count);
    }
    queue->was_refused = false;

    if (open_count < allowed_queue_connections(queue)) {
        return false;
    }

    names_log_why_mail_waits(service, name_text,
                             "the receiver refuses connections, so further ones begin slowly");
    return true;
}
