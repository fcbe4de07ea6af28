/* SPDX-License-Identifier: MIT */
/* Decide whether a job (one delivery, job.h) may wait for a limit in its smtp process, or is
 * deferred instead. There are three reasons to defer it before its deadline.
 *
 * - Each waiting job blocks an smtp process. When half of the processes of a service wait,
 *   further mail for the same limits is deferred at once, so that the other half stays free.
 * - Mail also waits in the active queue, whose size is limited. When that queue is nearly full,
 *   waiting mail is deferred, and then all further mail for its limits, even if a slot is free:
 *   only an unbroken series of failures makes Postfix move a whole destination to its deferred
 *   queue. The slots then go to the watcher's retries.
 * - Where limits or a pace depend on senders, a deferral affects no other mail, and this rule
 *   replaces the second: see job_would_block_other_senders(). Postfix serves its active queue in
 *   the order of arrival, so one sender's backlog must not stay there. It must leave before another
 *   sender's mail comes, because each deferral is a delivery, and that mail would wait for all of
 *   them. In the deferred queue, senders take turns, and the priorities of `first` apply
 *   (queue/lanes.h).
 *
 * Mail that a deferral would bounce (queue/expiry.c) is usually exempt from these. It loses that
 * exemption after its last deadline, behind the backlog, and at a slow limit where it would stall
 * other mail: see must_wait_to_avoid_bounce(). */
#include "tools/adapters/postfix/watcher/deliveries/waiting.h"

#include <string.h>
#include <time.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

static bool candidate_matches_waiter_kind(const struct job *job, const struct candidate *other,
                                          enum waiters kind) {
    switch (kind) {
    case WAITERS_QUEUED:
        return other->is_queued;
    case WAITERS_OF_SERVICE:
        return strcmp(other->job->service, job->service) == 0;
    case WAITERS_OF_CAMPAIGN:
        /* A single message is no campaign, because each retry repeats all its deliveries. */
        return strcmp(job_sender(other->job), job_sender(job)) == 0 &&
               strcmp(other->job->queue_id, job->queue_id) != 0;
    default: /* WAITERS_OF_SENDER */
        return strcmp(job_sender(other->job), job_sender(job)) == 0;
    }
}

/* Does a waiting candidate with these limits compete with the route? It does if it has the same
 * limits, or is refused by a limit that also applies to the route. */
static bool limits_compete_with_route(const struct limits_view *limits, const struct route *route) {
    for (unsigned i = 0; i < limits->count; i++) {
        const struct bound *bound = &limits->bound[i];
        const bool may_compete = limits->key == route->limits.key || !bound->admits;
        if (may_compete && limits_find(&route->limits, bound->id) != NULL) {
            return true;
        }
    }
    return false;
}

/* Is the other job a waiter of this kind, for a limit of this route? */
static bool competes_for_route(const struct job *job, const struct job *other,
                               const struct route *route, enum waiters kind) {
    for (unsigned i = 0; other->state == JOB_WAITING && i < other->candidates; i++) {
        const struct candidate *candidate = &other->candidate[i];
        if (candidate_matches_waiter_kind(job, candidate, kind) &&
            limits_compete_with_route(&candidate->route.limits, route)) {
            return true;
        }
    }
    return false;
}

bool waiting_has_other_waiters(const struct job *job, const struct route *route,
                               enum waiters kind) {
    const struct job *other;
    TAILQ_FOREACH(other, &jobs, link) {
        if (other != job && competes_for_route(job, other, route, kind)) {
            return true;
        }
    }
    return false;
}

/* Each waiting job blocks an smtp process. Would this one leave too few for other mail? */
static bool has_too_many_waiters(const struct job *job) {
    const unsigned processes = settings_find_service(job->service)->processes;
    if (job->standing == STANDING_WAITER) {
        return false;
    }

    unsigned waiting = 0;
    unsigned busy = 0; /* including the waiting ones */
    const struct job *other;
    TAILQ_FOREACH(other, &jobs, link) {
        if (other == job || strcmp(other->service, job->service) != 0) {
            continue;
        }
        if (other->state == JOB_WAITING) {
            waiting++;
        }
        busy++;
    }

    /* There is room until half of the processes wait, or nearly all are busy. From then on, only a
     * sender's first message may wait. Once three quarters of the processes wait, none may. */
    const unsigned half = processes / 2;
    const unsigned three_quarters = processes - processes / 4;
    const unsigned nine_tenths = processes - processes / 10;
    if (waiting == 0 || (waiting < half && busy < nine_tenths)) {
        return false;
    }
    if (waiting >= three_quarters) {
        return true;
    }

    /* A sender's first message for a limit need not be deferred because of another's backlog. */
    return waiting_has_other_waiters(job, &job->candidate[0].route, WAITERS_OF_SENDER);
}

bool waiting_may_defer_early(const struct job *job) {
    return job->retried_for[0] == '\0';
}

bool waiting_deferral_could_bounce(const struct job *job) {
    if (segment_limits_depend_on_sender()) {
        return job->is_last_attempt;
    }

    /* A few deferrals of any mail make Postfix suspend the destination, and defer all its mail. */
    const struct job *other;
    TAILQ_FOREACH(other, &jobs, link) {
        if (other->is_last_attempt && strcmp(other->domain, job->domain) == 0 &&
            strcmp(other->service, job->service) == 0) {
            return true;
        }
    }
    return false;
}

bool waiting_has_slow_limit(const struct job *job, const struct route *route) {
    const unsigned processes = settings_find_service(job->service)->processes;

    for (unsigned i = 0; i < route->limits.count; i++) {
        const struct bound *bound = &route->limits.bound[i];
        if (!bound->admits && route_limit_is_slow_to_admit(bound, processes)) {
            return true;
        }
    }
    return route->result != SLOTSHARE_OK;
}

static unsigned count_jobs_at_slow_limits(const char *service) {
    unsigned count = 0;
    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        if (job->state == JOB_WAITING && strcmp(job->service, service) == 0 &&
            waiting_has_slow_limit(job, &job->candidate[0].route)) {
            count++;
        }
    }
    return count;
}

/* A bounce is worse than a delay of other mail, so such a job waits even if it takes the last
 * process. But behind a slow or closed limit, it would stall other mail for hours. */
static bool must_wait_to_avoid_bounce(const struct job *job, const struct route *route) {
    const unsigned processes = settings_find_service(job->service)->processes;
    if (job->standing == STANDING_BEHIND || now >= job->last_deadline ||
        !waiting_deferral_could_bounce(job)) {
        return false;
    }

    const bool is_clogged =
        listing_poll_pressure() == PRESSURE_ACUTE || route_sender_is_over_own_limit(route);
    if (!waiting_has_slow_limit(job, route)) {
        return true;
    }
    if (is_clogged) {
        return false;
    }
    return job->state == JOB_WAITING || count_jobs_at_slow_limits(job->service) < processes / 2;
}

/* Postfix runs only a few deliveries for a destination. Would this one keep other senders out? */
static bool job_would_block_other_senders(const struct job *job, const struct route *route) {
    enum { OVERDUE_S = 1 };
    if (settings_transport_is_deferred(job->service)) {
        return false; /* the watcher would not retry it */
    }

    const bool is_overdue = job->due_at != 0 && time(NULL) - job->due_at > OVERDUE_S;
    if (route_sender_is_over_own_limit(route) || backlog_has_mail_for(route)) {
        return true;
    }
    return is_overdue && waiting_has_other_waiters(job, route, WAITERS_OF_CAMPAIGN);
}

static bool would_clog_active_queue(const struct job *job, const struct route *route) {
    if (segment_limits_depend_on_sender()) {
        return job_would_block_other_senders(job, route);
    }

    if (listing_poll_pressure() == PRESSURE_ACUTE &&
        waiting_has_other_waiters(job, route, WAITERS_OF_SERVICE)) {
        return true;
    }
    return backlog_pressure_on_route(route) != PRESSURE_NONE;
}

static bool job_may_keep_waiting(const struct job *job, const struct route *route) {
    if (now >= job->deadline) {
        return false;
    }
    if (!waiting_may_defer_early(job)) {
        return true;
    }
    return !would_clog_active_queue(job, route) && !has_too_many_waiters(job);
}

/* A *pace* is a limit that comes from a receiver's refusals, and can pause mail altogether. A
 * job must not sit out a long pause: it would keep other senders from its destination, and the
 * backlog chooses the message that probes the receiver afterwards. */
static bool pause_is_too_long(const struct route *route) {
    enum { PAUSE_MAX_MS = 2000 };
    const struct bound *pace = route_find_pace(route);

    return pace != NULL && route->is_paused && pace->retry_ms > PAUSE_MAX_MS;
}

static bool cannot_succeed_in_time(const struct job *job, const struct route *route) {
    if (pause_is_too_long(route)) {
        return true;
    }

    const int64_t left_ms = job->deadline > now ? job->deadline - now : 0;
    if (limits_find_futile(&route->limits, left_ms) != NULL) {
        return true;
    }

    /* EBUSY and EGONE are worth a wait: an upgrade or the start of the bridge takes seconds. */
    return route->result != SLOTSHARE_OK && route->result != SLOTSHARE_EBUSY &&
           route->result != SLOTSHARE_EGONE;
}

bool waiting_is_allowed(const struct job *job, const struct route *route) {
    if (!cannot_succeed_in_time(job, route) && job_may_keep_waiting(job, route)) {
        return true;
    }
    return must_wait_to_avoid_bounce(job, route);
}
