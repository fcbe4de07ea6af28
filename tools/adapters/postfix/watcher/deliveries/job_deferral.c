/* SPDX-License-Identifier: MIT */
/* Defer the message of a job (one delivery, job.h), and decide whether it is added to the *backlog*
 * (queue/backlog.h) for an early retry, or waits for Postfix's own back-off.
 *
 * - A *route* is the names of a connection together with its limits (base/route.h).
 * - An *equal host* is another MX host that Postfix could as well have chosen.
 * - A *detour* turns a job away from one address, so that Postfix tries the next (job.h).
 * - A receiver *puts off* a message with a 4xx reply. The watcher *defers* one because of a limit.
 * - A *pace* is a limit that slotshare derives from a receiver's refusals. */
#include <string.h>

#include "base/macros.h"
#include "tools/adapters/postfix/watcher/base/connection.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/recent.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"
#include "tools/adapters/postfix/watcher/deliveries/job_deferral.h"
#include "tools/adapters/postfix/watcher/deliveries/tally.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

/* Could Postfix choose host[i] at its next attempt instead of this route, with hope of success? */
static bool is_promising_equal_host(const struct job *job, const struct route *route, unsigned i) {
    const char *host = job->host[i].name;

    if (!job->is_equal[i] || job->was_admitted[i]) {
        return false;
    }
    if (resume_is_active(job) || strcmp(route->domain, job->domain) != 0) {
        return false;
    }
    return !recent_facts_contain(RECENT_DEAD, host) && !recent_facts_contain(RECENT_PUT_OFF, host);
}

/* Have the message retried when this route has capacity, or an equal host with other limits. */
static void add_to_backlog(const struct job *job, const struct route *route, bool is_aborted) {
    struct equal_hosts equal = {0};

    for (unsigned i = 0; i < job->host_count && equal.count < CANDIDATES_MAX - 1; i++) {
        if (!is_promising_equal_host(job, route, i)) {
            continue;
        }

        const char *host = job->host[i].name;
        struct route other;
        route_init_and_read_limits(&other, job->service, route->sender, job->domain, host,
                                   job->recipients);
        if (other.limits.key != route->limits.key) {
            memcpy(equal.name[equal.count++], host, NAME_BYTES);
        }
    }

    backlog_add(job->queue_id, job->born_at, route, &equal, job->recipients, is_aborted);
}

/* Should the message wait for Postfix's own back-off, instead of an early retry?
 *
 * A receiver that says "too fast" at the next host, too, has asked for the wait itself. If the pace
 * gives few turns, a retry would take one from untried mail, and probably be refused again. */
static bool is_left_to_back_off(const struct job *job, const struct route *route) {
    enum { SCARCE_GAP_MS = 1000 }; /* turns are few if they are further apart than this */
    const struct bound *pace = route_find_pace(route);
    if (pace == NULL || !job->was_put_off || !recent_facts_contain(RECENT_PUT_OFF, route->host)) {
        return false;
    }

    return route->is_paused || pace->window_ms > (int64_t)SCARCE_GAP_MS * pace->limit;
}

void job_defer(struct job *job, const struct route *route, const char *reason) {
    const bool is_in_session = job->request.verb == VERB_SEND;
    if (is_in_session) {
        problem_set(PROBLEM_ABORTED, "%s: %s; Postfix logs this deferral as a lost connection",
                    job->queue_id, reason);
    }

    job_end_detour(job);
    tally_note_held(job);
    if (is_left_to_back_off(job, route)) {
        resume_forget(job);
        backlog_add(ONLY_SUSPENDED_MAIL, job->born_at, route, &(struct equal_hosts){0},
                    job->recipients, is_in_session);
        job_send_verdict(job, VERDICT_NEVER, reason);
        return;
    }

    const struct path path =
        is_in_session ? connection_of_job(job)->path : connection_path_of_job(job);
    resume_save(job, &path);
    add_to_backlog(job, route, is_in_session);
    job_send_verdict(job, VERDICT_DEFER, reason);
}

void job_refuse(struct job *job, const struct route *route) {
    char reason[REASON_TEXT_BYTES];
    route_explain_refusal(route, job->recipients, reason, sizeof reason);
    job_defer(job, route, reason);
}

void job_refuse_bounce(struct job *job, const struct route *route) {
    char reason[REASON_TEXT_BYTES];
    route_explain_refusal(route, /* recipients = */ 1, reason, sizeof reason);

    job_end_detour(job);
    backlog_add(job->queue_id, job->born_at, route, &(struct equal_hosts){0},
                MAX(job->unsettled, 1U), /* is_aborted = */ false);
    tally_note_held(job);
    job_send_verdict(job, VERDICT_DEFER, reason);
}

void job_retry_after_detour(const struct job *job) {
    backlog_expect_more_deferrals();

    if (!job_was_sent_to_equal_host(job)) {
        /* A silent address has caused the detour, not a limit. If Postfix has tried other
         * addresses, a retry would only ask them again too soon. */
        if (job->visits.count == 0 && !job->was_put_off) {
            add_to_backlog(job, &job->detour, /* is_aborted = */ false);
        }
        return;
    }

    /* Postfix skips a host that has no address, or that a TLS policy excludes. A host that
     * it has tried in vain may be unfit for this mail, for example for lack of SMTPUTF8. */
    const bool was_tried = job->was_tried[job->sent_to - job->host];
    recent_facts_set(was_tried ? RECENT_PUT_OFF : RECENT_DEAD, job->sent_to->name,
                     /* is_true = */ true);

    if (resume_has_session_left(job)) {
        resume_save(job, NULL);
        add_to_backlog(job, &job->detour, /* is_aborted = */ false);
    }
}
