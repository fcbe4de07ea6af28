/* SPDX-License-Identifier: MIT */
/* No job keeps capacity that it cannot use. That would exceed no limit, and end with the job, so it
 * does not show from outside. These rules hold only for clients that follow the protocol, and so
 * they are not among the watcher's own invariants. */
#include <string.h>

#include "shm/api/handle.h"
#include "shm/limits/recount.h"
#include "tests/adapters/postfix/watcher/day.h"
#include "tools/adapters/postfix/watcher/base/connection.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"

static void check_counted_message(const struct job *job) {
    const struct connection *connection = connection_of_job(job);
    const bool awaits_content =
        job->owes_quota && connection != NULL && connection->use == USE_BUSY;
    for (unsigned i = 0; i < job->booking.count; i++) {
        if (!awaits_content || !job->booking.part[i].counts_accepted) {
            fail("waste: %s is booked in a limit that will not count it again", job->queue_id);
        }
    }
}

/* A job waits either for a rate, with nothing, or for a slot, with its booking. */
static void check_wait_for_turn(const struct job *job) {
    const struct candidate *only = &job->candidate[0];
    if (job->candidates == 1 && route_has_message_rate_limit(&only->route) &&
        only->is_queued != booking_is_reserved(&job->booking)) {
        fail("waste: %s waits for a rate with its %s", job->queue_id,
             only->is_queued ? "place" : "booking");
    }
}

/* When a pace begins, a waiting job must ask again with its sender, or it would take no turn. */
static void check_names_of_slot(const struct job *job) {
    char text[SLOTSHARE_NAMES_MAX + 3];
    struct slotshare_connection names;
    if (!segment_config_depends_on_sender() &&
        connection_names_read(&segment.handle->segment, job->slot, text, &names) &&
        strcmp(names.binding, job->slot_route.identity) != 0) {
        fail("exceeded: %s has passed its pace with a slot of %s", job->queue_id, names.binding);
    }
}

void check_holdings(void) {
    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        if (job->has_slot && job->candidate[0].is_queued) {
            fail("waste: %s keeps a slot while it waits for another", job->queue_id);
        }

        if (job->has_slot) {
            check_names_of_slot(job);
        }
        if (job->state == JOB_CONNECTED && job->counted > 0) {
            check_counted_message(job);
        } else if (job->state == JOB_WAITING && job->request.verb == VERB_TURN) {
            check_wait_for_turn(job);
        }
    }
}
