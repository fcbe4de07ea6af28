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
 * waiting jobs, and the slots need not stay idle for it. */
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

/* Would the slot of this connection be all that the candidate lacks? */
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

/* Count the connections whose slots will soon be free for the same waiters. */
static int count_ending_connections(const struct connection *connection) {
    int count = 0;

    const struct connection *other;
    TAILQ_FOREACH(other, &connections, link) {
        bool shares_full_limit = false;
        for (unsigned i = 0; other->use == USE_ENDING && i < connection->route.limits.count; i++) {
            const struct bound *bound = &connection->route.limits.bound[i];
            if (!shares_full_limit && limits_slots(bound) && !bound->admits) {
                shares_full_limit = limits_find(&other->route.limits, bound->id) != NULL;
            }
        }
        if (shares_full_limit) {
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

/* Must this idle connection end for other mail, even if a job could use it? This first
 * refreshes the snapshot of its limits, on which the caller also relies. */
static bool must_give_up_idle_slot(struct connection *connection) {
    route_refresh_limits(&connection->route, /* recipients = */ 1, SNAPSHOT_MS);
    if (connection_exceeds_share(connection)) {
        return true;
    }

    const struct rivals rivals = find_rivals(connection);
    const bool other_program_waits = other_program_waits_for_slot(connection);
    const bool goes_first = route_has_flag(&connection->route, SLOTSHARE_DETAIL_GOES_FIRST);
    const bool yields = !goes_first && route_has_flag(&connection->route, SLOTSHARE_DETAIL_YIELDS);

    const bool is_outranked = yields || (rivals.goes_first && !goes_first);
    const bool turn_is_over =
        now - connection->opened_at >= TURN_MS && (rivals.is_due || other_program_waits);
    if (!is_outranked && !turn_is_over) {
        return false;
    }

    /* All waiters that are not jobs of this watcher count as one. */
    int waiters = rivals.count;
    if (other_program_waits || (yields && rivals.count == 0)) {
        waiters++;
    }
    return count_ending_connections(connection) < waiters;
}

/* Has this node run out of mail for the connection, while other nodes may want its slot? */
static bool idle_connection_is_unneeded(const struct connection *connection) {
    if (connection->spare_at != 0 && now >= connection->spare_at) {
        return true;
    }
    return now - connection->left_at >= OTHER_NODES_MS && other_nodes_may_want_slot(connection);
}

void idle_on_new_delivery(const struct route *route) {
    struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        if (connection->route.limits.key == route->limits.key) {
            connection->spare_at = 0;
        }
    }
}

void idle_close_for_other_waiters(void) {
    struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        if (!is_idle_and_unpromised(connection)) {
            continue;
        }

        if (must_give_up_idle_slot(connection)) {
            connection_send_quit(connection);
        } else if (connection->spare_at == 0 && other_nodes_may_want_slot(connection)) {
            connection->spare_at = now + OTHER_NODES_MS;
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
    int waiters = find_rivals(connection).count;
    if (other_program_waits_for_slot(connection)) {
        waiters++;
    }
    return ending < waiters;
}

void idle_close_unwanted_connections(void) {
    struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        const int64_t idle_ms = now - connection->left_at;
        if (!is_idle_and_unpromised(connection) || idle_ms < NEXT_MESSAGE_MS) {
            continue;
        }
        if (has_unserved_waiters(connection) || idle_connection_is_unneeded(connection)) {
            connection_send_quit(connection);
        }
    }
}

/* ---- reuse ---- */

/* Build the route on which the job would use this connection, from new snapshots.
 *
 * Postfix also reuses a connection of another domain with the same MX address. That is right
 * only if the same counters apply to both. If the connection's host is none of the job's, this
 * must hold for each of the job's most preferred hosts.
 * @return false: the job has other limits than the connection */
static bool read_route_for_reuse(const struct job *job, struct connection *connection,
                                 struct route *route) {
    const bool knows_host = job->host_count == 0 || job_has_mx_host(job, connection->host);

    route_refresh_limits(&connection->route, job->recipients, /* max_age_ms = */ 0);
    *route = connection->route;
    if (job->host_count == 0 && strcmp(route->sender, job_sender(job)) != 0) {
        route_init_and_read_limits(route, job->service, job_sender(job), connection->route.domain,
                                   connection->route.host, job->recipients);
    }

    for (unsigned i = 0; i < job->host_count; i++) {
        if (job->host[i].preference != job->host[0].preference) {
            break;
        }

        const char *host = knows_host ? connection->host : job->host[i].name;
        route_init_and_read_limits(route, job->service, job_sender(job), job->domain, host,
                                   job->recipients);

        const bool has_limits = route->limits.count + connection->route.limits.count > 0;
        if (route->limits.key != connection->route.limits.key && has_limits) {
            return false;
        }
        if (knows_host) {
            break;
        }
    }
    return true;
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
    if (resume_passes_over(job, job->domain, &connection->path)) {
        return false;
    }
    if (!read_route_for_reuse(job, connection, route) || has_limit_of_zero(route)) {
        return false;
    }
    if (waits_for_pace(route) && !job->has_slot && job_find_promised_idle_connection(job) == NULL) {
        return false;
    }
    if (route->result != SLOTSHARE_OK || job->standing == STANDING_BEHIND ||
        connection_exceeds_share(connection)) {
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
