/* SPDX-License-Identifier: MIT */
/* Lower the connections of a ready queue after each refusal by its receiver, and raise them again
 * exponentially. */
#include "tools/adapters/socket/kumomta/redis_slow_start.h"

#include <math.h>

enum { SLOW_MS = 20000 }; /* so long after its last refusal, a queue has no bound any more */

/* Return how many connections a queue can have now. */
static double allowed_queue_connections(const struct limited *queue) {
    const int64_t left_ms = queue->slow_until - service_clock();
    if (left_ms <= 0) {
        return INFINITY;
    }

    const double elapsed_s = (double)(SLOW_MS - left_ms) / 1000;
    return queue->max_connections + floor(exp2(elapsed_s)) - 1;
}

void slow_start_note_refusal(struct service *service, const char *binding, const char *site) {
    struct limited *queue = find_entry_of_queue(service, "queue", binding, site, true);
    if (queue != NULL) {
        queue->max_connections = fmax(allowed_queue_connections(queue) - 1, 0);
        queue->slow_until = service_clock() + SLOW_MS;
        queue->was_refused = true;
    }
}

static double count_open_leases(struct service *service, const char *name) {
    const struct limited *entry = *find_lease_name_entry(service, name);
    const struct lease *leases = entry != NULL ? entry->leases : NULL;

    double count = 0;
    for (const struct lease *lease = leases; lease != NULL; lease = lease->next) {
        count += lease_is_over(lease) ? 0 : 1;
    }
    return count;
}

bool slow_start_delays_lease(struct service *service, const char *text,
                             const struct lease_name *name) {
    struct limited *queue =
        find_entry_of_queue(service, "queue", name->to.binding, name->site, false);
    if (queue == NULL || queue->slow_until <= service_clock()) {
        return false;
    }

    /* After a refusal, growth starts from no more than the connections that are open. */
    const double open = count_open_leases(service, text);
    if (queue->was_refused) {
        queue->max_connections = fmin(queue->max_connections, open);
    }
    queue->was_refused = false;

    if (open < allowed_queue_connections(queue)) {
        return false;
    }

    log_why_mail_waits(service, text,
                       "the receiver refuses connections, so further ones begin slowly");
    return true;
}
