/* SPDX-License-Identifier: MIT */
/* Let a job (one delivery, job.h) wait for its *turn*. It goes on when it has a slot for one of its
 * best MX hosts, or the promise of an idle connection. So connect() normally finds its slot ready.
 *
 *   state     event                                            next state
 *   ASKING    its candidates (candidates.h) are chosen         TRYING
 *   TRYING    it has a slot, needs none or may not wait        HAS_TURN
 *             it may wait for a candidate                      WAITING, with STANDING_WAITER
 *   WAITING   it gets a slot or a promise, or must give up     HAS_TURN
 *   HAS_TURN  it still holds something after SLOT_FRESH_MS     STALLED
 *
 * A job that must give up has its deadline expired, so that it is refused in connect(). So has one
 * with STANDING_BEHIND, for which the *backlog* of deferred mail (queue/backlog.h) goes first.
 * job.h lists what each state releases. */
#include <string.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/recent.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/deliveries/candidates.h"
#include "tools/adapters/postfix/watcher/deliveries/idle.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"
#include "tools/adapters/postfix/watcher/deliveries/rates.h"
#include "tools/adapters/postfix/watcher/deliveries/turn.h"
#include "tools/adapters/postfix/watcher/deliveries/waiting.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

/* Choose the hosts that Postfix tries first, or the next ones if all of those have just failed. */
static void choose_candidates(struct job *job) {
    const struct mx_host *best = NULL;
    for (unsigned i = 0; i < job->host_count && job->candidates < CANDIDATES_MAX; i++) {
        const struct mx_host *host = &job->host[i];
        if (!recent_facts_contain(RECENT_DEAD, host->name) &&
            (best == NULL || host->preference == best->preference)) {
            best = host;
            candidates_add(job, job->domain, host->name);
        }
    }

    if (best == NULL) {
        candidates_add(job, job->domain, job->host[0].name);
    }
}

static bool backlog_goes_first(const struct route *route) {
    if (backlog_pressure_on_route(route) == PRESSURE_ACUTE) {
        return true;
    }
    return backlog_saves_capacity_of(route);
}

/* Does deferred mail go first at each of the job's candidates? */
static bool must_defer_behind_backlog(const struct job *job) {
    if (!waiting_may_defer_early(job) || waiting_deferral_could_bounce(job)) {
        return false;
    }

    for (unsigned i = 0; i < job->candidates; i++) {
        if (!backlog_goes_first(&job->candidate[i].route)) {
            return false;
        }
    }
    return true;
}

/* Handle a new request for a turn. */
static void prepare_turn(struct job *job) {
    job_enter_state(job, JOB_TRYING);
    choose_candidates(job);
    for (unsigned i = 0; i < job->candidates; i++) {
        idle_on_new_delivery(&job->candidate[i].route);
    }

    if (must_defer_behind_backlog(job)) {
        job->standing = STANDING_BEHIND;
        job_expire_deadline(job, now);
    }
}

/* Can Postfix first try a host that has other limits than the job's first candidate? It also tries
 * hosts that have just failed. */
static bool may_begin_under_other_limits(const struct job *job) {
    const struct route *chosen = &job->candidate[0].route;

    for (unsigned i = 0; i < job->host_count; i++) {
        const struct mx_host *host = &job->host[i];
        if (host->preference != job->host[0].preference || strcmp(host->name, chosen->host) == 0) {
            continue;
        }

        struct route route;
        route_init_and_read_limits(&route, job->service, job_sender(job), job->domain, host->name,
                                   job->recipients);
        if (route.limits.key != chosen->limits.key) {
            return true;
        }
    }
    return false;
}

/* A slot counts in a rate of connections even if the job gives it up for that of another host. */
static bool may_waste_rate(const struct job *job) {
    for (unsigned i = 0; i < job->candidates; i++) {
        const struct limits_view *limits = &job->candidate[i].route.limits;
        if (limits_any_enforced_with_unit(limits, SLOTSHARE_UNIT_CONNECTIONS)) {
            return may_begin_under_other_limits(job);
        }
    }
    return false;
}

/* Four kinds of job get their turn without a slot. One that stands behind the backlog is refused
 * in connect(). A resumed delivery needs no slot for the first hosts. The others wait in connect():
 * if a domain's lookups are slow, so that no slot is idle during them, and if a slot could use up a
 * rate in vain. */
static bool skips_waiting_for_turn(const struct job *job) {
    return job->standing == STANDING_BEHIND || resume_is_active(job) ||
           recent_facts_contain(RECENT_SLOW_LOOKUPS, job->domain) || may_waste_rate(job);
}

/* Reserve capacity for the job's message at this candidate.
 * @param exhausted  set to the rate limit that refuses it; NULL: none
 * @return true: the job needs no new slot there: it has no limits, or an idle connection */
static bool reserve_and_try_without_slot(struct job *job, struct route *route,
                                         const struct bound **exhausted) {
    *exhausted = rates_reserve_for_message(job, route);
    if (route->result != SLOTSHARE_OK || *exhausted != NULL) {
        return false;
    }
    return route->limits.count == 0 ||
           idle_promise_connection_to_job(job, route, /* by_domain = */ false);
}

/* Take a free slot for a candidate that lacks nothing else. A waiting job gets its slot from
 * segment.queue instead. @return true: the job has got one */
static bool take_free_slot(struct job *job, const struct candidate *candidate,
                           const struct bound *exhausted) {
    if (exhausted != NULL || candidate->route.result != SLOTSHARE_OK || job->state == JOB_WAITING) {
        return false;
    }

    candidates_try_acquire_slot(job, candidate);
    return job->has_slot;
}

void turn_try_to_admit(struct job *job) {
    /* For each candidate, the rate limit that refuses it. */
    const struct bound *exhausted[CANDIDATES_MAX] = {NULL};

    if (job->state == JOB_ASKING) {
        prepare_turn(job);
        if (skips_waiting_for_turn(job)) {
            job_send_verdict(job, VERDICT_GO, "");
            return;
        }
    }

    candidates_refresh_limits(job);

    /* Prefer a candidate that needs no new slot, and then one that has a free slot. */
    bool may_go = job->has_slot || segment_is_absent();
    for (unsigned i = 0; !may_go && i < job->candidates; i++) {
        may_go = reserve_and_try_without_slot(job, &job->candidate[i].route, &exhausted[i]);
    }
    for (unsigned i = 0; !may_go && i < job->candidates; i++) {
        may_go = take_free_slot(job, &job->candidate[i], exhausted[i]);
    }

    /* Otherwise, wait for all candidates at once. */
    bool is_waiting = false;
    for (unsigned i = 0; !may_go && i < job->candidates; i++) {
        if (waiting_is_allowed(job, &job->candidate[i].route)) {
            candidates_wait_for_limit(job, &job->candidate[i], exhausted[i]);
            is_waiting = true;
        }
    }
    if (is_waiting) {
        return;
    }

    if (!may_go) {
        job_expire_deadline(job, now); /* so that it does not wait in connect() either */
    }
    job_send_verdict(job, VERDICT_GO, "");
}

void turn_promise_connection_of_same_domain(struct job *job) {
    /* The verdict ends the request, and with it this loop. */
    for (unsigned i = 0; job->request.verb == VERB_TURN && i < job->candidates; i++) {
        if (job->candidate[i].is_queued &&
            idle_promise_connection_to_job(job, &job->candidate[i].route, /* by_domain = */ true)) {
            job_send_verdict(job, VERDICT_GO, "");
        }
    }
}

void turn_reclaim_from_stalled_job(struct job *job) {
    if (job->state != JOB_HAS_TURN || now - job->turn_at < SLOT_FRESH_MS) {
        return;
    }
    const bool holds_something = job->has_slot || booking_is_reserved(&job->booking) ||
                                 job_find_promised_idle_connection(job) != NULL;
    if (!holds_something) {
        return;
    }

    job_enter_state(job, JOB_STALLED);
    recent_facts_set(RECENT_SLOW_LOOKUPS, job->domain, /* is_true = */ true);

    struct job *other;
    TAILQ_FOREACH(other, &jobs, link) {
        if (other->request.verb == VERB_TURN && other->state != JOB_ASKING &&
            strcmp(other->domain, job->domain) == 0) {
            job_send_verdict(other, VERDICT_GO, "");
        }
    }
}
