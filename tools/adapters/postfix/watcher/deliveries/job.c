/* SPDX-License-Identifier: MIT */
/* A *job* is one delivery of an smtp(8) process, as the watcher sees it. This file keeps the
 * state of each job (drawn in job.h), and handles the *notifications* of the shim in that
 * process: the requests that need no answer. scheduler.c answers the requests that may have to
 * wait.
 *
 * - A *route* is the names of a connection together with its limits (base/route.h).
 * - An *equal host* is another MX host that Postfix could as well have chosen.
 * - A *detour* begins when the job is turned away from one address, so that Postfix tries the
 *   next.
 * - A receiver *puts off* a message with a 4xx reply. The watcher *defers* one because of a
 *   limit, and adds it to the *backlog* (queue/backlog.h) for an early retry.
 * - A *pace* is a limit that slotshare derives from a receiver's refusals.
 * - A *receipt* allows the quota of a message to be refunded if the receiver puts it off. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/connection.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/recent.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"
#include "tools/adapters/postfix/watcher/deliveries/logins.h"
#include "tools/adapters/postfix/watcher/queue/census.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

enum { ANSWER_BYTES = 1024 }; /* a verdict and its text */

/* The first digit of an SMTP reply. */
enum { REPLY_ACCEPTED = '2', REPLY_TEMPORARY = '4', REPLY_PERMANENT = '5' };

struct jobs jobs = TAILQ_HEAD_INITIALIZER(jobs);

void job_cancel_slot_requests(struct job *job) {
    for (unsigned i = 0; i < job->candidates; i++) {
        if (job->candidate[i].is_queued) {
            (void)slotshare_queue_cancel(segment.queue, &job->candidate[i]);
            job->candidate[i].is_queued = false;
        }
    }
}

void job_release_slot(struct job *job) {
    if (job->has_slot) {
        (void)slotshare_release(segment.handle, job->slot);
    }
    job->has_slot = false;
}

void job_hold_slot(struct job *job, slotshare_slot slot, const struct route *route) {
    job_cancel_slot_requests(job);
    job_release_slot(job);

    job->has_slot = true;
    job->slot = slot;
    job->slot_route = *route;
    job->slot_at = now;
}

struct connection *job_find_promised_idle_connection(const struct job *job) {
    struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        if (connection->promised_to == job) {
            break;
        }
    }
    return connection;
}

static void job_drop_promise(struct job *job) {
    struct connection *connection = job_find_promised_idle_connection(job);
    if (connection != NULL) {
        connection->promised_to = NULL;
    }
}

bool job_may_hold(const struct job *job, enum holding holding) {
    static const unsigned allowed[] = {
        [JOB_WORKING] = HOLDS_PROMISE | HOLDS_SLOT | HOLDS_BOOKING,
        [JOB_HAS_TURN] = HOLDS_PROMISE | HOLDS_SLOT | HOLDS_BOOKING,
        [JOB_STALLED] = 0,
        [JOB_CONNECTED] = HOLDS_BOOKING,
        [JOB_REFUSED] = 0,
        [JOB_ASKING] = HOLDS_REQUEST | HOLDS_PROMISE | HOLDS_SLOT | HOLDS_BOOKING,
        [JOB_TRYING] = HOLDS_REQUEST | HOLDS_SLOT | HOLDS_BOOKING,
        [JOB_WAITING] = HOLDS_REQUEST | HOLDS_PLACE | HOLDS_SLOT | HOLDS_BOOKING,
        [JOB_PARKED] = HOLDS_REQUEST,
        [JOB_ENDED] = 0,
    };

    return (allowed[job->state] & holding) != 0;
}

void job_enter_state(struct job *job, enum job_state state) {
    if (job->state == state) {
        return;
    }

    job->state = state;
    if (state == JOB_HAS_TURN) {
        job->turn_at = now;
    }

    if (!job_may_hold(job, HOLDS_REQUEST)) {
        job->request.verb = VERB_NONE;
    }
    if (!job_may_hold(job, HOLDS_PLACE)) {
        job_cancel_slot_requests(job);
    }
    if (!job_may_hold(job, HOLDS_PROMISE)) {
        job_drop_promise(job);
    }
    if (!job_may_hold(job, HOLDS_SLOT)) {
        job_release_slot(job);
    }
    if (!job_may_hold(job, HOLDS_BOOKING)) {
        booking_cancel(&job->booking);
    }
}

const char *job_sender(const struct job *job) {
    return segment_limits_depend_on_sender() ? job->sender : "";
}

bool job_was_retried_by_watcher(const struct job *job) {
    return job->retried_for[0] != '\0' || recent_facts_contain(RECENT_RETRIED, job->queue_id);
}

static enum job_state state_after_verdict(enum verb verb, enum verdict verdict) {
    switch (verdict) {
    case VERDICT_DEFER:
    case VERDICT_NEVER:
        return JOB_REFUSED;
    case VERDICT_NOT_THIS:
    case VERDICT_EQUAL_HOST:
        return JOB_WORKING;
    default:
        return verb == VERB_TURN ? JOB_HAS_TURN : JOB_CONNECTED;
    }
}

void job_send_verdict(struct job *job, enum verdict verdict, const char *text) {
    job_enter_state(job, state_after_verdict(job->request.verb, verdict));

    char packet[ANSWER_BYTES];
    if (job_shim_knows_senders(job) && segment_limits_depend_on_sender()) {
        (void)send(job->client, &(char){VERDICT_BY_SENDER}, 1, MSG_DONTWAIT | MSG_NOSIGNAL);
    }

    (void)snprintf(packet, sizeof packet, "%c%s", verdict, text);
    /* A client that does not read its answers only blocks itself. */
    (void)send(job->client, packet, strlen(packet), MSG_DONTWAIT | MSG_NOSIGNAL);
}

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

/* Return the job before which a new job of `sender` belongs: the first one whose own sender has
 * an earlier job. NULL means the end of the list, because there is no such job or `sender` has
 * one already. Senders with the same hash count as one. */
static struct job *find_fair_position_for_sender(const char *sender) {
    enum { HASHES = 16384 };
    bool is_seen[HASHES] = {false};
    struct job *position = NULL;

    struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        bool *seen = &is_seen[limits_hash_name(job->sender) % HASHES];
        if (strcmp(job->sender, sender) == 0) {
            return NULL;
        }
        if (*seen && position == NULL) {
            position = job;
        }
        *seen = true;
    }
    return position;
}

/* The first job of a sender is served before the second one of any other. */
static void insert_job_round_robin_by_sender(struct job *job) {
    struct job *next = NULL;
    if (segment_limits_depend_on_sender()) {
        next = find_fair_position_for_sender(job->sender);
    }

    if (next != NULL) {
        TAILQ_INSERT_BEFORE(next, job, link);
    } else {
        TAILQ_INSERT_TAIL(&jobs, job, link);
    }
}

/* Warn if limits depend on senders, but the shim could not read the sender. */
static void check_sender_is_known(const struct request *request) {
    /* A delivery that has outlived a watcher names its sender, but may announce no recipients,
     * because those were counted already. */
    const bool shim_knows_senders = request->due_at != 0; /* as job_shim_knows_senders() */
    const bool is_known =
        shim_knows_senders && (request->recipients > 0 || request->sender[0] != '\0');

    if (segment_config_depends_on_sender() && !is_known) {
        problem_set(PROBLEM_SENDERS,
                    "limits for senders do not apply, because slotshare cannot read the sender of "
                    "a delivery: after an upgrade of slotshare, run 'postfix reload'; otherwise, "
                    "this version of Postfix is not supported");
    } else {
        problem_clear(PROBLEM_SENDERS);
    }
}

struct job *job_begin(int client, const struct request *request) {
    struct job *job = calloc(1, sizeof *job);
    if (job == NULL) {
        return NULL;
    }

    job->client = client;
    memcpy(job->service, request->service, sizeof job->service);
    memcpy(job->queue_id, request->queue_id, sizeof job->queue_id);
    memcpy(job->sender, request->sender, sizeof job->sender);
    job->due_at = request->due_at;
    job->recipients = clamp_recipient_count(request->recipients);
    job->announced = request->recipients;

    job->deadline = now + settings->wait_ms;
    job->last_deadline = now + settings->longest_wait_ms;
    job->born_at = request->born_at != 0 ? request->born_at : time(NULL);
    job->is_original = request->born_at != 0 && postfix_was_running_at(request->born_at);

    check_sender_is_known(request);
    logins_check_job(request);
    insert_job_round_robin_by_sender(job);
    return job;
}

/* The job has ended on its detour. Postfix does not come back to the host that the job was turned
 * away from, so the watcher retries the message. */
static void job_retry_after_detour(const struct job *job) {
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

void job_end(struct job *job) {
    struct connection *connection = connection_of_job(job);
    if (connection != NULL) {
        connection_on_smtp_client_close(connection, ENDING_OTHER, /* copy = */ -1);
        connection->job = NULL;
    }

    if (job->state != JOB_REFUSED) {
        resume_forget(job);
    }
    if (job->is_on_detour) {
        job_retry_after_detour(job);
    }

    receipt_close(&job->receipt);
    job_enter_state(job, JOB_ENDED);
    backlog_on_retry_end(job->queue_id, job->service, job->retried_for);
    census.delivery_at = now;

    TAILQ_REMOVE(&jobs, job, link);
    free(job);
}

/* ---- requests ---- */

/* The slot of an address that fails at once, as IPv6 does without a route, serves the next address.
 * So the job keeps its place, and a rate limit counts one connection. */
static void on_connect_failed(struct job *job, struct connection *connection) {
    enum { TIMEOUT_MS = 1000 }; /* a failure that has taken this long counts as a timeout */
    const bool has_timed_out = now - connection->opened_at >= TIMEOUT_MS;

    recent_facts_set(RECENT_DEAD, connection->host, /* is_true = */ true);
    recent_facts_set(RECENT_DEAD, connection->path.text, has_timed_out);
    result_note(job, &connection->route, PROGRESS_UNREACHABLE);
    resume_note_visit(job, connection);

    job_enter_state(job, JOB_WORKING);
    job_hold_slot(job, connection->slot, &connection->route);
    job->slot_at = connection->opened_at;
    connection_forget(connection);
}

/* Does the message count as accepted, although the shim has not reported that? */
static bool is_presumed_accepted(const struct job *job, enum ending ending) {
    if (ending == ENDING_OPAQUE) {
        return true; /* the shim cannot read such a session */
    }

    /* A shim before 0.5.0 names no stages, and reports only refusals. */
    const bool was_sent_without_stages =
        job_has_begun_transaction(job) && job->request.stage == STAGE_ONLY;
    return was_sent_without_stages && ending != ENDING_OTHER &&
           job->result.progress < PROGRESS_MAIL_REJECTED;
}

/* Handle "left" for a connection that was established. The connection takes over `copy`. */
static void on_smtp_client_closed_connection(struct job *job, struct connection *connection,
                                             enum ending ending, int copy) {
    receipt_close(&job->receipt);
    recent_facts_set(RECENT_DEAD, connection->path.text, /* is_true = */ false);
    if (job_has_begun_transaction(job) && !job->was_put_off) {
        recent_facts_set(RECENT_PUT_OFF, connection->host, /* is_true = */ false);
    }

    const bool is_accepted = is_presumed_accepted(job, ending);
    result_note(job, &connection->route, is_accepted ? PROGRESS_ACCEPTED : PROGRESS_CONNECTED);
    resume_note_visit(job, connection);

    if (job_has_begun_transaction(job) || ending == ENDING_OPAQUE) {
        booking_cancel(&job->booking);
    }
    if (ending == ENDING_OPAQUE) {
        problem_set(
            PROBLEM_TLS,
            "this Postfix does not call SSL_write() of a shared OpenSSL, so each "
            "TLS connection counts as one message with one recipient, and its replies lower no "
            "limit: set smtp_tls_connection_reuse = yes");
        (void)slotshare_message(segment.handle, connection->slot, NULL);
    }

    connection_on_smtp_client_close(connection, ending, copy);
}

static void on_acceptance(struct job *job, const struct connection *connection) {
    /* A notification does not replace job->request, so that is still the last "send". */
    const struct request *last_send = &job->request;
    if (last_send->stage == STAGE_ACCEPTED && last_send->recipients < job->recipients) {
        job->recipients -= last_send->recipients; /* the next host needs no quota for these */
    }
    result_note(job, &connection->route, PROGRESS_ACCEPTED);
}

/* Report a refusal under the job's own sender and domain, because a pace holds mail by these. The
 * slot can have been acquired for others. */
static void report_reply(const struct job *job, const struct connection *connection,
                         const char *reply) {
    struct route route;
    route_init_and_read_limits(&route, job->service, job->sender, connection->last_domain,
                               connection->route.host, /* recipients = */ 1);

    const struct slotshare_connection names = route_connection_names(&route);
    (void)slotshare_report_for(segment.handle, &connection->slot, &names, /* flags = */ 0, reply);
}

static bool is_refusal_of_sole_recipient(const struct job *job) {
    return job->recipients == 1 && job->result.progress != PROGRESS_ACCEPTED;
}

/* A pace must not hold mail that some of its recipients accept. So if a delivery has several, its
 * refusal is reported only at the end of the session. A 4xx reply then outranks a 5xx. */
static void note_refusal(struct job *job, const struct connection *connection, const char *reply) {
    const bool refuses_session = !job_has_begun_transaction(job);
    if (refuses_session || is_refusal_of_sole_recipient(job)) {
        report_reply(job, connection, reply);
        return;
    }

    if (job->refusal[0] == '\0' ||
        (job->refusal[0] == REPLY_PERMANENT && reply[0] == REPLY_TEMPORARY)) {
        (void)snprintf(job->refusal, sizeof job->refusal, "%s", reply);
    }
}

/* At the end of a session, report the reply that note_refusal() has kept, unless the receiver
 * has accepted the message for some recipient. */
static void report_kept_refusal(struct job *job, const struct connection *connection) {
    if (job->refusal[0] != '\0' && job->result.progress != PROGRESS_ACCEPTED) {
        report_reply(job, connection, job->refusal);
    }
    job->refusal[0] = '\0';
}

/* The receiver has answered the mail with a 4xx. */
static void note_put_off(struct job *job, const struct connection *connection) {
    job->was_put_off = true;
    job_resume_detour(job);
    recent_facts_set(RECENT_DEFERRED, job->queue_id, /* is_true = */ true);
    recent_facts_set(RECENT_PUT_OFF, connection->host, /* is_true = */ true);
}

static void on_reply(struct job *job, struct connection *connection, const char *reply) {
    connection->in_transaction = false;
    if (reply[0] == REPLY_TEMPORARY) {
        receipt_refund(&job->receipt, segment.handle, /* kept = */ 0, job_mail_id(job));
    }
    receipt_close(&job->receipt);

    if (reply[0] == REPLY_ACCEPTED) {
        on_acceptance(job, connection);
        return;
    }

    note_refusal(job, connection, reply);
    if (!job_has_begun_transaction(job)) { /* the receiver refuses the session */
        recent_facts_set(RECENT_DEAD, connection->host, /* is_true = */ true);
    } else if (reply[0] == REPLY_TEMPORARY) {
        note_put_off(job, connection);
    }
    result_note_refusal(job, &connection->route, reply);
}

/* Note the next hop of a request, and whether the watcher has retried the message for it.
 * Postfix makes a delivery for each next hop of a retried message, but the backlog expects only
 * one. */
static void note_next_hop(struct job *job, const char *domain) {
    const bool is_first = job->next_hop == 0;
    if (is_first) {
        job->next_hop = next_hop_id(job->service, domain);
    }

    if (job->retried_for[0] == '\0' &&
        backlog_on_delivery_begin(job->queue_id, job->service, domain)) {
        (void)snprintf(job->retried_for, sizeof job->retried_for, "%s", domain);
    }

    if (is_first && job_was_retried_by_watcher(job)) {
        resume_begin(job);
    }
}

/* Store a request that needs an answer, for the next pass of the scheduler. */
static void begin_waiting_for_verdict(struct job *job, const struct request *request) {
    enum { SLOW_LOOKUPS_MS = 250 };

    /* The time since the turn was spent on DNS lookups, and does not count as waiting. */
    if (job->state == JOB_HAS_TURN || job->state == JOB_STALLED) {
        recent_facts_set(RECENT_SLOW_LOOKUPS, job->domain, now - job->turn_at >= SLOW_LOOKUPS_MS);
        job->deadline += now - job->turn_at;
    }
    if (request->verb == VERB_TURN || request->verb == VERB_CONNECT) {
        note_next_hop(job, request->domain);
    }
    if (request->verb != VERB_SEND && !job->was_put_off) {
        receipts_note_retry(segment.handle, job_mail_id(job));
    }

    job_enter_state(job, JOB_ASKING);
    job->request = *request;
    job->asked_at = now;
    job->next_try = 0;
    job->candidates = 0;
    if (request->verb == VERB_TURN) {
        memcpy(job->domain, request->domain, sizeof job->domain);
        memcpy(job->host, request->host, sizeof job->host);
        job->host_count = request->host_count;
    }

    if (job->queue_id[0] == '\0') {
        problem_set(
            PROBLEM_QUEUE_FILE,
            "this Postfix does not open its queue files as slotshare expects, "
            "so mail that a limit refuses can go to a backup MX host: use slotshare-gate instead");
    }
}

static bool verb_needs_answer(enum verb verb) {
    return verb == VERB_TURN || verb == VERB_CONNECT || verb == VERB_REUSE || verb == VERB_SEND;
}

/* Handle a request that needs no answer. @return true: the connection has taken `copy` */
static bool job_handle_notification(struct job *job, struct connection *connection,
                                    const struct request *request, int copy) {
    const bool is_busy = connection->use == USE_BUSY;

    switch (request->verb) {
    case VERB_TIE:
        if (is_busy) {
            connection_set_endpoints(connection, &request->ends);
        }
        return false;

    case VERB_ALIAS:
        /* "alias 0" brings a copy of the TCP socket. Any other cookie names the socket to
         * tlsproxy. */
        if (request->cookie == 0 && is_busy) {
            connection_keep_tcp_copy(connection, copy);
            return true;
        }
        connection_assign_to_job(connection, job);
        connection->proxy_cookie = request->cookie;
        return false;

    case VERB_REPLY:
        on_reply(job, connection, request->reply);
        return false;

    case VERB_LEFT:
        if (!is_busy) {
            return false;
        }
        if (request->ending == ENDING_FAILED) {
            on_connect_failed(job, connection);
            return false;
        }
        report_kept_refusal(job, connection);
        on_smtp_client_closed_connection(job, connection, request->ending, copy);
        return true;

    default:
        return false;
    }
}

void job_handle_request(struct job *job, const struct request *request, int copy) {
    struct connection *connection = connection_of_job(job);
    bool is_copy_taken = false;

    if (verb_needs_answer(request->verb)) {
        begin_waiting_for_verdict(job, request);
    } else if (connection != NULL) {
        is_copy_taken = job_handle_notification(job, connection, request, copy);
    }

    if (!is_copy_taken && copy >= 0) {
        (void)close(copy);
    }
}
