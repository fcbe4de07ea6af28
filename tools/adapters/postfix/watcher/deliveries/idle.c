/* SPDX-License-Identifier: MIT */
/* Idle connections, which wait in Postfix's cache with their slots.
 *
 * A new connection often takes longer than a message, so an idle one is first promised to a job
 * (one delivery, job.h) for the same destination. That job then goes on to look in the cache, and
 * Postfix finds the connection by its own rules. A promise is only a guess: if it is wrong, the job
 * waits again in connect().
 *
 * Other mail that needs the slot gets it after TURN_MS, or at once if its binding goes first.
 *
 * Other nodes get it when this one has run out of mail. While Postfix has more, it follows each
 * delivery that ends with a new one. So the mail has run out if none has followed for
 * OTHER_NODES_MS. At the end of a backlog, that time passes while the connections still serve the
 * waiting jobs, and the slots need not stay idle for it.
 *
 * Each pass of the scheduler calls two functions that end connections, in this order:
 *
 * 1. idle_close_for_other_waiters(), before any is promised. It refreshes their snapshots.
 * 2. idle_close_unwanted_connections(), for those that no job has taken. It uses those snapshots.
 */
#include <stdio.h>
#include <string.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/connection.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/deliveries/idle.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"
#include "tools/adapters/postfix/watcher/deliveries/rates.h"

enum {
    TURN_MS = 1000, /* how long a connection may keep a slot that other mail needs */
    /* An ended connection stays in Postfix's cache, and the job that finds it must connect. Ending
     * another one for that job at once would go on for ever. */
    MISSED_TURN_MS = 2000,
    NEXT_MESSAGE_MS = 20, /* the queue manager hands out the next message sooner */
    OTHER_NODES_MS = 200, /* without a new delivery for so long, the mail has run out */
    SNAPSHOT_MS = 20      /* how old the snapshot of an idle connection's limits may be */
};

/* Does this limit count open connections, and not events in a window? */
static bool limits_slots(const struct bound *bound) {
    return bound->window_ms == 0;
}

static bool is_idle_and_unpromised(const struct connection *connection) {
    return connection->use == USE_IDLE && connection->promised_to == NULL;
}

static bool connection_exceeds_share(const struct connection *connection) {
    return slotshare_excess(segment.handle, connection->slot, NULL) != SLOTSHARE_OK;
}

static bool job_has_mx_host(const struct job *job, const char *name) {
    for (unsigned i = 0; i < job->host_count; i++) {
        if (strcmp(job->host[i].name, name) == 0) {
            return true;
        }
    }
    return false;
}

/* How well an idle connection suits a job, from worst to best. Postfix finds a connection by next
 * hop, or else by address. */
enum match { MATCH_NONE, MATCH_HOST, MATCH_DOMAIN };

static enum match match_connection_to_job(const struct connection *connection,
                                          const struct job *job, const struct route *route) {
    if (job->request.verb != VERB_TURN || connection->route.limits.key != route->limits.key) {
        return MATCH_NONE;
    }
    if (strcmp(connection->route.service, job->service) != 0 ||
        !job_has_mx_host(job, connection->host)) {
        return MATCH_NONE;
    }
    return strcmp(connection->last_domain, job->domain) == 0 ? MATCH_DOMAIN : MATCH_HOST;
}

/* Would the slot of this connection be all that the candidate lacks? That needs three things:
 *
 * - The candidate is queued for a slot. Otherwise, no limit is looked at, and the result is false.
 * - It shares a limit for slots with the connection that is full.
 * - Each of its limits in which the connection has no slot admits it. */
static bool idle_slot_would_unblock_job(const struct connection *connection,
                                        const struct candidate *candidate) {
    bool frees_full_limit = false;

    for (unsigned i = 0; candidate->is_queued && i < candidate->route.limits.count; i++) {
        const struct bound *bound = &candidate->route.limits.bound[i];
        const struct bound *shared = NULL;
        if (limits_slots(bound)) {
            shared = limits_find(&connection->route.limits, bound->id);
        }

        if (shared == NULL && !bound->admits) {
            return false;
        }
        if (!frees_full_limit && shared != NULL) {
            frees_full_limit = !shared->admits;
        }
    }
    return frees_full_limit;
}

/* The jobs that wait for a slot like that of a connection, and cannot use the connection itself. */
struct rivals {
    int count;
    bool is_due;     /* one of them has waited for a whole turn */
    bool goes_first; /* the setting `first` gives priority to one of them */
};

/* Return the job's candidate that lacks only the slot of this connection; NULL: there is none, or
 * the job could use the connection itself. */
static const struct candidate *find_rival_candidate(const struct connection *connection,
                                                    const struct job *job) {
    const struct candidate *rival = NULL;
    bool can_reuse = false;

    for (unsigned i = 0; i < job->candidates; i++) {
        const struct candidate *candidate = &job->candidate[i];
        if (idle_slot_would_unblock_job(connection, candidate)) {
            rival = candidate;
        }
        if (!can_reuse) {
            can_reuse = match_connection_to_job(connection, job, &candidate->route) != MATCH_NONE;
        }
    }
    return can_reuse ? NULL : rival;
}

static struct rivals find_rivals(const struct connection *connection) {
    struct rivals rivals = {0};

    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        const struct candidate *candidate = find_rival_candidate(connection, job);
        if (candidate == NULL) {
            continue;
        }

        const bool has_missed_cache =
            job->request.verb == VERB_CONNECT && strcmp(job->domain, connection->last_domain) == 0;
        const int64_t turn_ms = has_missed_cache ? MISSED_TURN_MS : TURN_MS;
        rivals.count++;
        rivals.is_due |= now - job->asked_at >= turn_ms;
        rivals.goes_first |= route_has_flag(&candidate->route, SLOTSHARE_DETAIL_GOES_FIRST);
    }
    return rivals;
}

/* Is `other` ending, and does it hold a slot in one of the full limits of this connection? */
static bool will_free_full_limit(const struct connection *other,
                                 const struct connection *connection) {
    bool shares_full_limit = false;

    for (unsigned i = 0; other->use == USE_ENDING && i < connection->route.limits.count; i++) {
        const struct bound *bound = &connection->route.limits.bound[i];
        if (!shares_full_limit && limits_slots(bound) && !bound->admits) {
            shares_full_limit = limits_find(&other->route.limits, bound->id) != NULL;
        }
    }
    return shares_full_limit;
}

/* Count the connections whose slots will soon be free for the same waiters. */
static int count_ending_connections(const struct connection *connection) {
    int count = 0;

    const struct connection *other;
    TAILQ_FOREACH(other, &connections, link) {
        if (will_free_full_limit(other, connection)) {
            count++;
        }
    }
    return count;
}

static bool any_job_waits_for_counter(uint64_t id) {
    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        for (unsigned i = 0; i < job->candidates; i++) {
            if (job->candidate[i].is_queued &&
                limits_find(&job->candidate[i].route.limits, id) != NULL) {
                return true;
            }
        }
    }
    return false;
}

/* Does another program on this host wait for the slot of this connection? */
static bool other_program_waits_for_slot(const struct connection *connection) {
    for (unsigned i = 0; i < connection->route.limits.count; i++) {
        const struct bound *bound = &connection->route.limits.bound[i];
        if (!limits_slots(bound) || bound->waiting <= 0) {
            continue;
        }

        /* All jobs in the watcher's queue count as one waiter. */
        const int waiting = bound->waiting;
        const int own_waiters = any_job_waits_for_counter(bound->id) ? 1 : 0;
        if (waiting > own_waiters) {
            return true;
        }
    }
    return false;
}

/* A share does not shrink below the equal part while it is in use, so other nodes may want the slot
 * although it is not in excess. */
static bool other_nodes_may_want_slot(const struct connection *connection) {
    for (unsigned i = 0; i < connection->route.limits.count; i++) {
        const struct bound *bound = &connection->route.limits.bound[i];
        if (limits_slots(bound) && bound->cluster_in_use >= bound->limit &&
            bound->in_use < bound->limit) {
            return true;
        }
    }
    return false;
}

/* Count the waiters for a slot. All that are not jobs of this watcher count as one. */
static int count_waiters(int rival_jobs, bool others_wait) {
    return others_wait ? rival_jobs + 1 : rival_jobs;
}

/* Must this connection leave its slot to these waiters? It must if the setting `first` ranks one of
 * them higher, or if its turn is over, unless connections that are ending free enough slots. */
static bool must_leave_slot_to(const struct connection *connection, struct rivals rivals,
                               bool other_program_waits) {
    const bool goes_first = route_has_flag(&connection->route, SLOTSHARE_DETAIL_GOES_FIRST);
    const bool yields = !goes_first && route_has_flag(&connection->route, SLOTSHARE_DETAIL_YIELDS);

    const bool is_outranked = yields || (rivals.goes_first && !goes_first);
    const bool turn_is_over =
        now - connection->opened_at >= TURN_MS && (rivals.is_due || other_program_waits);
    if (!is_outranked && !turn_is_over) {
        return false;
    }

    /* If the next slot is for a binding with priority, there is a waiter even without a rival. */
    const bool others_wait = other_program_waits || (yields && rivals.count == 0);
    return count_ending_connections(connection) < count_waiters(rivals.count, others_wait);
}

/* Must this idle connection end for other mail, even if a job could use it? The caller has just
 * refreshed the snapshot of its limits. */
static bool must_end_for_other_mail(const struct connection *connection) {
    if (connection_exceeds_share(connection)) {
        return true;
    }

    const struct rivals rivals = find_rivals(connection);
    return must_leave_slot_to(connection, rivals, other_program_waits_for_slot(connection));
}

/* A *hand-over* of the slot to other nodes is planned when the connection is idle and they may want
 * it. Only a new delivery cancels the plan, so its time also runs while waiting jobs reuse it. */
static void plan_hand_over(struct connection *connection) {
    connection->spare_at = now + OTHER_NODES_MS;
}

static void cancel_hand_over(struct connection *connection) {
    connection->spare_at = 0;
}

static bool hand_over_is_planned(const struct connection *connection) {
    return connection->spare_at != 0;
}

static bool hand_over_is_due(const struct connection *connection) {
    return hand_over_is_planned(connection) && now >= connection->spare_at;
}

/* Has this node run out of mail for the connection, while other nodes may want its slot? */
static bool idle_connection_is_unneeded(const struct connection *connection) {
    if (hand_over_is_due(connection)) {
        return true;
    }
    return now - connection->wait_began_at >= OTHER_NODES_MS &&
           other_nodes_may_want_slot(connection);
}

void idle_on_new_delivery(const struct route *route) {
    struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        if (connection->route.limits.key == route->limits.key) {
            cancel_hand_over(connection);
        }
    }
}

void idle_close_for_other_waiters(void) {
    struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        if (!is_idle_and_unpromised(connection)) {
            continue;
        }

        route_refresh_limits(&connection->route, /* recipients = */ 1, SNAPSHOT_MS);
        if (must_end_for_other_mail(connection)) {
            connection_send_quit(connection);
        } else if (!hand_over_is_planned(connection) && other_nodes_may_want_slot(connection)) {
            plan_hand_over(connection);
        }
    }
}

/* A job waits for the turn of a pace before it has a session, and not within one. */
static bool waits_for_pace(const struct route *route) {
    for (unsigned i = 0; i < route->limits.count; i++) {
        if (bound_is_pace(&route->limits.bound[i]) && !route->limits.bound[i].admits) {
            return true;
        }
    }
    return false;
}

bool idle_promise_connection_to_job(struct job *job, const struct route *route, bool by_domain) {
    if (waits_for_pace(route)) {
        return false;
    }

    struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        if (!is_idle_and_unpromised(connection)) {
            continue;
        }

        const enum match required = by_domain ? MATCH_DOMAIN : MATCH_HOST;
        if (match_connection_to_job(connection, job, route) >= required) {
            connection->promised_to = job;
            return true;
        }
    }
    return false;
}

/* Are there more waiters for the slot of this connection than slots that will soon be free? */
static bool has_unserved_waiters(const struct connection *connection) {
    const int ending = count_ending_connections(connection);
    const int rival_jobs = find_rivals(connection).count;
    return ending < count_waiters(rival_jobs, other_program_waits_for_slot(connection));
}

void idle_close_unwanted_connections(void) {
    struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        const int64_t idle_ms = now - connection->wait_began_at;
        if (!is_idle_and_unpromised(connection) || idle_ms < NEXT_MESSAGE_MS) {
            continue;
        }
        if (has_unserved_waiters(connection) || idle_connection_is_unneeded(connection)) {
            connection_send_quit(connection);
        }
    }
}

/* ---- reuse ---- */

/* Set `route` to the job's route through this MX host.
 * @return false: other counters apply to it than to the connection */
static bool read_route_via_host(const struct job *job, const struct connection *connection,
                                const char *host, struct route *route) {
    route_init_and_read_limits(route, job->service, job_sender(job), job->domain, host,
                               job->recipients);

    const bool has_limits = route->limits.count + connection->route.limits.count > 0;
    return route->limits.key == connection->route.limits.key || !has_limits;
}

/* As read_route_via_host(), for each of the job's most preferred hosts. The last route stays. */
static bool read_routes_via_preferred_hosts(const struct job *job,
                                            const struct connection *connection,
                                            struct route *route) {
    for (unsigned i = 0; i < job->host_count; i++) {
        if (job->host[i].preference != job->host[0].preference) {
            break;
        }
        if (!read_route_via_host(job, connection, job->host[i].name, route)) {
            return false;
        }
    }
    return true;
}

/* Set `route` to that of the connection. A job without known hosts keeps it, so it gets that job's
 * sender. */
static void copy_route_with_own_sender(const struct job *job, const struct connection *connection,
                                       struct route *route) {
    *route = connection->route;
    if (job->host_count == 0 && strcmp(route->sender, job_sender(job)) != 0) {
        route_init_and_read_limits(route, job->service, job_sender(job), connection->route.domain,
                                   connection->route.host, job->recipients);
    }
}

/* Set `route` to the route on which the job would use this connection. This also takes a new
 * snapshot of the connection's own route.
 *
 * Postfix also reuses a connection of another domain with the same MX address. That is right
 * only if the same counters apply to both. There are three cases:
 *
 * - The connection's host is *foreign*. The routes through all most preferred hosts are compared.
 * - No hosts of the job are known. It takes the connection's route, with its own sender.
 * - The connection's host is one of the job's. The route through that host is compared.
 *
 * @return false: the job has other limits than the connection */
static bool read_route_for_reuse(const struct job *job, struct connection *connection,
                                 struct route *route) {
    const bool is_foreign_host = job->host_count != 0 && !job_has_mx_host(job, connection->host);

    route_refresh_limits(&connection->route, job->recipients, /* max_age_ms = */ 0);
    copy_route_with_own_sender(job, connection, route);

    if (is_foreign_host) {
        return read_routes_via_preferred_hosts(job, connection, route);
    }
    if (job->host_count == 0) {
        return true;
    }
    return read_route_via_host(job, connection, connection->host, route);
}

static bool has_limit_of_zero(const struct route *route) {
    for (unsigned i = 0; i < route->limits.count; i++) {
        if (route->limits.bound[i].limit == 0) {
            return true;
        }
    }
    return false;
}

/* Check that the job may use this connection, and then reserve capacity for its message.
 * @param route  set to the job's own names
 * @return false: it may not, or there is no capacity */
static bool reserve_if_reusable(struct job *job, struct connection *connection,
                                struct route *route) {
    /* The job resumes a stopped delivery, which would have left out this address (resume.h). */
    if (resume_passes_over(job, job->domain, &connection->path)) {
        return false;
    }

    /* The connection's slot is in other counters than the job needs, or a limit admits nothing. */
    if (!read_route_for_reuse(job, connection, route) || has_limit_of_zero(route)) {
        return false;
    }

    /* A job must not wait for a pace within a session. The exception is a job that the scheduler
     * has already given a slot or the promise of a connection. */
    if (waits_for_pace(route) && !job->has_slot && job_find_promised_idle_connection(job) == NULL) {
        return false;
    }

    /* The limits could not be read, or deferred mail goes before this job. */
    if (route->result != SLOTSHARE_OK || job->standing == STANDING_BEHIND) {
        return false;
    }

    /* This host must give the slot back, so the connection takes no further message. */
    if (connection_exceeds_share(connection)) {
        return false;
    }

    return rates_reserve_for_message(job, route) == NULL;
}

/* Postfix may have given the job a connection that was promised to another job. The other job then
 * gets this job's promise or slot instead. */
static void swap_promised_connections(struct job *job, const struct connection *connection) {
    struct job *other = connection->promised_to != job ? connection->promised_to : NULL;
    struct connection *promised = job_find_promised_idle_connection(job);

    if (promised != NULL) {
        promised->promised_to = other;
    } else if (other != NULL && job->has_slot) {
        job_hold_slot(other, job->slot, &job->slot_route);
        other->slot_at = job->slot_at;
        job->has_slot = false;
    }
}

static void grant_reuse(struct job *job, struct connection *connection, const struct route *route) {
    char names[2 * NAME_BYTES]; /* the answer is "DOMAIN HOST" */
    (void)snprintf(names, sizeof names, "%s %s", route->domain, route->host);

    swap_promised_connections(job, connection);
    connection_assign_to_job(connection, job);
    memcpy(connection->last_domain, route->domain, sizeof connection->last_domain);
    if (segment_limits_depend_on_sender()) { /* the message counts by its own names */
        connection->route = *route;
    }
    job->counted = 0;

    const bool is_rated = route_has_message_rate_limit(route);
    job_send_verdict(job, is_rated ? VERDICT_GO_RATED : VERDICT_GO, names);
}

/* A cached connection that the watcher does not know may be used only if it needs no slot. */
static void answer_for_unknown_connection(struct job *job) {
    const struct request *request = &job->request;
    const bool leads_to_tlsproxy = request->address[0] == '\0';
    const bool needs_slot =
        leads_to_tlsproxy || settings_address_needs_slot(request->address, request->port);
    const bool is_refused = needs_slot && !segment_is_absent();

    job_send_verdict(job, is_refused ? VERDICT_NOT_THIS : VERDICT_UNCOUNTED,
                     "the connection has ended");
}

void idle_try_to_grant_reuse(struct job *job) {
    struct connection *connection = connection_by_cookie(job->request.cookie);
    struct route route;

    if (connection == NULL) {
        answer_for_unknown_connection(job);
        return;
    }
    if (connection->use != USE_ENDING && reserve_if_reusable(job, connection, &route)) {
        grant_reuse(job, connection, &route);
        return;
    }

    connection_send_quit(connection);

    /* Refuse only when the connection has ended. A refusal fails Postfix's write, after which it
     * shuts the socket down, and that would hide the receiver's FIN. If the connection is still
     * busy, the "left" of its last job is on the way. */
    const bool has_ended = connection->copy < 0 && connection->use != USE_BUSY;
    if (has_ended || now - job->asked_at >= CLOSE_MS) {
        job_send_verdict(job, VERDICT_NOT_THIS, "the connection has other limits");
    }
}
