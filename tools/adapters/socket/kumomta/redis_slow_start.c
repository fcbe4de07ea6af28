/* SPDX-License-Identifier: MIT */
#include "tools/adapters/socket/kumomta/redis_slow_start.h"

#include <math.h>

enum { SLOW_MS = 20000 };

/* Return how many connections a queue can have now. */
static double allowed_queue_connections(const struct limited *queue) {
    const int64_t left_ms = queue->slow_until - service_clock();
    return left_ms > 0 ? queue->most + floor(exp2((double)(SLOW_MS - left_ms) / 1000)) - 1
                       : INFINITY;
}

void reduce_queue_connections(struct service *service, const char *binding, const char *site) {
    struct limited *queue = find_entry_of_queue(service, "queue", binding, site, true);
    if (queue != NULL) {
        queue->most = fmax(allowed_queue_connections(queue) - 1, 0);
        queue->slow_until = service_clock() + SLOW_MS;
        queue->was_refused = true;
    }
}

bool queue_is_in_slow_start(struct service *service, const char *text,
                            const struct lease_name *name) {
    struct limited *queue =
        find_entry_of_queue(service, "queue", name->to.binding, name->site, false);
    if (queue == NULL || queue->slow_until <= service_clock()) {
        return false;
    }
    const struct limited *limited = *find_lease_name_entry(service, text);
    double open = 0;
    for (const struct lease *at = limited != NULL ? limited->leases : NULL; at != NULL;
         at = at->next) {
        open += !lease_is_over(at);
    }
    queue->most = queue->was_refused ? fmin(queue->most, open) : queue->most;
    queue->was_refused = false;
    if (open < allowed_queue_connections(queue)) {
        return false;
    }
    log_why_mail_waits(service, text,
                       "the receiver refuses connections, so further ones begin slowly");
    return true;
}
