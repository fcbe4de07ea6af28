/* SPDX-License-Identifier: MIT */
/*
 * Decide which of Postfix's waiting deliveries (*jobs*) may connect next, and which are deferred
 * instead.
 *
 * A job waits for its turn before Postfix looks in its connection cache. It goes on when it has a
 * slot for one of its best MX hosts, or the promise of an idle connection. So connect() normally
 * finds its slot ready, and only waits if Postfix has chosen otherwise.
 *
 * Slots come from a slotshare_queue, which applies `first` and the round-robin of bindings together
 * with the other programs of this host, and shows the demand to the cluster.
 *
 * Each waiting job blocks an smtp process. When half of those of a service wait, further mail for
 * the same limits is deferred at once, so that the other half stays free for other mail.
 *
 * Mail also waits in the active queue, whose size is limited. So when that is nearly full, mail
 * that stands in line is deferred, and then all further mail for its limits, even if a slot is
 * free: only an unbroken series of failures makes Postfix move a whole destination to its deferred
 * queue. The slots then go to the watcher's retries.
 *
 * Where limits or a pace depend on senders, a deferral affects no other mail, and another rule
 * replaces that one. Postfix serves its active queue in the order of arrival, so a sender's backlog
 * must not stay there: see job_would_block_other_senders(). It must leave before another sender's
 * mail comes, because each deferral is a delivery, and that mail would wait for all of them. In the
 * deferred queue, senders take turns, and `first` applies (queue/lanes.h).
 *
 * None of that applies to mail that a deferral would bounce (expiry.c): see
 * must_wait_to_avoid_bounce(). */
#include <string.h>
#include <time.h>

#include <slotshare/stat.h>

#include "base/invariant.h"
#include "shm/system/smtp_ports.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/connection.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/recent.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/deliveries/idle.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"
#include "tools/adapters/postfix/watcher/deliveries/rates.h"
#include "tools/adapters/postfix/watcher/deliveries/scheduler.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

enum {
    SNAPSHOT_MS = 100,
    QUEUED_MS = 500,     /* the same for a job that gets its slot from segment.queue */
    SLOT_FRESH_MS = 1000 /* a rate limit has counted the connection when its slot was acquired */
};

/* ---- slots ---- */

enum waiters { WAITERS_QUEUED, WAITERS_OF_SERVICE, WAITERS_OF_SENDER, WAITERS_OF_CAMPAIGN };

static bool candidate_matches_waiter_kind(const struct job *job, const struct candidate *theirs,
                                          enum waiters which) {
    switch (which) {
    case WAITERS_QUEUED:
        return theirs->is_queued;
    case WAITERS_OF_SERVICE:
        return strcmp(theirs->job->service, job->service) == 0;
    case WAITERS_OF_CAMPAIGN: /* one message is none: each retry repeats all its deliveries */
        return strcmp(job_sender(theirs->job), job_sender(job)) == 0 &&
               strcmp(theirs->job->queue_id, job->queue_id) != 0;
    default:
        return strcmp(job_sender(theirs->job), job_sender(job)) == 0;
    }
}

/* Do other jobs wait for a limit of this route? */
static bool has_other_waiters(const struct job *job, const struct route *route,
                              enum waiters which) {
    const struct job *other;
    TAILQ_FOREACH(other, &jobs, link) {
        for (unsigned i = 0; other != job && other->state == JOB_WAITING && i < other->candidates;
             i++) {
            const struct candidate *theirs = &other->candidate[i];
            const bool counts = candidate_matches_waiter_kind(job, theirs, which);
            for (unsigned k = 0; counts && k < theirs->route.limits.count; k++) {
                const struct bound *bound = &theirs->route.limits.bound[k];
                if ((theirs->route.limits.key == route->limits.key || !bound->admits) &&
                    limits_find(&route->limits, bound->id) != NULL) {
                    return true;
                }
            }
        }
    }
    return false;
}

static bool has_too_many_waiters(const struct job *job) {
    const unsigned processes = settings_find_service(job->service)->processes;
    unsigned waiting = 0, busy = 0;
    const struct job *other;
    if (job->standing == STANDING_WAITER) {
        return false;
    }
    TAILQ_FOREACH(other, &jobs, link) {
        if (other != job && strcmp(other->service, job->service) == 0) {
            waiting += other->state == JOB_WAITING;
            busy++;
        }
    }
    if (waiting == 0 || (waiting < processes / 2 && busy < processes - processes / 10)) {
        return false;
    }
    /* A sender's first message for a limit need not be deferred because of another's backlog. */
    return waiting >= processes - processes / 4 ||
           has_other_waiters(job, &job->candidate[0].route, WAITERS_OF_SENDER);
}

/* A retry has waited in the deferred queue already. */
static bool may_defer_early(const struct job *job) {
    return job->retried_for[0] == '\0';
}

/* A few deferrals of any mail make Postfix suspend the destination, and defer all its mail. */
static bool deferral_could_bounce(const struct job *job) {
    const struct job *other;
    if (segment_limits_depend_on_sender()) {
        return job->is_last_attempt;
    }
    TAILQ_FOREACH(other, &jobs, link) {
        if (other->is_last_attempt && strcmp(other->domain, job->domain) == 0 &&
            strcmp(other->service, job->service) == 0) {
            return true;
        }
    }
    return false;
}

static bool route_has_slow_limit(const struct job *job, const struct route *route) {
    const unsigned processes = settings_find_service(job->service)->processes;
    for (unsigned i = 0; i < route->limits.count; i++) {
        if (!route->limits.bound[i].admits &&
            limit_is_slow_to_admit(&route->limits.bound[i], processes)) {
            return true;
        }
    }
    return route->result != SLOTSHARE_OK;
}

static unsigned count_jobs_at_slow_limits(const char *service) {
    unsigned count = 0;
    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        count += job->state == JOB_WAITING && strcmp(job->service, service) == 0 &&
                 route_has_slow_limit(job, &job->candidate[0].route);
    }
    return count;
}

/* A bounce is worse than a delay of other mail, so such a job waits even if it takes the last
 * process. But behind a slow or closed limit, it would stall other mail for hours. */
static bool must_wait_to_avoid_bounce(const struct job *job, const struct route *route) {
    const unsigned processes = settings_find_service(job->service)->processes;
    if (job->standing == STANDING_BEHIND || now >= job->last_deadline ||
        !deferral_could_bounce(job)) {
        return false;
    }
    const bool is_clogged =
        active_queue_pressure() == PRESSURE_ACUTE || route_sender_is_over_own_limit(route);
    return !route_has_slow_limit(job, route) ||
           (!is_clogged &&
            (job->state == JOB_WAITING || count_jobs_at_slow_limits(job->service) < processes / 2));
}

/* Postfix runs only a few deliveries for a destination. Would this one keep other senders out? */
static bool job_would_block_other_senders(const struct job *job, const struct route *route) {
    enum { OVERDUE_S = 1 };
    if (service_is_in_defer_transports(job->service)) {
        return false; /* the watcher would not retry it */
    }

    const bool is_overdue = job->due_at != 0 && time(NULL) - job->due_at > OVERDUE_S;
    return route_sender_is_over_own_limit(route) || backlog_has_mail_for(route) ||
           (is_overdue && has_other_waiters(job, route, WAITERS_OF_CAMPAIGN));
}

static bool would_clog_active_queue(const struct job *job, const struct route *route) {
    if (segment_limits_depend_on_sender()) {
        return job_would_block_other_senders(job, route);
    }
    return (active_queue_pressure() == PRESSURE_ACUTE &&
            has_other_waiters(job, route, WAITERS_OF_SERVICE)) ||
           backlog_is_waiting_for_route(route) != PRESSURE_NONE;
}

static bool job_may_keep_waiting(const struct job *job, const struct route *route) {
    return now < job->deadline && (!may_defer_early(job) || (!would_clog_active_queue(job, route) &&
                                                             !has_too_many_waiters(job)));
}

static void try_acquire_without_waiting(struct job *job, const struct candidate *candidate) {
    const struct slotshare_connection names = route_connection_names(&candidate->route);
    slotshare_slot slot;

    /* A slot of its own must not be the reason why none is free. */
    INVARIANT(!job->has_slot || job->slot_route.limits.key != candidate->route.limits.key);
    if (!candidate->is_queued && !has_other_waiters(job, &candidate->route, WAITERS_QUEUED) &&
        segment_note_result(slotshare_acquire(segment.handle, &names, &slot)) == SLOTSHARE_OK) {
        job_hold_slot(job, slot, &candidate->route);
    }
}

/* A paused job would keep other senders from its destination, and the backlog chooses the probe. */
static bool pause_is_too_long(const struct route *route) {
    enum { MOST_MS = 2000 };
    const struct bound *pace = route_find_pace(route);
    return pace != NULL && route->is_paused && pace->retry_ms > MOST_MS;
}

static bool cannot_succeed_in_time(const struct job *job, const struct route *route) {
    if (pause_is_too_long(route)) {
        return true;
    }
    if (limits_find_futile(&route->limits, job->deadline > now ? job->deadline - now : 0) != NULL) {
        return true;
    }
    /* These end within seconds: an upgrade, or the start of the bridge. */
    return route->result != SLOTSHARE_OK && route->result != SLOTSHARE_EBUSY &&
           route->result != SLOTSHARE_EGONE;
}

static bool job_may_wait_for_route(const struct job *job, const struct route *route) {
    return (!cannot_succeed_in_time(job, route) && job_may_keep_waiting(job, route)) ||
           must_wait_to_avoid_bounce(job, route);
}

/* Let the job wait for the rate limit that it lacks, or else for a slot. */
static void queue_job_for_limit(struct job *job, struct candidate *candidate,
                                const struct bound *lack) {
    const struct slotshare_connection names = route_connection_names(&candidate->route);
    job_enter_state(job, JOB_WAITING);
    job->standing = STANDING_WAITER;
    if (lack != NULL) {
        if (candidate->is_queued) {
            job_cancel_slot_requests(job);
        }
        rates_register_demand(job, &candidate->route, lack);
    } else if (!candidate->is_queued && candidate->route.result == SLOTSHARE_OK) {
        candidate->is_queued =
            segment_note_result(slotshare_queue_add(segment.queue, &names, candidate, -1)) ==
            SLOTSHARE_OK;
    }
}

/* The turn of a pace comes with the slot, and is only for its own stream. */
static bool routes_can_swap_slots(const struct route *one, const struct route *other) {
    const bool is_paced = route_find_pace(one) != NULL || route_find_pace(other) != NULL;
    return one->limits.key == other->limits.key && strcmp(one->identity, other->identity) == 0 &&
           (!is_paced || strcmp(one->domain, other->domain) == 0);
}

/* A job in connect() has had its turn already, so it gets the slot of a later one. */
static struct job *find_job_for_slot(const struct candidate *granted) {
    struct job *job;
    bool is_older = true;
    TAILQ_FOREACH(job, &jobs, link) {
        const struct candidate *own = &job->candidate[0];
        if (job->request.verb == VERB_CONNECT && job->candidates > 0 && own->is_queued &&
            routes_can_swap_slots(&own->route, &granted->route) &&
            (is_older || (granted->job->request.verb == VERB_TURN &&
                          strcmp(job->domain, granted->job->domain) == 0))) {
            return job;
        }
        is_older = is_older && job != granted->job;
    }
    return granted->job;
}

static void fetch_granted_slots(void) {
    struct slotshare_ready ready;
    while (slotshare_queue_next(segment.queue, &ready) == SLOTSHARE_OK) {
        struct candidate *candidate = ready.cookie;
        candidate->is_queued = false;
        if (segment_note_result(ready.result) == SLOTSHARE_OK) {
            struct job *job = find_job_for_slot(candidate);
            INVARIANT(!job->has_slot); /* else a slot was acquired in vain */
            job_hold_slot(job, ready.slot, &candidate->route);
        }
    }
}

/* ---- the turn ---- */

static void add_candidate_host(struct job *job, const char *domain, const char *host) {
    struct candidate *candidate = &job->candidate[job->candidates];
    candidate->job = job;
    candidate->is_queued = false;
    route_init_and_read_limits(&candidate->route, job->service, job_sender(job), domain, host,
                               job->recipients);
    if (route_max_recipients(&candidate->route, job->recipients) < job->recipients) {
        job->recipients = route_max_recipients(&candidate->route, job->recipients);
        route_refresh_limits(&candidate->route, job->recipients, 0);
    }
    for (unsigned i = 0; i < job->candidates; i++) {
        if (job->candidate[i].route.limits.key == candidate->route.limits.key) {
            return;
        }
    }
    job->candidates++;
}

/* The hosts that Postfix tries first, or the next ones if all of those have just failed. */
static void choose_candidate_hosts(struct job *job) {
    const struct mx_host *best = NULL;
    for (unsigned i = 0; i < job->hosts && job->candidates < CANDIDATES_MAX; i++) {
        const struct mx_host *host = &job->host[i];
        if (!recent_facts_contain(RECENT_DEAD, host->name) &&
            (best == NULL || host->preference == best->preference)) {
            best = host;
            add_candidate_host(job, job->domain, host->name);
        }
    }
    if (best == NULL) {
        add_candidate_host(job, job->domain, job->host[0].name);
    }
}

static void refresh_candidate_limits(struct job *job) {
    for (unsigned i = 0; i < job->candidates; i++) {
        struct route *route = &job->candidate[i].route;
        if (route->result == SLOTSHARE_OK && strcmp(route->sender, job_sender(job)) == 0) {
            route_refresh_limits(route, job->recipients,
                                 job->candidate[i].is_queued ? QUEUED_MS : SNAPSHOT_MS);
        } else if (segment.handle != NULL || route->result != segment.result) {
            const struct route names = *route;
            if (job->candidate[i].is_queued) {
                job_cancel_slot_requests(job);
            }
            route_init_and_read_limits(route, names.service, job_sender(job), names.domain,
                                       names.host, job->recipients);
        }
    }
}

static bool must_defer_behind_backlog(const struct job *job) {
    bool must = may_defer_early(job) && !deferral_could_bounce(job);
    for (unsigned i = 0; must && i < job->candidates; i++) {
        const struct route *route = &job->candidate[i].route;
        must = backlog_is_waiting_for_route(route) == PRESSURE_ACUTE ||
               backlog_saves_capacity_of(route);
    }
    return must;
}

/* The answer is always to go on. A job without a slot is refused in connect(). */
static void try_to_admit_job(struct job *job) {
    const struct bound *lack[CANDIDATES_MAX] = {NULL};
    if (job->state == JOB_ASKING) {
        job_enter_state(job, JOB_TRYING);
        choose_candidate_hosts(job);
        for (unsigned i = 0; i < job->candidates; i++) {
            idle_on_new_delivery(&job->candidate[i].route);
        }
        if (must_defer_behind_backlog(job)) {
            job->standing = STANDING_BEHIND;
            job->deadline = now;
        }
        /* After slow lookups it waits in connect(), so that no slot is idle during them. A resumed
         * delivery does, because it needs no slot for the first hosts. */
        if (job->standing == STANDING_BEHIND || resume_is_active(job) ||
            recent_facts_contain(RECENT_SLOW_LOOKUPS, job->domain)) {
            job_send_verdict(job, VERDICT_GO, "");
            return;
        }
    }
    refresh_candidate_limits(job);
    bool goes = job->has_slot || segment_is_absent();
    for (unsigned i = 0; !goes && i < job->candidates; i++) {
        struct route *route = &job->candidate[i].route;
        lack[i] = rates_reserve_for_message(job, route);
        goes = route->result == SLOTSHARE_OK && lack[i] == NULL &&
               (route->limits.count == 0 || idle_promise_connection_to_job(job, route, false));
    }
    for (unsigned i = 0; !goes && i < job->candidates; i++) {
        if (lack[i] == NULL && job->candidate[i].route.result == SLOTSHARE_OK &&
            job->state != JOB_WAITING) {
            try_acquire_without_waiting(job, &job->candidate[i]);
            goes = job->has_slot;
        }
    }
    bool waits = false;
    for (unsigned i = 0; !goes && i < job->candidates; i++) {
        if (job_may_wait_for_route(job, &job->candidate[i].route)) {
            queue_job_for_limit(job, &job->candidate[i], lack[i]);
            waits = true;
        }
    }
    if (!waits) {
        job->deadline = goes ? job->deadline : now;
        job_send_verdict(job, VERDICT_GO, "");
    }
}

/* Jobs of a connection's own domain get it before those that only share its host. */
static void promise_idle_connection_of_same_domain(struct job *job) {
    for (unsigned i = 0; job->request.verb == VERB_TURN && i < job->candidates; i++) {
        if (job->candidate[i].is_queued &&
            idle_promise_connection_to_job(job, &job->candidate[i].route, true)) {
            job_send_verdict(job, VERDICT_GO, "");
        }
    }
}

/* Lookups after the turn can take as long as a DNS timeout. The job then waits again in connect(),
 * and so do the others for its domain. */
static void reclaim_slot_of_stalled_job(struct job *job) {
    struct job *other;
    if (job->state != JOB_HAS_TURN || now - job->turn_at < SLOT_FRESH_MS ||
        (!job->has_slot && !booking_is_reserved(&job->booking) &&
         job_find_promised_idle_connection(job) == NULL)) {
        return;
    }

    job_enter_state(job, JOB_STALLED);
    recent_facts_set(RECENT_SLOW_LOOKUPS, job->domain, true);
    TAILQ_FOREACH(other, &jobs, link) {
        if (other->request.verb == VERB_TURN && other->state != JOB_ASKING &&
            strcmp(other->domain, job->domain) == 0) {
            job_send_verdict(other, VERDICT_GO, "");
        }
    }
}

/* ---- connect() ---- */

static bool can_use_slot(const struct job *job, const struct route *route) {
    return job->has_slot && job->slot_route.limits.key == route->limits.key &&
           (route->limits.key != 0 || strcmp(job->slot_route.host, route->host) == 0) &&
           (now - job->slot_at < SLOT_FRESH_MS ||
            !limits_any_enforced_with_unit(&route->limits, SLOTSHARE_UNIT_CONNECTIONS)) &&
           slotshare_excess(segment.handle, job->slot, NULL) == SLOTSHARE_OK;
}

static void open_connection(struct job *job, const struct route *route) {
    const struct request *request = &job->request;
    struct slotshare_segment_stat stat;
    /* The owner of a domain chooses the ports of SRV records, so only those of relays are noted. */
    if (!port_is_for_mail(request->port) && strcmp(route->domain, route->host) == 0 &&
        slotshare_stat_segment(segment.handle, &stat) == SLOTSHARE_OK) {
        publish_limited_port(stat.path, request->port, true);
    }
    if (route->limits.key == 0 && strcmp(route->host, request->address) == 0 &&
        !is_loopback(request->address)) {
        problem_set(PROBLEM_ADDRESS,
                    "Postfix connects to %s without looking up a name, so no limit for a "
                    "name applies: give it the name of that host, or add [host \"%s\"]",
                    route->host, route->host);
    }
    for (unsigned i = 0; i < job->hosts; i++) {
        job->was_admitted[i] |= strcmp(job->host[i].name, route->host) == 0;
    }
    job->has_slot = false;
    job->counted = 0;
    /* The slot can have been acquired for another sender's message. */
    const struct route *names = segment_limits_depend_on_sender() ? route : &job->slot_route;
    if (connection_open(names, job->slot, job, request) == NULL) {
        job_refuse(job, route);
    } else {
        job_send_verdict(job, route_has_message_rate_limit(route) ? VERDICT_GO_RATED : VERDICT_GO,
                         "");
    }
}

static bool other_host_has_capacity(const struct job *job, const struct mx_host *host) {
    struct route route;
    route_init_and_read_limits(&route, job->service, job_sender(job), job->domain, host->name,
                               job->recipients);
    bool admits =
        route.limits.key != job->candidate[0].route.limits.key && route.result == SLOTSHARE_OK;
    if (admits && job->has_slot && job->slot_route.limits.key == route.limits.key) {
        return true;
    }
    for (unsigned i = 0; i < route.limits.count; i++) {
        admits = admits && route.limits.bound[i].admits;
    }
    return admits && !recent_facts_contain(RECENT_DEAD, host->name);
}

/* Send the job on to a host that Postfix could as well have chosen. */
static enum verdict find_alternative_host(struct job *job) {
    const struct request *request = &job->request;
    if (strcmp(request->domain, job->domain) != 0 || resume_is_active(job)) {
        return VERDICT_NONE;
    }
    /* If the other host fails, Postfix does not come back to this one, but defers the message. */
    const bool may_risk =
        !deferral_could_bounce(job) || route_has_slow_limit(job, &job->candidate[0].route);
    for (unsigned i = 0; i < job->hosts && job->connects < settings->address_limit; i++) {
        if (may_risk && !job->was_tried[i] &&
            !recent_facts_contain(RECENT_PUT_OFF, job->host[i].name) &&
            job->host[i].preference == request->host[0].preference &&
            other_host_has_capacity(job, &job->host[i])) {
            job->sent_to = &job->host[i];
            return VERDICT_EQUAL_HOST;
        }
    }
    return VERDICT_NONE;
}

static void prepare_connect(struct job *job) {
    job_enter_state(job, JOB_TRYING);
    job->connects++;
    add_candidate_host(job, job->request.domain, job->request.host[0].name);
    for (unsigned i = 0; i < job->hosts; i++) {
        job->was_tried[i] |= strcmp(job->host[i].name, job->request.host[0].name) == 0;
        job->is_equal[i] = false;
        for (unsigned k = 1; k < job->request.hosts; k++) {
            job->is_equal[i] |= strcmp(job->host[i].name, job->request.host[k].name) == 0;
        }
        /* Postfix has looked up all hosts by now, and never tries one without an address. */
        if (!job->was_tried[i] && !job->is_equal[i] &&
            job->host[i].preference == job->request.host[0].preference &&
            strcmp(job->request.domain, job->domain) == 0) {
            recent_facts_set(RECENT_DEAD, job->host[i].name, true);
        }
    }
}

/* Each attempt at an address that does not answer holds a slot until smtp_connect_timeout, and that
 * slot can be one of a whole provider. So only one attempt at a time finds out whether an address
 * answers. The other jobs would wait as long without slotshare. Once an attempt has timed out, they
 * pass the address while the next one waits.
 * @return true: the job must not connect now */
static bool wait_for_address_to_answer(struct job *job, const struct route *route) {
    const struct path path = network_path_of_job(job);
    const enum address_state state =
        route->limits.count > 0 ? connections_address_reachability(&path) : ADDRESS_OPEN;
    if (state != ADDRESS_SILENT) {
        return state == ADDRESS_CALLED;
    }

    job_enter_state(job, JOB_PARKED);
    job->deadline = now + settings->wait_ms; /* this is no wait for a limit */
    if (recent_facts_contain(RECENT_DEAD, path.text) && !deferral_could_bounce(job)) {
        job->detour = *route;
        job->is_on_detour = true;
        result_note(job, route, PROGRESS_UNREACHABLE);
        job_send_verdict(job, VERDICT_NOT_THIS, "not tried: other connections to it time out");
    }
    return true;
}

static void try_to_admit_connect(struct job *job) {
    struct candidate *candidate = &job->candidate[0];
    struct route *route = &candidate->route;
    if (segment_is_absent() || !address_needs_slot(job->request.address, job->request.port)) {
        job_send_verdict(job, VERDICT_UNCOUNTED, "");
        return;
    }
    if (job->state == JOB_ASKING) {
        prepare_connect(job);
    }
    const struct path path = network_path_of_job(job);
    if (resume_passes_over(job, job->request.domain, &path)) {
        job_send_verdict(job, VERDICT_NOT_THIS,
                         "not tried: this delivery continues an earlier one");
        return;
    }

    refresh_candidate_limits(job);
    const bool stands_back = job->standing == STANDING_BEHIND && route->limits.count > 0;
    if (job->announced > 1 && rates_refuse_oversized_message(job, route, job->announced)) {
        return;
    }
    if (job_was_retried_by_watcher(job) && next_hop_is_paused(job->next_hop) &&
        !deferral_could_bounce(job)) {
        job_defer(job, route, "not tried: the last deliveries to this destination have failed");
        return;
    }
    if (!stands_back && wait_for_address_to_answer(job, route)) {
        return;
    }
    if (job->state == JOB_PARKED) {
        job_enter_state(job, JOB_TRYING);
    }

    const struct bound *lack = stands_back ? NULL : rates_reserve_for_message(job, route);
    const bool is_ready = route->result == SLOTSHARE_OK && lack == NULL && !stands_back;
    if (is_ready && !can_use_slot(job, route) && job->state != JOB_WAITING) {
        if (job->has_slot && job->slot_route.limits.key == route->limits.key) {
            job_release_slot(job);
        }
        try_acquire_without_waiting(job, candidate);
    }
    if (is_ready && can_use_slot(job, route)) {
        open_connection(job, route);
        return;
    }
    const bool may_detour =
        !stands_back && (job->state != JOB_WAITING || now - job->detour_at >= SNAPSHOT_MS);
    const enum verdict detour = may_detour ? find_alternative_host(job) : VERDICT_NONE;
    job->detour_at = may_detour ? now : job->detour_at;
    if (detour != VERDICT_NONE) {
        char reason[768];
        route_explain_refusal(route, job->recipients, reason, sizeof reason);
        job->detour = *route;
        job->is_on_detour = true;
        job_send_verdict(job, detour, reason);
        return;
    }
    job_release_slot(job);
    if (job_may_wait_for_route(job, route)) {
        queue_job_for_limit(job, candidate, lack);
        return;
    }
    /* So that the refusal is counted. One of several recipients would claim the capacity of others.
     */
    if (lack != NULL && (job->recipients == 1 || bound_is_by_sender(lack))) {
        rates_register_demand(job, route, lack);
    }
    job_refuse(job, route);
}

/* ---- a pass ---- */

static void warn_of_mail_about_to_expire(void) {
    const struct job *job, *oldest = NULL;
    unsigned count = 0;
    TAILQ_FOREACH(job, &jobs, link) {
        if (job->is_last_attempt && job->state == JOB_WAITING &&
            route_has_slow_limit(job, &job->candidate[0].route)) {
            oldest = oldest == NULL || job->born_at < oldest->born_at ? job : oldest;
            count++;
        }
    }
    expiry_warn_of_last_attempts(count, oldest != NULL ? oldest->queue_id : "",
                                 oldest != NULL ? oldest->born_at : 0);
}

bool scheduler_run(void) {
    struct job *job;
    bool remains = false;
    fetch_granted_slots();
    rates_begin_scheduler_pass();
    /* First those that hold a connection, because they keep a slot from being used. */
    TAILQ_FOREACH(job, &jobs, link) {
        job->is_last_attempt =
            message_is_about_to_expire(job->queue_id, job->born_at, job->is_original);
        if (job->request.verb == VERB_SEND) {
            rates_try_to_admit_message(job);
        } else if (job->request.verb == VERB_REUSE) {
            idle_try_to_grant_reuse(job);
        }
        reclaim_slot_of_stalled_job(job);
    }
    idle_close_for_other_waiters();
    TAILQ_FOREACH(job, &jobs, link) {
        promise_idle_connection_of_same_domain(job);
    }
    TAILQ_FOREACH(job, &jobs, link) {
        if (job->request.verb == VERB_TURN) {
            try_to_admit_job(job);
        } else if (job->request.verb == VERB_CONNECT) {
            try_to_admit_connect(job);
        }
        remains = remains || job->request.verb != VERB_NONE;
    }
    idle_close_unwanted_connections();
    warn_of_mail_about_to_expire();
    return remains;
}
