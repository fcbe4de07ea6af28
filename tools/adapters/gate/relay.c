/* SPDX-License-Identifier: MIT */
/* The relay mode (--relay), a transparent TCP proxy. A relayed connection has two sides: the client
 * is the program that connected to the gate, and the server is the receiver.
 *
 * The relay has no buffers. It peeks at the data in one socket, sends it to the other, and consumes
 * only what that has accepted, so TCP's own flow control reaches from end to end. Events are
 * edge-triggered, so each side remembers whether it has data.
 *
 * flows/flow.h describes the stages of a connection, and makes the decisions. But the relay can
 * also "park" an idle connection without TLS: it closes only the server's side, and releases the
 * slot. At the program's next command, it connects again and replays the EHLO, so the program
 * notices nothing. An idle connection is therefore parked as soon as anybody waits for its slot,
 * and one that sends all the time is parked between two messages. */
#include <errno.h>
#include <netinet/tcp.h>
#include <string.h>
#include <strings.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <urcu/compiler.h>

#include "base/macros.h"
#include "shm/system/clock.h"
#include "tools/adapters/gate/flows/flow.h"
#include "tools/adapters/gate/netfilter/conntrack.h"

enum {
    ORIGINAL_ADDRESS = 80, /* netfilter's socket option, for IPv4 and IPv6 */
    CONNECT_MS = 20000,
    REPLY_MS = 30000,   /* for a reply to a program that has closed its side */
    PARKED_MS = 600000, /* longer than receivers wait for a command */
    SLOT_TURN_MS = 5000 /* a program that sends all the time keeps a wanted slot for so long */
};

/* What the program believes. Unless its session is live, it gets no data of the receiver.
 * session_is_parked() relies on the order.
 *
 *   session    stages until the flow is ENDING
 *   LIVE       WAITING, CONNECTING, OPEN, LEAVING
 *   CLOSED     LEAVING
 *   PARKED     LEAVING, PARKED, WAITING, CONNECTING, RESUMING
 *   REPLAYED   RESUMING */
enum session {
    SESSION_LIVE,
    SESSION_CLOSED,  /* it gets nothing more but the end of the connection, usually after a 421 */
    SESSION_PARKED,  /* it takes the connection for open, from its eviction until it is resumed */
    SESSION_REPLAYED /* the same, and a new connection has got its EHLO */
};

/* One of the two sockets of a relayed connection. */
struct side {
    struct watcher watcher;
    struct flow *flow;
    int fd;
    bool has_data; /* there may be data, or an end, to read */
    bool hung_up;  /* the peer has closed its side, or the socket has an error */
    bool is_reset; /* the socket has an error */
};

/* The relay's part of a flow. */
struct relayed {
    struct side client, server; /* the program, and the receiver */
    enum session session;
    bool has_ended;  /* the program sends no more */
    bool is_counted; /* the limits have admitted the next command, but the socket had no room */
    struct smtp_tracker smtp;
};

#define GATE_ENDS "the gate ends, try again later"

/* The enhanced status codes (RFC 3463) of the relay's 421 replies. */
#define STATUS_NOT_ACCEPTING "4.3.2"
#define STATUS_NO_ANSWER "4.4.1"
#define STATUS_BAD_CONNECTION "4.4.2"

static char peeked[128 * 1024]; /* the data that the last peek_socket_data() has found */
static bool is_stopping;        /* the gate is about to end, and finishes its connections */

/* True in SESSION_PARKED and SESSION_REPLAYED, from the eviction until the session has resumed. */
static bool session_is_parked(const struct flow *flow) {
    return flow->relayed->session >= SESSION_PARKED;
}

/* True in FLOW_WAITING and FLOW_CONNECTING, the first two stages. */
static bool is_waiting_or_connecting(const struct flow *flow) {
    return flow->stage <= FLOW_CONNECTING;
}

/* Has the flow a slot, or does it wait for one? That is so in all but the last three stages:
 * FLOW_PARKED, FLOW_ENDING and FLOW_GONE. */
static bool has_or_awaits_slot(const struct flow *flow) {
    return flow->stage < FLOW_PARKED;
}

/* ---- ending ---- */

static void close_relay_socket(struct side *side) {
    if (side->fd >= 0) {
        gate_unwatch_fd(side->fd);
        (void)close(side->fd);
    }
    side->fd = -1;
    side->has_data = side->hung_up = false;
}

static void close_both_sides(struct flow *flow) {
    close_relay_socket(&flow->relayed->server);
    close_relay_socket(&flow->relayed->client);
}

/* Close the connection to the receiver, and go on in a stage without a slot. */
static void close_server(struct flow *flow, enum flow_stage stage) {
    close_relay_socket(&flow->relayed->server);
    flow_set_stage(flow, stage);
}

/* Close the server's side, and release the slot. The client's side is only shut down, and stays
 * in FLOW_ENDING, because closing a socket with unread data resets it, which can destroy the
 * last reply. */
static void end_connection(struct flow *flow) {
    close_server(flow, FLOW_ENDING);
    if (flow->relayed->has_ended || shutdown(flow->relayed->client.fd, SHUT_WR) != 0) {
        flow_end(flow);
    }
}

static void send_text(int fd, const char *text) {
    (void)send(fd, text, strlen(text), MSG_NOSIGNAL);
}

static void send_421(int fd, const struct flow *flow, const char *code, const char *reason) {
    char text[PACKET_TEXT_MAX];
    flow_format_421(text, flow, code, reason);
    send_text(fd, text);
}

/* Send the program a 421 with the reason. With TLS that is impossible, so the program goes on
 * getting the receiver's data, which may include a reply that is still owed. */
static void send_client_closing_reply(struct flow *flow, const char *code, const char *reason) {
    flow_log_end(flow, reason);
    if (!flow->relayed->smtp.in_tls) {
        send_421(flow->relayed->client.fd, flow, code, reason);
        flow->relayed->session = SESSION_CLOSED;
    }
}

static void refuse_connection(struct flow *flow, const char *code, const char *reason) {
    send_client_closing_reply(flow, code, reason);
    end_connection(flow);
}

static void refuse_waiting_connection(struct flow *flow, const char *reason) {
    refuse_connection(flow, STATUS_NOT_ACCEPTING, reason);
}

static void reset_server_on_close(const struct flow *flow) {
    (void)setsockopt(flow->relayed->server.fd, SOL_SOCKET, SO_LINGER,
                     &(struct linger){.l_onoff = 1, .l_linger = 0}, sizeof(struct linger));
}

/* The slot is released at once, and only a reset ends the connection at the receiver as soon. */
static void abort_connection_with_reset(struct flow *flow, const char *reason) {
    reset_server_on_close(flow);
    refuse_connection(flow, STATUS_BAD_CONNECTION, reason);
}

static void half_close_server(struct flow *flow) {
    (void)shutdown(flow->relayed->server.fd, SHUT_WR);
    flow_set_stage(flow, FLOW_LEAVING);
}

/* The common part of the next two functions, which end the connection to the receiver although the
 * program has not ended its own. `refusal` is the reason for a 421, or NULL to send none. */
static void leave_server(struct flow *flow, const char *refusal) {
    if (smtp_phase(&flow->relayed->smtp) == SMTP_IDLE) {
        send_text(flow->relayed->server.fd, "QUIT\r\n");
    }
    if (refusal != NULL) {
        send_client_closing_reply(flow, STATUS_BAD_CONNECTION, refusal);
    } else {
        flow->relayed->session = SESSION_PARKED;
    }
    half_close_server(flow);
}

/* Leave the receiver without the program's knowledge. */
static void park_session(struct flow *flow) {
    leave_server(flow, /* refusal = */ NULL);
}

/* Leave the receiver, and send the program a 421 with the reason. */
static void refuse_session(struct flow *flow, const char *reason) {
    leave_server(flow, reason);
}

static bool close_idle_connection(struct flow *flow, const char *reason) {
    if (smtp_tracker_can_reconnect(&flow->relayed->smtp)) {
        park_session(flow);
    } else {
        refuse_session(flow, reason);
    }
    return true;
}

static enum smtp_phase connection_phase(const struct flow *flow) {
    const struct relayed *relayed = flow->relayed;
    const bool has_data =
        relayed->server.has_data || (relayed->client.has_data && flow->paused_at == 0);
    return has_data ? SMTP_BUSY : smtp_phase(&relayed->smtp);
}

/* ---- connecting ---- */

static void on_socket_event(struct watcher *self, uint32_t events);

static bool add_side_to_epoll(struct flow *flow, struct side *side, int fd) {
    *side = (struct side){.watcher = {on_socket_event}, .flow = flow, .fd = fd};
    return gate_watch_fd(fd, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, &side->watcher);
}

static bool set_relay_socket_options(int fd) {
    const int yes = 1;
    const int buffer_bytes = 64 * 1024; /* small, because a program must feel a slow receiver */

    return setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes) == 0 &&
           setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &buffer_bytes, sizeof buffer_bytes) == 0 &&
           setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &buffer_bytes, sizeof buffer_bytes) ==
               0 &&
           setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &yes, sizeof yes) == 0;
}

static void refuse_after_socket_error(struct flow *flow) {
    refuse_connection(flow, STATUS_NO_ANSWER, strerror(errno));
}

/* Begin to connect to the receiver, for a flow that has been admitted. finish_connect()
 * continues. */
static void connect_server(struct flow *flow, bool is_new) {
    if (!is_new) {
        return; /* it has only got another slot */
    }

    const int yes = 1;
    const int mark = GATE_MARK;
    const union address *to = &flow->path.tuple.to;
    union address from = flow->path.tuple.from;
    from.v4.sin_port = 0;

    const int fd = socket(to->any.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    flow->relayed->server.fd = fd;
    flow->passed_at = flow->since;

    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_MARK, &mark, sizeof mark) != 0 ||
        setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &yes, sizeof yes) != 0 ||
        setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &yes, sizeof yes) != 0) {
        refuse_after_socket_error(flow);
        return;
    }

    /* The connection of a local program keeps its source address. */
    if (flow->path.is_local && bind(fd, &from.any, address_size(&from)) != 0) {
        refuse_after_socket_error(flow);
        return;
    }
    if (connect(fd, &to->any, address_size(to)) != 0 && errno != EINPROGRESS) {
        refuse_after_socket_error(flow);
        return;
    }

    if (!set_relay_socket_options(fd) || !add_side_to_epoll(flow, &flow->relayed->server, fd)) {
        refuse_after_socket_error(flow);
    }
}

/* ---- data ---- */

enum { PEEK_NO_DATA = 0, PEEK_ENDED = -1 };

/* Is this result of peek_socket_data() PEEK_ENDED, the only negative one? */
static bool is_peek_ended(ssize_t size) {
    return size < 0;
}

/* Copy a side's data to `peeked`, without consuming it. Return its size, PEEK_NO_DATA if there is
 * none now, or PEEK_ENDED if the peer has closed or the socket has failed. */
static ssize_t peek_socket_data(struct side *side) {
    /* A side that is known to have no data is treated as if recv() had failed with EAGAIN. */
    const ssize_t size = side->has_data ? recv(side->fd, peeked, sizeof peeked, MSG_PEEK) : -1;
    if (size < 0 && (!side->has_data || errno == EAGAIN)) {
        side->has_data = false;
        return PEEK_NO_DATA;
    }
    return size > 0 ? size : PEEK_ENDED;
}

/* Remove `used` of the `size` bytes that peek_socket_data() has found. */
static void consume_socket_data(struct side *side, ssize_t used, ssize_t size) {
    (void)recv(side->fd, peeked, (size_t)used, MSG_TRUNC);

    /* No new event will announce unused data, more data than `peeked` holds, or the end. */
    side->has_data = used < size || size == sizeof peeked || side->hung_up;
    side->flow->active_at = clock_ms();
}

/* Send the first `size` bytes of `peeked` to a side. Return how many of them to consume, which
 * is 0 if its socket has no room. */
static ssize_t forward_data(const struct side *to, ssize_t size) {
    const ssize_t sent = send(to->fd, peeked, (size_t)size, MSG_NOSIGNAL);
    if (sent >= 0) {
        return sent;
    }

    /* After another error, reading from that side will find that it has ended. */
    return errno == EAGAIN ? 0 : size;
}

static void report_reply(void *flow, const char *line) {
    flow_report_reply(flow, line);
}

static void track_replies(struct flow *flow, size_t size) {
    struct smtp_tracker *smtp = &flow->relayed->smtp;
    const bool was_lost = smtp->is_lost;

    if (was_lost && !smtp->is_answered) {
        counting_note_opaque_reply(flow);
    }
    smtp_tracker_on_reply(smtp, peeked, size, report_reply, flow);
    if (smtp->is_lost && !was_lost) {
        counting_note_stream_is_opaque(flow);
    }
}

/* Pass the receiver's data to the program, or discard it unless the session is live. Then handle
 * the end of the receiver's side, if that has come. */
static void forward_from_server(struct flow *flow) {
    struct relayed *relayed = flow->relayed;
    ssize_t size;

    while ((size = peek_socket_data(&relayed->server)) > 0) {
        const ssize_t used =
            relayed->session == SESSION_LIVE ? forward_data(&relayed->client, size) : size;
        if (used == 0) {
            return;
        }
        track_replies(flow, (size_t)used);
        consume_socket_data(&relayed->server, used, size);
    }
    if (!is_peek_ended(size)) {
        return;
    }

    if (flow->stage == FLOW_RESUMING) {
        abort_connection_with_reset(flow, "the receiver has closed a new connection");
    } else if (session_is_parked(flow)) {
        close_server(flow, FLOW_PARKED);
    } else {
        end_connection(flow);
    }
}

/* Between two messages, a session that can be resumed can give up its slot at no cost. */
static bool should_park_before_mail(struct flow *flow, const struct smtp_tracker *smtp) {
    if (smtp->messages == 0 || !smtp_tracker_can_reconnect(smtp)) {
        return false;
    }
    return is_stopping || eviction_should_yield_slot(flow, SLOT_TURN_MS);
}

/* Count the program's next step against the limits, and return whether it may pass now. If not,
 * it waits, or this function has parked or refused the connection. */
static bool admit_smtp_command(struct flow *flow, enum smtp_step step) {
    const struct smtp_tracker *smtp = &flow->relayed->smtp;

    if (step == STEP_MAIL && should_park_before_mail(flow, smtp)) {
        park_session(flow);
        return false;
    }

    const int result = counting_admit_smtp_command(flow, smtp, step);
    if (result == SLOTSHARE_OK) {
        flow->paused_at = 0;
        return true;
    }

    const char *reason = counting_delay_smtp_command(flow, smtp, result);
    if (reason != NULL) {
        refuse_session(flow, reason);
    }
    return false;
}

/* Take over the tracker's state `after` data that the server's socket has accepted. */
static void commit_tracked_commands(struct flow *flow, struct smtp_tracker *smtp,
                                    const struct smtp_tracker *after) {
    if (after->is_lost && !smtp->is_lost) {
        counting_note_stream_is_opaque(flow);
    } else if (after->messages != smtp->messages) { /* a MAIL that came in pieces was no step */
        counting_count_unseen_message(flow);
    }

    *smtp = *after;
    flow->reports = 0;
}

/* Pass the program's data to the receiver, one step (smtp_tracker.h) at a time, until the limits
 * hold a command back or the server's socket is full. */
static void forward_from_client(struct flow *flow) {
    struct relayed *relayed = flow->relayed;
    struct smtp_tracker *smtp = &relayed->smtp;
    ssize_t size;

    while ((size = peek_socket_data(&relayed->client)) > 0) {
        if (!relayed->is_counted &&
            !admit_smtp_command(flow, smtp_tracker_classify_command(smtp, peeked, (size_t)size))) {
            return;
        }

        /* Track on a copy, because the server's socket may take only a part of the data. */
        struct smtp_tracker after = *smtp;
        const ssize_t part = (ssize_t)smtp_tracker_on_command(&after, peeked, (size_t)size);
        const ssize_t used = forward_data(&relayed->server, part);
        relayed->is_counted = used == 0;
        if (used == 0) {
            return;
        }
        if (used < part) {
            after = *smtp;
            (void)smtp_tracker_on_command(&after, peeked, (size_t)used);
        }

        commit_tracked_commands(flow, smtp, &after);
        consume_socket_data(&relayed->client, used, size);
    }
    if (is_peek_ended(size)) {
        relayed->has_ended = true;
        half_close_server(flow);
    }
}

/* ---- stages ---- */

/* If the connection to the receiver is established, enter the next stage. If it has failed,
 * refuse the flow. */
static void finish_connect(struct flow *flow) {
    struct relayed *relayed = flow->relayed;
    union address peer;
    socklen_t size = sizeof peer;

    /* After a refusal and a reset, getpeername() fails, but the refusal can still be read. */
    if (getpeername(relayed->server.fd, &peer.any, &size) == 0 ||
        recv(relayed->server.fd, peeked, 1, MSG_PEEK) > 0) {
        smtp_tracker_begin(&relayed->smtp);
        flow_set_stage(flow, session_is_parked(flow) ? FLOW_RESUMING : FLOW_OPEN);
        flow->active_at = flow->since;
    } else if (errno != EAGAIN) {
        refuse_after_socket_error(flow);
    }
}

/* On the new connection of a parked session, await the greeting, and then replay the EHLO. */
static void resume_session(struct flow *flow) {
    struct relayed *relayed = flow->relayed;
    struct smtp_tracker *smtp = &relayed->smtp;

    if (smtp->awaited > 0) {
        return;
    }

    const bool is_accepted = smtp->code / 100 == 2;
    if (!is_accepted || smtp->is_lost) {
        smtp->reply.text[strcspn(smtp->reply.text, "\r\n")] = '\0';
        refuse_session(flow, smtp->reply.text);
    } else if (relayed->session == SESSION_PARKED && smtp->hello.length > 0) {
        relayed->session = SESSION_REPLAYED;
        smtp->awaited++;
        send_text(relayed->server.fd, smtp->hello.text);
    } else {
        relayed->session = SESSION_LIVE;
        flow_set_stage(flow, FLOW_OPEN);
    }
}

/* A parked flow asks for a slot like a new one, so clear the times from its last connection. */
static void forget_times_of_old_slot(struct flow *flow) {
    flow->look_at = 0;   /* its limits may be looked up at once */
    flow->excess_at = 0; /* it has no slot that is in excess */
    flow->paused_at = 0; /* no message of it waits for a rate limit */
}

/* When the program of a parked session sends a command, ask for a slot again. The relay answers
 * QUIT itself. Other commands wait for SWEEP_MS after parking, so that the waiter for which the
 * session was parked can get the slot first. */
static void reconnect_on_client_command(struct flow *flow) {
    enum { QUIT_LENGTH = sizeof "QUIT" - 1 };
    const ssize_t size = peek_socket_data(&flow->relayed->client);

    if (size >= QUIT_LENGTH && strncasecmp(peeked, "QUIT", QUIT_LENGTH) == 0) {
        send_text(flow->relayed->client.fd, "221 2.0.0 Bye\r\n");
        end_connection(flow);
    } else if (is_peek_ended(size)) {
        end_connection(flow);
    } else if (size > 0 && clock_ms() - flow->since >= SWEEP_MS) {
        forget_times_of_old_slot(flow);
        flow_set_stage(flow, FLOW_WAITING);
        admission_request_slot(flow);
    }
}

static void discard_client_data(struct flow *flow) {
    ssize_t size;
    while ((size = peek_socket_data(&flow->relayed->client)) > 0) {
        consume_socket_data(&flow->relayed->client, size, size);
    }
    if (is_peek_ended(size)) {
        flow_end(flow);
    }
}

/* Has the program closed its side while the flow waits or connects? If it has left data to
 * deliver, the flow goes on, unless its session is parked. This peeks at the client's socket. */
static bool check_if_program_gave_up(struct flow *flow, struct side *client) {
    if (!is_waiting_or_connecting(flow) || !client->hung_up) {
        return false;
    }
    return session_is_parked(flow) || peek_socket_data(client) <= 0;
}

/* A connection that has reached the receiver keeps its slot until the receiver has closed it. So
 * finish the connect even if the program has hung up, unless its session is parked. */
static bool should_finish_connect(const struct flow *flow, const struct side *client) {
    return !(client->hung_up && session_is_parked(flow));
}

/* Read from the side that comes first in this stage: the receiver while there is a connection to
 * it, and otherwise the program. */
static void read_first_side(struct flow *flow, enum flow_stage stage) {
    switch (stage) {
    case FLOW_RESUMING:
    case FLOW_OPEN:
    case FLOW_LEAVING:
        forward_from_server(flow);
        break;
    case FLOW_PARKED:
        reconnect_on_client_command(flow);
        break;
    case FLOW_ENDING:
        discard_client_data(flow);
        break;
    default:
        break;
    }
}

/* Send the receiver what is due, unless the flow has left `stage` because the receiver has closed.
 */
static void write_to_server(struct flow *flow, enum flow_stage stage) {
    if (stage == FLOW_RESUMING && flow->stage == FLOW_RESUMING) {
        resume_session(flow);
    } else if (stage == FLOW_OPEN && flow->stage == FLOW_OPEN) {
        forward_from_client(flow);
    }
}

/* Do all that is possible now. Each round does the work of the stage in which it has begun. If that
 * changes the stage, another round follows, because no new event will announce data that is
 * already there.
 *
 *   stage       the work of a round                            next stage
 *   WAITING     end it if the program has given up             ENDING
 *   CONNECTING  finish the connect, then as for WAITING        OPEN, RESUMING, ENDING
 *   RESUMING    read the receiver's replies, replay the EHLO   OPEN, LEAVING, ENDING
 *   OPEN        forward the replies, then the commands         LEAVING, ENDING
 *   LEAVING     read the receiver's last data                  PARKED, ENDING
 *   PARKED      ask for a slot at the program's next command   WAITING, CONNECTING, ENDING
 *   ENDING      discard the program's data                     GONE
 *
 * A flow that enters ENDING goes on to GONE at once if its program has already closed. */
static void advance_connection(struct flow *flow) {
    struct side *client = &flow->relayed->client;
    enum flow_stage round_stage = FLOW_GONE; /* a flow that is gone needs no round */

    while (round_stage != flow->stage) {
        round_stage = flow->stage;

        if (round_stage == FLOW_CONNECTING && should_finish_connect(flow, client)) {
            finish_connect(flow);
        }
        if (check_if_program_gave_up(flow, client)) {
            end_connection(flow);
        } else {
            read_first_side(flow, round_stage);
        }
        write_to_server(flow, round_stage);
    }
}

static void on_socket_event(struct watcher *self, uint32_t events) {
    struct side *side = caa_container_of(self, struct side, watcher);

    if (events != EPOLLOUT) {
        side->has_data = true;
    }
    if ((events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR)) != 0) {
        side->hung_up = true;
    }
    if ((events & EPOLLERR) != 0) {
        side->is_reset = true;
    }

    advance_connection(side->flow);
}

/* ---- new connections ---- */

/* Fill in a path that has the program's address. @return false: the firewall has not led it here */
static bool read_original_destination(int fd, struct path *path) {
    struct tuple *tuple = &path->tuple;
    const int family = tuple->from.any.sa_family;
    union address local = {0};
    struct tracked entry;
    socklen_t size = sizeof local;
    socklen_t to_size = address_size(&tuple->from);
    const int level = family == AF_INET ? IPPROTO_IP : IPPROTO_IPV6;

    if (getsockname(fd, &local.any, &size) != 0 ||
        getsockopt(fd, level, ORIGINAL_ADDRESS, &tuple->to, &to_size) != 0) {
        return false;
    }
    if (ip_port(&tuple->to.any) == settings.listen) { /* it has connected to the relay directly */
        return false;
    }

    path->outer = tuple->from;
    path->is_local = ip_is_loopback(&local.any);
    if (!path->is_local) { /* receivers see the address that the gate connects from */
        const int probe = socket(family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
        if (connect(probe, &tuple->to.any, address_size(&tuple->to)) == 0) {
            (void)getsockname(probe, &path->outer.any, &(socklen_t){sizeof path->outer});
        }
        (void)close(probe);
    } else if (conntrack_find(&(struct tuple){.from = local, .to = tuple->from}, /* zone = */ 0,
                              &entry)) {
        /* The firewall may have changed the source port. */
        tuple->from.v4.sin_port = entry.tuple.from.v4.sin_port;
    }
    return true;
}

static void begin_connection(int fd, const struct path *path) {
    const struct flow initial = flow_init_for_network_path(path);
    struct flow *flow = flow_add(&initial);
    if (flow == NULL) {
        flow_log_end(&initial, TOO_MANY_FLOWS);
        send_421(fd, &initial, STATUS_NOT_ACCEPTING, TOO_MANY_FLOWS);
        (void)close(fd);
        return;
    }

    flow->relayed->server.fd = -1;
    if (add_side_to_epoll(flow, &flow->relayed->client, fd)) {
        flow->slot_owner = slot_owner_find(path);
        admission_request_slot(flow);
    } else {
        flow_end(flow);
    }
}

static void accept_connections(int listener) {
    enum { AT_ONCE = 64 };
    for (int i = 0; i < AT_ONCE; i++) {
        struct path path = {0};
        socklen_t size = sizeof path.tuple.from;
        const int fd = accept4(listener, &path.tuple.from.any, &size, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd < 0) {
            return;
        }

        if (read_original_destination(fd, &path)) {
            begin_connection(fd, &path);
        } else {
            (void)close(fd);
        }
    }
}

/* ---- time ---- */

static void check_open_connection(struct flow *flow, int64_t now) {
    struct relayed *relayed = flow->relayed;

    (void)counting_refresh_limits(flow);
    if (relayed->client.is_reset) {
        reset_server_on_close(flow);
        flow_end(flow);
    } else if (is_stopping && eviction_flow_is_idle(flow, now)) {
        (void)close_idle_connection(flow, GATE_ENDS);
    }
}

/* Close a connection that has been in its stage for too long. */
static void check_stage_timeout(struct flow *flow, int64_t age_ms, bool awaits_reply) {
    if (flow->stage == FLOW_CONNECTING || flow->stage == FLOW_RESUMING) {
        if (age_ms >= CONNECT_MS) {
            refuse_connection(flow, STATUS_NO_ANSWER, strerror(ETIMEDOUT));
        }
    } else if (flow->stage == FLOW_LEAVING) {
        const int64_t timeout_ms = awaits_reply ? REPLY_MS : CLOSE_MS;
        if (session_is_parked(flow) && age_ms >= CLOSE_MS) {
            close_server(flow, FLOW_PARKED);
        } else if (age_ms >= timeout_ms) {
            end_connection(flow);
        }
    } else if (flow->stage == FLOW_PARKED && age_ms >= PARKED_MS) {
        end_connection(flow);
    } else if (flow->stage == FLOW_ENDING && age_ms >= CLOSE_MS) {
        flow_end(flow);
    }
}

static void check_connection(struct flow *flow, int64_t now) {
    const struct relayed *relayed = flow->relayed;
    const int64_t age_ms = now - flow->since;
    const bool awaits_reply =
        relayed->session == SESSION_LIVE && !relayed->smtp.is_lost && relayed->smtp.awaited > 0;

    if (flow->stage == FLOW_OPEN) {
        check_open_connection(flow, now);
    } else {
        check_stage_timeout(flow, age_ms, awaits_reply);
    }
    advance_connection(flow);
}

/* ---- start and stop ---- */

struct listener {
    struct watcher watcher; /* its entry in the event loop; must be the first field */
    int fd;
};

static void on_listener_ready(struct watcher *self, uint32_t events) {
    (void)events;
    accept_connections(((const struct listener *)self)->fd);
}

/* Containers reach the relay at the address of their network's interface, so it listens on all.
 * @return false, after a message */
static bool open_relay_listener(struct listener *listener, int family) {
    const int yes = 1;
    const int segment_bytes = GATE_SEGMENT_BYTES; /* see shm/monitor/gate_state.h */
    union address any_address = {
        .v6 = {.sin6_family = (sa_family_t)family, .sin6_port = htons((uint16_t)settings.listen)}};

    const int fd = socket(family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    *listener = (struct listener){.watcher = {on_listener_ready}, .fd = fd};
    if (fd < 0 && errno == EAFNOSUPPORT) {
        return true;
    }

    (void)setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &yes, sizeof yes);
    if (!set_relay_socket_options(fd) ||
        setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) != 0 ||
        setsockopt(fd, IPPROTO_TCP, TCP_MAXSEG, &segment_bytes, sizeof segment_bytes) != 0 ||
        bind(fd, &any_address.any, address_size(&any_address)) != 0 || listen(fd, SOMAXCONN) != 0 ||
        !gate_watch_fd(fd, EPOLLIN, &listener->watcher)) {
        service_log(
            "cannot listen on port %d: %s; if no other gate runs, choose a port with --listen",
            (int)settings.listen, strerror(errno));
        return false;
    }
    return true;
}

/* Each relayed connection needs two descriptors. */
static void raise_connection_limit(void) {
    enum { OTHER_FDS = 64 };
    const uint64_t files = service_raise_fd_limit();
    const uint64_t connections = files > OTHER_FDS ? (files - OTHER_FDS) / 2 : 0;
    flows_max = (size_t)MIN(connections, FLOWS_MAX);
}

static bool start_relay(void) {
    static struct listener v4, v6;
    raise_connection_limit();
    return open_relay_listener(&v4, AF_INET) && open_relay_listener(&v6, AF_INET6);
}

static bool any_connection_is_busy(void) {
    const struct flow *flow;
    cds_list_for_each_entry(flow, &flows, place) {
        if (has_or_awaits_slot(flow)) {
            return true;
        }
    }
    return false;
}

/* Handle events until no connection is busy, for at most this time. */
static void finish_busy_connections(int64_t for_ms) {
    const int64_t end = clock_ms() + for_ms;

    while (any_connection_is_busy() && clock_ms() < end) {
        gate_handle_events(SWEEP_MS);
        flows_sweep();
    }
}

/* End all connections, within CLOSE_MS. */
static void end_all_connections(void) {
    struct flow *flow;
    cds_list_for_each_entry(flow, &flows, place) {
        if (flow->stage == FLOW_RESUMING || flow->stage == FLOW_OPEN) {
            refuse_session(flow, GATE_ENDS);
        } else if (flow->stage == FLOW_LEAVING && session_is_parked(flow)) {
            /* When the receiver has closed, this flow must end instead of becoming FLOW_PARKED.
             * Its program gets no 421, and only sees the end of the connection. */
            flow->relayed->session = SESSION_CLOSED;
        } else if (is_waiting_or_connecting(flow) || flow->stage == FLOW_PARKED) {
            refuse_waiting_connection(flow, GATE_ENDS);
        }
    }
}

static void stop_relay(bool is_off) {
    enum { FINISH_MS = 10000 };
    (void)is_off;

    is_stopping = true;
    firewall_hold_new_connections();
    finish_busy_connections(FINISH_MS);

    end_all_connections();
    finish_busy_connections(CLOSE_MS + SWEEP_MS);
}

const struct mode relay_mode = {.start = start_relay,
                                .stop = stop_relay,
                                .part_size = sizeof(struct relayed),
                                .admitted = connect_server,
                                .refuse = refuse_waiting_connection,
                                .check = check_connection,
                                .phase = connection_phase,
                                .close_idle = close_idle_connection,
                                .cut = abort_connection_with_reset,
                                .ended = close_both_sides};
