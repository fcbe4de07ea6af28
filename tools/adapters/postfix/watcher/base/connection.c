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
 * a pause, as it does without slotshare. */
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

    /* The pause between two polls is a fraction of the time since smtp(8) left the connection. */
    POLL_DIVISOR = 16,
    POLL_MIN_MS = 5,
    POLL_MAX_MS = 100
};

enum { STILL_OPEN = -1 }; /* a result of poll_linger_ms() */

struct connections connections = TAILQ_HEAD_INITIALIZER(connections);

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
    if (connection->proxy_cookie == 0 || connection->tcp_copy >= 0) {
        (void)shutdown(connection->copy, SHUT_WR);
    }
}

/* Close the socket to tlsproxy, and go on with the TCP socket, as if there had been no proxy.
 * @return false: the watcher has no copy of that */
static bool switch_to_tcp_copy(struct connection *connection) {
    events_close(&connection->copy);
    if (connection->tcp_copy < 0 ||
        !events_add(connection->tcp_copy, EPOLLRDHUP, &connection->source)) {
        return false;
    }

    connection->copy = connection->tcp_copy;
    connection->tcp_copy = -1;
    connection->proxy_cookie = 0;
    connection->left_at = now;
    shut_down_copy(connection);
    return true;
}

/* The other end of the copy has closed. If that is the receiver, the connection is over. If it
 * is tlsproxy, the receiver may still have the connection. */
static void on_copy_hangup(struct event_source *source) {
    struct connection *connection = (struct connection *)source;
    if (connection->proxy_cookie == 0) {
        release_connection(connection);
        return;
    }

    if (!switch_to_tcp_copy(connection)) {
        /* If no end was under way, tlsproxy may have been killed, which says nothing of the
         * receiver. */
        connection->receiver_has_ended = connection->use == USE_ENDING;
    }
    connection->use = USE_ENDING;
    connection->promised_to = NULL;
    connection->poll_at = now;
}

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

    events_close(&connection->copy);
    connection->use = USE_BUSY;
    connection->job = job;
    connection->promised_to = NULL;
    connection->closed_at = 0;
}

/* Watch the copy of an idle or ending connection for the receiver's FIN.
 * @return false: the connection has not taken the copy */
static bool adopt_copy(struct connection *connection, enum ending ending, int copy) {
    /* Without an enforced limit, the connection ends exactly as Postfix ends it. */
    if (copy < 0 || connection->route.limits.count == 0) {
        return false;
    }
    if (!events_add(copy, EPOLLRDHUP, &connection->source)) {
        return false;
    }

    connection->copy = copy;
    connection->use = ending == ENDING_IDLE ? USE_IDLE : USE_ENDING;
    if (connection->use == USE_ENDING) {
        shut_down_copy(connection);
    }
    return true;
}

void connection_on_smtp_client_close(struct connection *connection, enum ending ending, int copy) {
    if (connection->use == USE_BUSY) {
        connection->use = ending == ENDING_QUIT ? USE_ENDING : USE_LOOSE;
        connection->poll_at = now;
        connection->left_at = now;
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
    if (connection->use != USE_IDLE) {
        return;
    }

    (void)send(connection->copy, quit, strlen(quit), MSG_DONTWAIT | MSG_NOSIGNAL);
    shut_down_copy(connection);
    connection->use = USE_ENDING;
    connection->promised_to = NULL;
    connection->left_at = now;
}

/* ---- polling ---- */

/* Is the TCP handshake of this connection still to be completed?
 * @param is_new  the connection has had its slot only briefly */
static bool awaits_answer(const struct connection *connection, bool is_new) {
    if (connection->use != USE_BUSY || connection->in_transaction) {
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

/* Ask the kernel for the state of the connection, and note if it is half closed.
 * @return for how long after `closed_at` the receiver may still count it, or STILL_OPEN */
static int64_t poll_linger_ms(struct connection *connection) {
    const int64_t grace_ms = connection->in_transaction ? CLOSE_MS : RESET_GRACE_MS;

    switch (connection_tcp_state(&connection->ends)) {
    case TCP_SYN_SENT:
    case TCP_ESTABLISHED:
        return STILL_OPEN;

    case TCP_FIN_WAIT1:
    case TCP_FIN_WAIT2:
        connection->receiver_has_ended = false; /* tlsproxy has closed first */
        connection->seen_at = now;
        return CLOSE_MS;

    case TCP_STATE_GONE:
        if (connection->seen_at != 0) { /* the grace begins when it was last seen half closed */
            return connection->seen_at - connection->closed_at + grace_ms;
        }
        if (connection->receiver_has_ended || connection->ends.family == AF_UNSPEC) {
            return 0;
        }
        return grace_ms;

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

/* Poll a connection of which the watcher has no copy. @return true: its slot can be released */
static bool poll_for_end(struct connection *connection, int64_t since_left_ms) {
    if (connection->use == USE_BUSY || now < connection->poll_at) {
        return false;
    }

    const bool has_limits = connection->route.limits.count > 0;
    const int64_t pause_ms = has_limits ? since_left_ms / POLL_DIVISOR : POLL_MAX_MS;
    connection->poll_at = now + MIN(MAX(pause_ms, POLL_MIN_MS), POLL_MAX_MS);

    const int64_t linger_ms = poll_linger_ms(connection);
    if (linger_ms < 0) {
        return false;
    }
    if (connection->closed_at == 0) {
        connection->use = USE_ENDING;
        connection->closed_at = now;
    }
    return now - connection->closed_at >= linger_ms;
}

/* Take the next step towards its end, if that is due. @return true: its slot can be released */
static bool advance_ending(struct connection *connection) {
    const int64_t since_left_ms = now - connection->left_at;

    if (connection->use == USE_IDLE && since_left_ms >= settings->kept_ms) {
        /* Postfix drops it now, but the copy would keep it open. */
        connection_send_quit(connection);
        return false;
    }
    if (connection->copy < 0) {
        return poll_for_end(connection, since_left_ms);
    }
    if (connection->use != USE_ENDING) {
        return false;
    }

    /* The copy shows when the other end closes, so only timeouts are left to check. */
    const bool leads_to_tlsproxy = connection->proxy_cookie != 0;
    if (!leads_to_tlsproxy) {
        return since_left_ms >= CLOSE_MS;
    }
    if (since_left_ms >= PROXY_QUIT_MS) {
        (void)switch_to_tcp_copy(connection);
    }
    return false;
}

/* Has smtp(8) just passed the connection to tlsproxy? After a failed handshake, the job makes its
 * next request, or ends. */
static bool may_be_in_handshake(const struct connection *connection) {
    if (connection->use != USE_LOOSE || connection->proxy_cookie != 0 || connection->job == NULL) {
        return false;
    }
    return connection->job->request.verb == VERB_NONE && now - connection->left_at < HANDSHAKE_MS;
}

/* The copy of the TCP socket keeps the connection open, so it may last only while the watcher would
 * notice that tlsproxy closes. */
static bool may_keep_tcp_copy(const struct connection *connection) {
    if (connection->route.limits.count == 0) {
        return false;
    }
    return connection->use == USE_BUSY || connection->copy >= 0 || may_be_in_handshake(connection);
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
        } else if (connection->use != USE_BUSY && connection->route.limits.count > 0) {
            is_urgent = true;
        }
    }
    return is_urgent;
}
