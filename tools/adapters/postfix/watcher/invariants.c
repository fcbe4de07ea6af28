/* SPDX-License-Identifier: MIT */
/* Check that jobs (deliveries/job.h) and connections (base/connection.h) agree with their
 * states and with each other. In a test build, this runs after each request and each pass of
 * the scheduler. The invariants hold whatever the smtp processes send.
 *
 * The slots in the segment are not compared here, because the thread of segment.queue acquires
 * them meanwhile. */
#include "tools/adapters/postfix/watcher/invariants.h"

#include "base/invariant.h"
#include "tools/adapters/postfix/watcher/base/connection.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"

static bool job_exists(const struct job *wanted) {
    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        if (job == wanted) {
            return true;
        }
    }
    return false;
}

/* A job holds only what its state allows, and a waiting job has a route to wait for. */
static void check_job(const struct job *job) {
    INVARIANT(job->state != JOB_ENDED);
    INVARIANT((job->request.verb != VERB_NONE) == job_may_hold(job, HOLDS_REQUEST));
    INVARIANT(!job->has_slot || job_may_hold(job, HOLDS_SLOT));
    INVARIANT(!booking_is_reserved(&job->booking) || job_may_hold(job, HOLDS_BOOKING));
    INVARIANT(job->state != JOB_WAITING || job->candidates > 0);

    for (unsigned i = 0; i < CANDIDATES_MAX; i++) {
        INVARIANT(!job->candidate[i].is_queued ||
                  (i < job->candidates && job_may_hold(job, HOLDS_PLACE)));
    }
}

/* A connection points only to jobs that exist. The watcher has a copy of its socket while it is
 * idle, and none while smtp(8) uses it. Only an idle one is promised to a job. */
static void check_connection(const struct connection *connection) {
    INVARIANT(connection->job == NULL || job_exists(connection->job));
    INVARIANT(connection->use != USE_BUSY || (connection->job != NULL && connection->copy < 0));
    INVARIANT(connection->use != USE_IDLE || connection->copy >= 0);

    if (connection->promised_to != NULL) {
        INVARIANT(connection->use == USE_IDLE);
        INVARIANT(job_exists(connection->promised_to));
        INVARIANT(job_may_hold(connection->promised_to, HOLDS_PROMISE));
    }
}

void watcher_check_invariants(void) {
    if (!CHECKS_INVARIANTS) {
        return;
    }

    unsigned bookings = 0;
    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        check_job(job);
        if (booking_is_reserved(&job->booking)) {
            bookings++;
        }
    }
    INVARIANT(bookings == booking_count());

    const struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        check_connection(connection);
    }
}
