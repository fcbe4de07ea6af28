/* SPDX-License-Identifier: MIT */
/* Decide whether a job (one delivery, job.h) may connect to the address that Postfix has chosen.
 * The route to that host is its only candidate (candidates.h). A new request enters TRYING, and in
 * each pass of the scheduler, the first of these cases applies:
 *
 *   case                                             next state
 *   the connection needs no slot                     CONNECTED
 *   a resumed delivery leaves out the address        WORKING
 *   the message is too large, or its next hop fails  REFUSED
 *   the address has not answered another job yet     unchanged; PARKED if late; WORKING if dead
 *   it has a slot and capacity, or gets them now     CONNECTED
 *   an equal MX host has capacity                    WORKING, on a detour (job.h)
 *   it may wait (waiting.c)                          WAITING
 *   otherwise                                        REFUSED
 *
 * At a route with limits, a job with STANDING_BEHIND goes from the third case to the last two,
 * because the *backlog* of deferred mail goes first. job.h lists what each state releases. */
#include <stdlib.h>
#include <string.h>

#include <slotshare/stat.h>

#include "shm/system/smtp_ports.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/connection.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/recent.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/deliveries/candidates.h"
#include "tools/adapters/postfix/watcher/deliveries/connect.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"
#include "tools/adapters/postfix/watcher/deliveries/rates.h"
#include "tools/adapters/postfix/watcher/deliveries/waiting.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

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

void connect_try_to_admit(struct job *job) {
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
        job_send_verdict(job, VERDICT_NOT_THIS, resume_reason(job));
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
