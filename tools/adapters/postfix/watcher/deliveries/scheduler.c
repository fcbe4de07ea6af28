/* SPDX-License-Identifier: MIT */
/*
 * Decide which of Postfix's waiting deliveries (*jobs*) may connect next, and which are deferred
 * instead.
 *
 * A job waits for its turn before Postfix looks in its connection cache. It goes on when it has a
 * slot for one of its best MX hosts, or the promise of an idle connection. So connect() normally
 * finds its slot ready, and only waits if Postfix has chosen otherwise.
 *
 * Slots come from a slotshare_queue, which applies the priorities of `first` and the round-robin of
 * bindings together with the other programs of this host, and shows the demand to the cluster.
 *
 * waiting.c decides whether a job that gets no slot may wait for one, or is deferred.
 *
 * Each pass looks at all open requests. For "turn" and "connect", a job has *candidates*: one
 * route (base/route.h) for each set of limits under which it could connect. A *detour* turns a
 * job away from a full MX host to one of equal preference. The *backlog* is the mail that
 * slotshare has deferred (queue/backlog.h), and a *pace* is a limit that comes from a
 * receiver's refusals. */
#include <string.h>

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
#include "tools/adapters/postfix/watcher/deliveries/waiting.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

enum {
    SNAPSHOT_MS = 100,        /* how old a waiting job's snapshot of its limits may become */
    QUEUED_SNAPSHOT_MS = 500, /* the same for a job that gets its slot from segment.queue */
    /* How long a slot may be kept before its connection opens. A rate limit has counted that
     * connection when the slot was acquired. */
    SLOT_FRESH_MS = 1000
};

/* ---- slots ---- */

/* Take a slot that is free now, unless that would overtake a job in segment.queue. */
static void candidates_try_acquire_slot(struct job *job, const struct candidate *candidate) {
    const struct slotshare_connection names = route_connection_names(&candidate->route);
    slotshare_slot slot;

    /* A slot of its own must not be the reason why none is free. */
    INVARIANT(!job->has_slot || job->slot_route.limits.key != candidate->route.limits.key);
    if (candidate->is_queued || waiting_has_other_waiters(job, &candidate->route, WAITERS_QUEUED)) {
        return;
    }

    const int result = segment_note_result(slotshare_acquire(segment.handle, &names, &slot));
    if (result == SLOTSHARE_OK) {
        job_hold_slot(job, slot, &candidate->route);
    }
}

/* Let the job wait for a rate limit. exhausted: that limit; NULL: wait for a slot instead */
static void candidates_wait_for_limit(struct job *job, struct candidate *candidate,
                                      const struct bound *exhausted) {
    const struct slotshare_connection names = route_connection_names(&candidate->route);

    job_enter_state(job, JOB_WAITING);
    job->standing = STANDING_WAITER;

    if (exhausted != NULL) {
        if (candidate->is_queued) {
            job_cancel_slot_requests(job);
        }
        rates_register_demand(job, &candidate->route, exhausted);
    } else if (!candidate->is_queued && candidate->route.result == SLOTSHARE_OK) {
        const int result =
            slotshare_queue_add(segment.queue, &names, candidate, /* timeout_ms = */ -1);
        candidate->is_queued = segment_note_result(result) == SLOTSHARE_OK;
    }
}

/* Is a slot that was acquired for one route as good for the other? */
static bool routes_can_swap_slots(const struct route *a, const struct route *b) {
    const bool is_paced = route_find_pace(a) != NULL || route_find_pace(b) != NULL;
    if (a->limits.key != b->limits.key || strcmp(a->identity, b->identity) != 0) {
        return false;
    }

    /* The turn of a pace comes with the slot, and is only for its own stream. */
    return !is_paced || strcmp(a->domain, b->domain) == 0;
}

static bool waits_in_connect_for_same_slot(const struct job *job, const struct candidate *granted) {
    const struct candidate *candidate = &job->candidate[0];
    if (job->request.verb != VERB_CONNECT || job->candidates == 0 || !candidate->is_queued) {
        return false;
    }
    return routes_can_swap_slots(&candidate->route, &granted->route);
}

static bool waits_for_turn_at_domain(const struct job *job, const char *domain) {
    return job->request.verb == VERB_TURN && strcmp(domain, job->domain) == 0;
}

/* Choose the job that gets a granted slot. A job in connect() has had its turn already, so it goes
 * before a later job, and before one that still waits for its turn at the same domain. */
static struct job *find_job_for_slot(const struct candidate *granted) {
    bool is_older = true; /* `job` comes before the one that has asked for the slot */
    struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        if (waits_in_connect_for_same_slot(job, granted) &&
            (is_older || waits_for_turn_at_domain(granted->job, job->domain))) {
            return job;
        }
        if (is_older && job == granted->job) {
            is_older = false;
        }
    }
    return granted->job;
}

/* Hand the slots that segment.queue has acquired since the last pass to their jobs. */
static void candidates_fetch_granted_slots(void) {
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

/* Add the route to this host, unless an earlier candidate has the same limits. In either case, cut
 * job->recipients to the most that the route's limits ever admit. */
static void candidates_add(struct job *job, const char *domain, const char *host) {
    struct candidate *candidate = &job->candidate[job->candidates];
    struct route *route = &candidate->route;

    candidate->job = job;
    candidate->is_queued = false;
    route_init_and_read_limits(route, job->service, job_sender(job), domain, host, job->recipients);

    /* Do not wait for more recipients than a limit ever admits. */
    if (route_max_recipients(route, job->recipients) < job->recipients) {
        job->recipients = route_max_recipients(route, job->recipients);
        route_refresh_limits(route, job->recipients, /* max_age_ms = */ 0);
    }

    for (unsigned i = 0; i < job->candidates; i++) {
        if (job->candidate[i].route.limits.key == route->limits.key) {
            return;
        }
    }
    job->candidates++;
}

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

static void candidates_refresh_limits(struct job *job) {
    for (unsigned i = 0; i < job->candidates; i++) {
        struct candidate *candidate = &job->candidate[i];
        struct route *route = &candidate->route;

        if (route->result == SLOTSHARE_OK && strcmp(route->sender, job_sender(job)) == 0) {
            const int max_age_ms = candidate->is_queued ? QUEUED_SNAPSHOT_MS : SNAPSHOT_MS;
            route_refresh_limits(route, job->recipients, max_age_ms);
        } else if (segment.handle != NULL || route->result != segment.result) {
            /* The last snapshot has failed, or was for another sender, so build the route again. */
            const struct route old = *route;
            if (candidate->is_queued) {
                job_cancel_slot_requests(job);
            }
            route_init_and_read_limits(route, old.service, job_sender(job), old.domain, old.host,
                                       job->recipients);
        }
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

/* Three kinds of job get their turn without a slot. One that stands behind the backlog is refused
 * in connect(). A resumed delivery needs no slot for the first hosts. And if a domain's lookups are
 * slow, the job waits in connect(), so that no slot is idle during them. */
static bool skips_waiting_for_turn(const struct job *job) {
    return job->standing == STANDING_BEHIND || resume_is_active(job) ||
           recent_facts_contain(RECENT_SLOW_LOOKUPS, job->domain);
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

/* Answer "turn", unless the job waits. The answer is always to go on: a job without a slot is
 * refused in connect(). */
static void turn_try_to_admit(struct job *job) {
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

/* Jobs of a connection's own domain get it before those that only share its host. */
static void turn_promise_connection_of_same_domain(struct job *job) {
    /* The verdict ends the request, and with it this loop. */
    for (unsigned i = 0; job->request.verb == VERB_TURN && i < job->candidates; i++) {
        if (job->candidate[i].is_queued &&
            idle_promise_connection_to_job(job, &job->candidate[i].route, /* by_domain = */ true)) {
            job_send_verdict(job, VERDICT_GO, "");
        }
    }
}

/* The DNS lookups after a turn can take as long as their timeout, so take back what the job
 * holds meanwhile. It waits again in connect(). The other jobs for its domain get their turn
 * now, and wait there too. */
static void turn_reclaim_from_stalled_job(struct job *job) {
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

/* ---- connect() ---- */

/* Does the job hold a slot that is still good for this route? */
static bool can_use_slot(const struct job *job, const struct route *route) {
    if (!job->has_slot || job->slot_route.limits.key != route->limits.key) {
        return false;
    }
    if (route->limits.key == 0 && strcmp(job->slot_route.host, route->host) != 0) {
        return false;
    }

    const bool is_fresh = now - job->slot_at < SLOT_FRESH_MS;
    if (!is_fresh && limits_any_enforced_with_unit(&route->limits, SLOTSHARE_UNIT_CONNECTIONS)) {
        return false;
    }
    return slotshare_excess(segment.handle, job->slot, NULL) == SLOTSHARE_OK;
}

static void warn_if_host_has_no_name(const struct request *request, const struct route *route) {
    if (route->limits.key == 0 && strcmp(route->host, request->address) == 0 &&
        !is_loopback(request->address)) {
        problem_set(PROBLEM_ADDRESS,
                    "Postfix connects to %s without looking up a name, so no limit for a "
                    "name applies: give it the name of that host, or add [host \"%s\"]",
                    route->host, route->host);
    }
}

/* Pass the job's slot to a new connection, and let smtp(8) connect. */
static void open_connection(struct job *job, const struct route *route) {
    const struct request *request = &job->request;
    struct slotshare_segment_stat stat;

    /* The owner of a domain chooses the ports of SRV records, so only those of relays are noted. */
    if (!port_is_for_mail(request->port) && strcmp(route->domain, route->host) == 0 &&
        slotshare_stat_segment(segment.handle, &stat) == SLOTSHARE_OK) {
        publish_limited_port(stat.path, request->port, /* is_limited = */ true);
    }
    warn_if_host_has_no_name(request, route);

    for (unsigned i = 0; i < job->host_count; i++) {
        job->was_admitted[i] |= strcmp(job->host[i].name, route->host) == 0;
    }
    job->has_slot = false;
    job->counted = 0;

    /* The slot can have been acquired for another sender's message. */
    const struct route *counted_route =
        segment_limits_depend_on_sender() ? route : &job->slot_route;
    if (connection_open(counted_route, job->slot, job, request) == NULL) {
        job_refuse(job, route);
        return;
    }

    const bool is_rated = route_has_message_rate_limit(route);
    job_send_verdict(job, is_rated ? VERDICT_GO_RATED : VERDICT_GO, "");
}

/* Does this host have other limits than the job's candidate, which would admit the job? */
static bool other_host_has_capacity(const struct job *job, const struct mx_host *host) {
    struct route route;
    route_init_and_read_limits(&route, job->service, job_sender(job), job->domain, host->name,
                               job->recipients);

    bool admits =
        route.limits.key != job->candidate[0].route.limits.key && route.result == SLOTSHARE_OK;
    if (admits && job->has_slot && job->slot_route.limits.key == route.limits.key) {
        return true; /* the job holds a slot for those limits already */
    }

    /* Otherwise, each of its limits must have capacity. */
    for (unsigned i = 0; i < route.limits.count; i++) {
        if (admits && !route.limits.bound[i].admits) {
            admits = false;
        }
    }
    return admits && !recent_facts_contain(RECENT_DEAD, host->name);
}

/* Look for a host with capacity that Postfix could as well have chosen, and note it in
 * `sent_to`.
 * @return VERDICT_EQUAL_HOST; VERDICT_NONE: there is none, or the job must not risk a detour */
static enum verdict choose_equal_host(struct job *job) {
    const struct request *request = &job->request;
    if (strcmp(request->domain, job->domain) != 0 || resume_is_active(job)) {
        return VERDICT_NONE;
    }

    /* If the other host fails, Postfix does not come back to this one, but defers the message. */
    const bool may_risk_deferral = !waiting_deferral_could_bounce(job) ||
                                   waiting_has_slow_limit(job, &job->candidate[0].route);

    for (unsigned i = 0; i < job->host_count && job->connects < settings->address_limit; i++) {
        const struct mx_host *host = &job->host[i];
        if (!may_risk_deferral || job->was_tried[i] ||
            recent_facts_contain(RECENT_PUT_OFF, host->name)) {
            continue;
        }
        if (host->preference == request->host[0].preference && other_host_has_capacity(job, host)) {
            job->sent_to = host;
            return VERDICT_EQUAL_HOST;
        }
    }
    return VERDICT_NONE;
}

/* Handle a new request to connect. Its first host is the one that Postfix has chosen, and the
 * others are those that it could as well have chosen. Each request begins without candidates
 * (job_handle_request()), so the chosen host becomes the only one, candidate[0]. */
static void prepare_connect(struct job *job) {
    const struct request *request = &job->request;
    const struct mx_host *chosen = &request->host[0];

    job_enter_state(job, JOB_TRYING);
    job->connects++;
    candidates_add(job, request->domain, chosen->name);

    for (unsigned i = 0; i < job->host_count; i++) {
        const struct mx_host *host = &job->host[i];

        job->was_tried[i] |= strcmp(host->name, chosen->name) == 0;
        job->is_equal[i] = false;
        for (unsigned k = 1; k < request->host_count; k++) { /* all but `chosen` */
            job->is_equal[i] |= strcmp(host->name, request->host[k].name) == 0;
        }

        /* Postfix has looked up all hosts by now, and never tries one without an address. */
        const bool is_left_out = !job->was_tried[i] && !job->is_equal[i];
        if (is_left_out && host->preference == chosen->preference &&
            strcmp(request->domain, job->domain) == 0) {
            recent_facts_set(RECENT_DEAD, host->name, /* is_true = */ true);
        }
    }
}

/* Each attempt at an address that does not answer holds a slot until smtp_connect_timeout, and that
 * slot can be one of a whole provider. So only one attempt at a time finds out whether an address
 * answers. The other jobs would wait as long without slotshare. Once an attempt has timed out, they
 * skip the address for as long as another attempt at it is under way.
 *
 * While the answer is not late yet (ADDRESS_CALLED), the job only stays as it is. Once the answer
 * is late (ADDRESS_SILENT), the job is parked, or is sent on to its next address.
 * @return true: the job must not connect now */
static bool hold_back_if_address_is_unanswered(struct job *job, const struct route *route) {
    const struct path path = connection_path_of_job(job);
    if (route->limits.count == 0) {
        return false;
    }

    const enum address_state state = connections_address_reachability(&path);
    if (state != ADDRESS_SILENT) {
        return state == ADDRESS_CALLED;
    }

    job_enter_state(job, JOB_PARKED);
    job->deadline = now + settings->wait_ms; /* this is no wait for a limit */
    if (recent_facts_contain(RECENT_DEAD, path.text) && !waiting_deferral_could_bounce(job)) {
        job_begin_detour(job, route);
        result_note(job, route, PROGRESS_UNREACHABLE);
        job_send_verdict(job, VERDICT_NOT_THIS, "not tried: other connections to it time out");
    }
    return true;
}

/* Refuse a job for a reason that no slot would remove. @return true: it has got its answer */
static bool refuse_if_no_slot_would_help(struct job *job, const struct route *route) {
    if (job->announced > 1 && rates_refuse_oversized_message(job, route, job->announced)) {
        return true;
    }

    if (job_was_retried_by_watcher(job) && next_hops_is_paused(job->next_hop) &&
        !waiting_deferral_could_bounce(job)) {
        job_defer(job, route, "not tried: the last deliveries to this destination have failed");
        return true;
    }
    return false;
}

/* Use the job's slot, or else one that is free now. @return true: the job has got its answer */
static bool connect_if_slot_is_free(struct job *job, struct candidate *candidate) {
    const struct route *route = &candidate->route;

    if (!can_use_slot(job, route) && job->state != JOB_WAITING) {
        if (job->has_slot && job->slot_route.limits.key == route->limits.key) {
            job_release_slot(job);
        }
        candidates_try_acquire_slot(job, candidate);
    }
    if (!can_use_slot(job, route)) {
        return false;
    }

    open_connection(job, route);
    return true;
}

/* Turn the job away from this route if an equal host has capacity. A waiting job looks for one only
 * every SNAPSHOT_MS. @return true: the job has got its answer */
static bool send_on_detour_if_possible(struct job *job, const struct route *route) {
    if (job->state == JOB_WAITING && now - job->detour_at < SNAPSHOT_MS) {
        return false;
    }

    const enum verdict verdict = choose_equal_host(job);
    job->detour_at = now;
    if (verdict == VERDICT_NONE) {
        return false;
    }

    char reason[REASON_TEXT_BYTES];
    route_explain_refusal(route, job->recipients, reason, sizeof reason);
    job_begin_detour(job, route);
    job_send_verdict(job, verdict, reason);
    return true;
}

/* exhausted: the rate limit that refuses the job; NULL: none */
static void wait_or_refuse(struct job *job, struct candidate *candidate,
                           const struct bound *exhausted) {
    const struct route *route = &candidate->route;

    job_release_slot(job);
    if (waiting_is_allowed(job, route)) {
        candidates_wait_for_limit(job, candidate, exhausted);
        return;
    }

    /* Show the demand, so that the refusal is counted. But a message with several recipients would
     * thereby claim the capacity of other mail. */
    if (exhausted != NULL && (job->recipients == 1 || bound_is_by_sender(exhausted))) {
        rates_register_demand(job, route, exhausted);
    }
    job_refuse(job, route);
}

/* Nothing but its limits can keep the job from connecting now. */
static void connect_detour_or_wait(struct job *job, struct candidate *candidate) {
    struct route *route = &candidate->route;
    const struct bound *exhausted = rates_reserve_for_message(job, route);

    const bool lacks_only_slot = route->result == SLOTSHARE_OK && exhausted == NULL;
    if (lacks_only_slot && connect_if_slot_is_free(job, candidate)) {
        return;
    }
    if (!send_on_detour_if_possible(job, route)) {
        wait_or_refuse(job, candidate, exhausted);
    }
}

/* Let a job that an earlier pass has parked compete for a slot again. */
static void unpark(struct job *job) {
    if (job->state == JOB_PARKED) {
        job_enter_state(job, JOB_TRYING);
    }
}

/* Answer "connect", unless the job waits. */
static void connect_try_to_admit(struct job *job) {
    struct candidate *candidate = &job->candidate[0]; /* prepare_connect() fills it in */
    const struct route *route = &candidate->route;

    if (segment_is_absent() ||
        !settings_address_needs_slot(job->request.address, job->request.port)) {
        job_send_verdict(job, VERDICT_UNCOUNTED, "");
        return;
    }
    if (job->state == JOB_ASKING) {
        prepare_connect(job);
    }

    const struct path path = connection_path_of_job(job);
    if (resume_passes_over(job, job->request.domain, &path)) {
        job_send_verdict(job, VERDICT_NOT_THIS,
                         "not tried: this delivery continues an earlier one");
        return;
    }

    candidates_refresh_limits(job);
    const bool is_behind_backlog = job->standing == STANDING_BEHIND && route->limits.count > 0;
    if (refuse_if_no_slot_would_help(job, route)) {
        return;
    }
    if (!is_behind_backlog && hold_back_if_address_is_unanswered(job, route)) {
        return;
    }

    unpark(job);
    if (is_behind_backlog) {
        wait_or_refuse(job, candidate, /* exhausted = */ NULL);
        return;
    }

    connect_detour_or_wait(job, candidate);
}

/* ---- a pass ---- */

static void warn_of_mail_about_to_expire(void) {
    const struct job *oldest = NULL;
    unsigned count = 0;

    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        if (job->is_last_attempt && job->state == JOB_WAITING &&
            waiting_has_slow_limit(job, &job->candidate[0].route)) {
            if (oldest == NULL || job->born_at < oldest->born_at) {
                oldest = job;
            }
            count++;
        }
    }

    if (oldest == NULL) {
        expiry_warn_of_last_attempts(count, /* queue_id = */ "", /* born_at = */ 0);
    } else {
        expiry_warn_of_last_attempts(count, oldest->queue_id, oldest->born_at);
    }
}

bool scheduler_run(void) {
    struct job *job;

    candidates_fetch_granted_slots();
    rates_begin_scheduler_pass();

    /* Jobs that hold a connection go first, because they keep a slot from being used. */
    TAILQ_FOREACH(job, &jobs, link) {
        job->is_last_attempt =
            expiry_is_last_attempt(job->queue_id, job->born_at, job->is_original);
        if (job->request.verb == VERB_SEND) {
            rates_try_to_admit_message(job);
        } else if (job->request.verb == VERB_REUSE) {
            idle_try_to_grant_reuse(job);
        }
        turn_reclaim_from_stalled_job(job);
    }

    idle_close_for_other_waiters();
    TAILQ_FOREACH(job, &jobs, link) {
        turn_promise_connection_of_same_domain(job);
    }

    bool has_open_requests = false;
    TAILQ_FOREACH(job, &jobs, link) {
        if (job->request.verb == VERB_TURN) {
            turn_try_to_admit(job);
        } else if (job->request.verb == VERB_CONNECT) {
            connect_try_to_admit(job);
        }
        if (!has_open_requests && job->request.verb != VERB_NONE) {
            has_open_requests = true;
        }
    }

    idle_close_unwanted_connections();
    warn_of_mail_about_to_expire();
    return has_open_requests;
}
