/* SPDX-License-Identifier: MIT */
/* Tie each slot to its TCP connection, and release the slot when the receiver no longer counts the
 * connection.
 *
 * After QUIT, and while a connection is in Postfix's cache, the watcher has a copy of the socket
 * and sees the receiver's FIN on it. Otherwise it polls the kernel's state (sock_diag), which works
 * whichever of Postfix's processes has the connection.
 *
 * With tlsproxy(8), that socket leads only to the proxy, so the watcher also keeps a copy of the
 * TCP socket. It ends the two in turn, and so the receiver sees QUIT, close_notify and FIN without
 * a pause, as it does without slotshare.
 *
 *   phase         event                                 next phase
 *   BUSY          smtp(8) leaves it, without a copy     POLLED
 *                 smtp(8) caches it, with a copy        IDLE
 *                 smtp(8) ends it, with a copy          AWAITS_PROXY, or AWAITS_FIN without a proxy
 *   IDLE          connection_send_quit(), or kept_ms    AWAITS_PROXY, or AWAITS_FIN without a proxy
 *                 the other end of the copy closes      as in AWAITS_PROXY or AWAITS_FIN
 *   AWAITS_PROXY  tlsproxy closes, or PROXY_QUIT_MS     AWAITS_FIN, or POLLED without a TCP copy
 *   AWAITS_FIN    the receiver closes, or CLOSE_MS      the slot is released
 *   POLLED        a poll finds it no longer open        LINGERING
 *   LINGERING     the receiver has had time to notice   the slot is released
 *
 * connection_assign_to_job() leads back to BUSY: for a reuse, and when the session goes on through
 * tlsproxy. Until then, during tlsproxy's handshake, the connection is POLLED, but keeps its TCP
 * copy (may_be_in_handshake()).
 *
 * The phase is not stored: phase_of() derives it from `use`, `copy`, `proxy_cookie` and
 * `closed_at`. `use` is the coarser view that other files have. */
#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "base/macros.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/connection.h"
#include "tools/adapters/postfix/watcher/base/keeper.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"

enum {
    RESET_GRACE_MS = 250, /* a receiver has this time to notice that our side has reset it */
    PROXY_QUIT_MS = 500,  /* tlsproxy has this time to end a session after QUIT */
    HANDSHAKE_MS = 2000, /* if tlsproxy's handshake takes longer, the TCP socket's copy is closed */

    /* The pause between two polls is a fraction of the time since `wait_began_at`. */
    POLL_DIVISOR = 16,
    POLL_MIN_MS = 5,
    POLL_MAX_MS = 100
};

enum { STILL_OPEN = -1 }; /* a result of poll_linger_ms() */

struct connections connections = TAILQ_HEAD_INITIALIZER(connections);

/* ---- phases ---- */

enum phase {
    PHASE_BUSY,
    PHASE_IDLE,
    PHASE_AWAITS_PROXY,
    PHASE_AWAITS_FIN,
    PHASE_POLLED,
    PHASE_LINGERING
};

static bool has_copy(const struct connection *connection) {
    return connection->copy >= 0;
}

/* Does the socket of smtp(8), and so `copy`, lead to tlsproxy instead of the receiver? */
static bool leads_to_proxy(const struct connection *connection) {
    return connection->proxy_cookie != 0;
}

static bool has_tcp_copy(const struct connection *connection) {
    return connection->tcp_copy >= 0;
}

static bool is_busy(const struct connection *connection) {
    return connection->use == USE_BUSY;
}

static bool is_idle(const struct connection *connection) {
    return connection->use == USE_IDLE;
}

static bool is_ending(const struct connection *connection) {
    return connection->use == USE_ENDING;
}

static bool was_found_closed(const struct connection *connection) {
    return connection->closed_at != 0;
}

static bool has_enforced_limit(const struct connection *connection) {
    return connection->route.limits.count > 0;
}

static enum phase phase_of(const struct connection *connection) {
    if (is_busy(connection)) {
        return PHASE_BUSY;
    }
    if (!has_copy(connection)) {
        return was_found_closed(connection) ? PHASE_LINGERING : PHASE_POLLED;
    }
    if (!is_ending(connection)) {
        return PHASE_IDLE;
    }
    return leads_to_proxy(connection) ? PHASE_AWAITS_PROXY : PHASE_AWAITS_FIN;
}

/* This keeps `half_closed_at` and `receiver_has_ended`, which only the polls read. */
static void enter_busy(struct connection *connection, struct job *job) {
    events_close(&connection->copy);
    connection->use = USE_BUSY;
    connection->job = job;
    connection->promised_to = NULL;
    connection->closed_at = 0;
}

/* Each way out of PHASE_BUSY begins here, and so starts the clocks. With a copy, adopt_copy() goes
 * on to another phase at once. */
static void enter_polled(struct connection *connection, enum ending ending) {
    connection->use = ending == ENDING_QUIT ? USE_ENDING : USE_LOOSE;
    connection->poll_at = now;
    connection->wait_began_at = now;
}

static void enter_lingering(struct connection *connection) {
    connection->use = USE_ENDING;
    connection->closed_at = now;
}

static void stop_taking_mail(struct connection *connection) {
    connection->use = USE_ENDING;
    connection->promised_to = NULL;
}

void connection_forget(struct connection *connection) {
    events_close(&connection->copy);
    events_close(&connection->tcp_copy);
    keeper_remove_connection(connection->keeper_row);
    TAILQ_REMOVE(&connections, connection, link);
    free(connection);
}

static void release_connection(struct connection *connection) {
    (void)slotshare_release(segment.handle, connection->slot);
    connection_forget(connection);
}

/* Send the end of file that Postfix's close() would have sent. But do not if it would make
 * tlsproxy close the last descriptor of the TCP socket: the reply to QUIT would then reset the
 * connection, and hide the receiver's FIN. */
static void shut_down_copy(const struct connection *connection) {
    if (!leads_to_proxy(connection) || has_tcp_copy(connection)) {
        (void)shutdown(connection->copy, SHUT_WR);
    }
}

static void enter_idle(struct connection *connection, int copy) {
    connection->copy = copy;
    connection->use = USE_IDLE;
}

/* These two enter PHASE_AWAITS_PROXY, or PHASE_AWAITS_FIN if there is no proxy. */
static void enter_awaiting_from_busy(struct connection *connection, int copy) {
    connection->copy = copy;
    connection->use = USE_ENDING;
    shut_down_copy(connection);
}

static void enter_awaiting_from_idle(struct connection *connection) {
    shut_down_copy(connection);
    stop_taking_mail(connection);
    connection->wait_began_at = now;
}

/* Let the TCP socket take the place of the closed socket to tlsproxy, whose cookie goes with it. */
static void enter_awaits_fin_after_proxy(struct connection *connection) {
    connection->copy = connection->tcp_copy;
    connection->tcp_copy = -1;
    connection->proxy_cookie = 0;
    connection->wait_began_at = now;
    shut_down_copy(connection);
}

/* Close the socket to tlsproxy, and go on with the TCP socket, as if there had been no proxy.
 * @return false: the watcher has no copy of that, so the connection is polled from now on */
static bool switch_to_tcp_copy(struct connection *connection) {
    events_close(&connection->copy);
    if (!has_tcp_copy(connection) ||
        !events_add(connection->tcp_copy, EPOLLRDHUP, &connection->source)) {
        return false;
    }

    enter_awaits_fin_after_proxy(connection);
    return true;
}

/* tlsproxy has closed in PHASE_IDLE or PHASE_AWAITS_PROXY, but the receiver may still have the
 * connection. Enter PHASE_AWAITS_FIN, or PHASE_POLLED without a TCP copy. */
static void on_proxy_closed(struct connection *connection) {
    if (!switch_to_tcp_copy(connection)) {
        /* If no end was under way, tlsproxy may have been killed, which says nothing of the
         * receiver. */
        connection->receiver_has_ended = is_ending(connection);
    }
    stop_taking_mail(connection);
    connection->poll_at = now;
}

/* tlsproxy has not closed within PHASE_AWAITS_PROXY. The next phase is as in on_proxy_closed(), but
 * nothing is known of the receiver. `poll_at` is still that of enter_polled(), so a poll is due. */
static void on_proxy_timeout(struct connection *connection) {
    (void)switch_to_tcp_copy(connection);
}

static void on_copy_hangup(struct event_source *source) {
    struct connection *connection = (struct connection *)source;
    if (leads_to_proxy(connection)) {
        on_proxy_closed(connection);
    } else {
        release_connection(connection); /* the receiver has closed */
    }
}

/* ---- what smtp(8) and the scheduler do with a connection ---- */

struct path connection_path_of_job(const struct job *job) {
    struct path path;
    (void)snprintf(path.text, sizeof path.text, "%s %s %u", job->service, job->request.address,
                   job->request.port);
    return path;
}

struct connection *connection_open(const struct route *route, slotshare_slot slot, struct job *job,
                                   const struct request *connect) {
    struct connection *connection = malloc(sizeof *connection);
    if (connection == NULL) {
        (void)slotshare_release(segment.handle, slot);
        return NULL;
    }

    *connection = (struct connection){.source = {.handle = on_copy_hangup},
                                      .route = *route,
                                      .slot = slot,
                                      .cookie = connect->cookie,
                                      .keeper_row = NOT_KEPT,
                                      .copy = -1,
                                      .tcp_copy = -1,
                                      .opened_at = now};
    connection->path = connection_path_of_job(job);
    memcpy(connection->host, connect->host[0].name, sizeof connection->host);
    memcpy(connection->last_domain, connect->domain, sizeof connection->last_domain);

    TAILQ_INSERT_TAIL(&connections, connection, link);
    connection_assign_to_job(connection, job);
    return connection;
}

struct connection *connection_by_cookie(uint64_t cookie) {
    struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        if (cookie != 0 && (connection->cookie == cookie || connection->proxy_cookie == cookie)) {
            break;
        }
    }
    return connection;
}

struct connection *connection_of_job(const struct job *job) {
    struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        if (connection->job == job) {
            break;
        }
    }
    return connection;
}

void connection_set_endpoints(struct connection *connection, const struct connection_ends *ends) {
    connection->ends = *ends;

    const bool is_known_to_keeper = connection->keeper_row >= 0;
    if (!is_known_to_keeper && ends->family != AF_UNSPEC && connection->route.limits.key != 0) {
        connection->keeper_row = keeper_add_connection(ends);
    }
}

void connection_keep_tcp_copy(struct connection *connection, int copy) {
    events_close(&connection->tcp_copy);
    connection->tcp_copy = copy;
}

void connection_assign_to_job(struct connection *connection, struct job *job) {
    /* A job has one connection at a time. */
    struct connection *earlier = connection_of_job(job);
    if (earlier != NULL && earlier != connection) {
        connection_on_smtp_client_close(earlier, ENDING_OTHER, /* copy = */ -1);
        earlier->job = NULL;
    }

    enter_busy(connection, job);
}

/* Watch the copy of an idle or ending connection for the receiver's FIN.
 * @return false: the connection has not taken the copy */
static bool adopt_copy(struct connection *connection, enum ending ending, int copy) {
    /* Without an enforced limit, the connection ends exactly as Postfix ends it. */
    if (copy < 0 || !has_enforced_limit(connection)) {
        return false;
    }
    if (!events_add(copy, EPOLLRDHUP, &connection->source)) {
        return false;
    }

    if (ending == ENDING_IDLE) {
        enter_idle(connection, copy);
    } else {
        enter_awaiting_from_busy(connection, copy);
    }
    return true;
}

void connection_on_smtp_client_close(struct connection *connection, enum ending ending, int copy) {
    if (is_busy(connection)) {
        enter_polled(connection, ending);
        /* Only a session that has broken off can leave a message under way. */
        connection->in_transaction &= ending == ENDING_OTHER;
        route_refresh_limits(&connection->route, /* recipients = */ 1, /* max_age_ms = */ 0);

        if (adopt_copy(connection, ending, copy)) {
            return;
        }
    }

    if (copy >= 0) {
        (void)close(copy);
    }
}

/* This is the only write of slotshare to a socket that Postfix has. It cannot meet one of smtp(8),
 * because each use of a cached connection begins with "reuse", which is refused from now on. */
void connection_send_quit(struct connection *connection) {
    static const char quit[] = "QUIT\r\n";
    if (!is_idle(connection)) {
        return;
    }

    (void)send(connection->copy, quit, strlen(quit), MSG_DONTWAIT | MSG_NOSIGNAL);
    enter_awaiting_from_idle(connection);
}

/* ---- polling ---- */

/* Is the TCP handshake of this connection still to be completed?
 * @param is_new  the connection has had its slot only briefly */
static bool awaits_answer(const struct connection *connection, bool is_new) {
    if (!is_busy(connection) || connection->in_transaction) {
        return false;
    }

    /* Without its ends, smtp(8) is only about to call connect(). */
    if (connection->ends.family == AF_UNSPEC) {
        return is_new;
    }
    return connection_tcp_state(&connection->ends) == TCP_SYN_SENT;
}

enum address_state connections_address_reachability(const struct path *path) {
    enum { LATE_MS = 1000 };
    enum address_state state = ADDRESS_OPEN;

    const struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        if (strcmp(connection->path.text, path->text) != 0) {
            continue;
        }

        const bool is_new = now - connection->opened_at < LATE_MS;
        if (!awaits_answer(connection, is_new)) {
            return ADDRESS_OPEN;
        }
        if (is_new && state != ADDRESS_SILENT) {
            state = ADDRESS_CALLED;
        } else {
            state = ADDRESS_SILENT;
        }
    }
    return state;
}

static void note_half_closed(struct connection *connection) {
    connection->receiver_has_ended = false; /* tlsproxy has closed first */
    connection->half_closed_at = now;
}

/* Return for how long after `closed_at` the receiver may count one that the kernel has dropped. */
static int64_t linger_when_gone_ms(const struct connection *connection, int64_t grace_ms) {
    /* The grace begins at the last poll that found it half closed. The first such poll has set
     * `closed_at`. */
    if (connection->half_closed_at != 0) {
        return connection->half_closed_at - connection->closed_at + grace_ms;
    }
    if (connection->receiver_has_ended || connection->ends.family == AF_UNSPEC) {
        return 0;
    }
    return grace_ms;
}

/* Ask the kernel for the state of the connection, and note if it is half closed.
 * @return how long PHASE_LINGERING lasts in all, by what is known now; or STILL_OPEN */
static int64_t poll_linger_ms(struct connection *connection) {
    const int64_t grace_ms = connection->in_transaction ? CLOSE_MS : RESET_GRACE_MS;

    switch (connection_tcp_state(&connection->ends)) {
    case TCP_SYN_SENT:
    case TCP_ESTABLISHED:
        return STILL_OPEN;

    case TCP_FIN_WAIT1:
    case TCP_FIN_WAIT2:
        note_half_closed(connection);
        return CLOSE_MS;

    case TCP_STATE_GONE:
        return linger_when_gone_ms(connection, grace_ms);

    case TCP_STATE_UNKNOWN:
        problem_set(PROBLEM_RESOURCES,
                    "the kernel does not say which connections are open (sock_diag: "
                    "%s), so slots are released after a fixed time",
                    strerror(errno));
        return settings->kept_ms + CLOSE_MS;

    default:
        return 0;
    }
}

static void plan_next_poll(struct connection *connection, int64_t waited_ms) {
    const int64_t pause_ms =
        has_enforced_limit(connection) ? waited_ms / POLL_DIVISOR : POLL_MAX_MS;
    connection->poll_at = now + MIN(MAX(pause_ms, POLL_MIN_MS), POLL_MAX_MS);
}

/* Poll a connection of which the watcher has no copy. @return true: its slot can be released */
static bool poll_if_due(struct connection *connection, int64_t waited_ms) {
    if (now < connection->poll_at) {
        return false;
    }

    plan_next_poll(connection, waited_ms);
    const int64_t linger_ms = poll_linger_ms(connection);
    if (linger_ms < 0) { /* STILL_OPEN */
        return false;
    }
    if (!was_found_closed(connection)) {
        enter_lingering(connection);
    }
    return now - connection->closed_at >= linger_ms;
}

/* Poll, or check the timeout of its phase. on_copy_hangup() handles the events of a copy.
 * @return true: its slot can be released */
static bool advance_ending(struct connection *connection) {
    const int64_t waited_ms = now - connection->wait_began_at;

    if (is_idle(connection) && waited_ms >= settings->kept_ms) {
        /* Postfix drops it now, but the copy would keep it open. */
        connection_send_quit(connection);
        return false;
    }

    switch (phase_of(connection)) {
    case PHASE_AWAITS_PROXY:
        if (waited_ms >= PROXY_QUIT_MS) {
            on_proxy_timeout(connection);
        }
        return false;

    case PHASE_AWAITS_FIN:
        return waited_ms >= CLOSE_MS;

    case PHASE_POLLED:
    case PHASE_LINGERING:
        return poll_if_due(connection, waited_ms);

    default:
        return false;
    }
}

/* Has smtp(8) just passed the connection to tlsproxy? After a failed handshake, the job makes its
 * next request, or ends. */
static bool may_be_in_handshake(const struct connection *connection) {
    if (connection->use != USE_LOOSE || leads_to_proxy(connection) || connection->job == NULL) {
        return false;
    }
    return connection->job->request.verb == VERB_NONE &&
           now - connection->wait_began_at < HANDSHAKE_MS;
}

/* The copy of the TCP socket keeps the connection open, so it may last only while the watcher would
 * notice that tlsproxy closes. */
static bool may_keep_tcp_copy(const struct connection *connection) {
    if (!has_enforced_limit(connection)) {
        return false;
    }
    return is_busy(connection) || has_copy(connection) || may_be_in_handshake(connection);
}

bool connections_sweep(void) {
    bool is_urgent = false;

    struct connection *next;
    for (struct connection *connection = TAILQ_FIRST(&connections); connection != NULL;
         connection = next) {
        next = TAILQ_NEXT(connection, link);

        if (!may_keep_tcp_copy(connection)) {
            events_close(&connection->tcp_copy);
        }
        if (advance_ending(connection)) {
            release_connection(connection);
        } else if (!is_busy(connection) && has_enforced_limit(connection)) {
            is_urgent = true;
        }
    }
    return is_urgent;
}
