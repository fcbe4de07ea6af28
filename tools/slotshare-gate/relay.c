/* SPDX-License-Identifier: MIT */
/* The relay mode (--relay), a transparent TCP proxy. A relayed connection has two sides: the client
 * is the program that connected to the gate, and the server is the receiver.
 *
 * The relay has no buffers. It peeks at the data in one socket, sends it to the other, and consumes
 * only what that has accepted, so TCP's own flow control reaches from end to end. Events are
 * edge-triggered, so each side remembers whether it has data. */
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <urcu/compiler.h>
#include <urcu/list.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "shm/system/clock.h"
#include "tools/lib/safe_call.h"
#include "tools/slotshare-gate/conntrack.h"
#include "tools/slotshare-gate/gate.h"
#include "tools/slotshare-gate/smtp_tracker.h"

enum {
    ORIGINAL_ADDRESS = 80, /* netfilter's socket option, for IPv4 and IPv6 */
    CONNECT_MS = 20000,
    REPLY_MS = 30000,   /* for a reply to a program that has closed its side */
    LOST_MS = 30000,    /* for connections with slots of a lost segment */
    PARKED_MS = 600000, /* longer than receivers wait for a command */
    TURN_MS = 5000,     /* a program that sends all the time keeps a wanted slot for so long */
    LOOK_MS = 1000,     /* between two questions of a relayed connection about its limits */
    EARLY_MS = 300      /* before the deadline of a slot in excess */
};

enum stage {
    PENDING,    /* it needs a slot, and cannot request one now */
    QUEUED,     /* it waits for a slot */
    CONNECTING, /* to the receiver */
    RESUMING,   /* after PARKED: it repeats the beginning of the conversation */
    OPEN,
    LEAVING, /* the gate has closed its side, and waits until the receiver has, too */
    PARKED,  /* the program is idle, and has no connection to the receiver without knowing it */
    ENDING,  /* the gate waits until the program has read the last reply */
    GONE
};

struct side {
    struct watcher watcher;
    struct relayed *relayed;
    int fd;
    bool has_data, hung_up, is_reset;
};

struct relayed {
    struct cds_list_head place;
    struct side client, server; /* the program, and the receiver */
    enum stage stage;
    int64_t since;     /* when the stage began, in ms */
    int64_t needs_at;  /* since when it needs a slot, or capacity for a message */
    int64_t active_at; /* when data was last passed on */
    int64_t look_at;   /* when to ask about its limits again */
    union address from, to;
    bool is_local;         /* not from a container */
    bool has_slot;         /* of the gate */
    bool has_ended;        /* the program sends no more */
    bool is_parked;        /* from the moment when it is parked until the conversation is resumed */
    bool is_mute;          /* the program gets no more data of the receiver */
    bool is_greeted;       /* while it resumes, `hello` was sent */
    bool must_yield;       /* others need its slot */
    bool is_paused;        /* a message waits for capacity in a rate limit */
    bool is_counted;       /* the next message */
    bool needs_recipients; /* a limit counts them, so messages are counted at STEP_TEXT */
    bool has_message_limit; /* and `status` has not been told that it cannot be kept */
    bool borrows;           /* it uses a slot of `slot_owner` */
    pid_t slot_owner;       /* the process that has the connection and own slots; 0: none */
    int reports;            /* since the program has sent */
    int doubts;             /* looks in a row at which `slot_owner` had too few slots */
    int result;             /* of its last request */
    slotshare_slot slot;
    char binding[SLOTSHARE_BINDING_MAX + 1];
    struct names names;
    struct smtp_tracker smtp;
};

static CDS_LIST_HEAD(relays); /* the oldest first */
static size_t relayed_count;
static pid_t last_asker; /* that had no slot to spare in this sweep */
static char chunk[128 * 1024];
static struct slotshare_explanation why;
static const char no_slot[] = "no slot is free, try again later";

static void set_stage(struct relayed *relayed, enum stage stage) {
    relayed->stage = stage;
    relayed->since = clock_ms();
}

static struct slotshare_connection connection_names(const struct relayed *relayed) {
    return (struct slotshare_connection){relayed->binding, relayed->names.domain,
                                         relayed->names.host};
}

/* ---- ending ---- */

static void close_side(struct side *side) {
    if (side->fd >= 0) {
        gate_unwatch_fd(side->fd);
        (void)close(side->fd);
    }
    side->fd = -1;
    side->has_data = side->hung_up = false;
}

/* Close the connection to the receiver, and release its slot. */
static void close_server(struct relayed *relayed) {
    close_side(&relayed->server);
    if (relayed->stage == QUEUED) {
        (void)slotshare_queue_cancel(gate_segment.queue, relayed);
        gate_segment.uses--;
    }
    if (relayed->has_slot) {
        (void)slotshare_release(gate_segment.handle, relayed->slot);
        gate_segment.uses--;
    }
    relayed->has_slot = relayed->borrows = relayed->must_yield = relayed->is_paused = false;
}

/* A socket that is closed with unread data is reset, which can destroy the last reply. */
static void end_connection(struct relayed *relayed) {
    close_server(relayed);
    const bool lingers = !relayed->has_ended && shutdown(relayed->client.fd, SHUT_WR) == 0;
    if (!lingers) {
        close_side(&relayed->client);
    }
    set_stage(relayed, lingers ? ENDING : GONE);
}

static void send_text(const struct side *side, const char *text) {
    (void)send(side->fd, text, strlen(text), MSG_NOSIGNAL);
}

/* Tell the program why its connection ends, unless that is encrypted. Log it, once per second. */
static void send_refusal(struct relayed *relayed, const char *code, const char *reason) {
    enum { QUIET_MS = 1000 };
    static int64_t quiet_until;
    char text[512];
    (void)snprintf(text, sizeof text, "421 %s slotshare: %.150s: %.300s\r\n", code,
                   relayed->names.host, reason);
    if (!relayed->smtp.in_tls) {
        send_text(&relayed->client, text);
    }
    if (clock_ms() >= quiet_until) {
        quiet_until = clock_ms() + QUIET_MS;
        service_log("%s to %s: %s", relayed->binding, relayed->names.host, reason);
    }
}

static void refuse_connection(struct relayed *relayed, const char *code, const char *reason) {
    send_refusal(relayed, code, reason);
    end_connection(relayed);
}

static void half_close_server(struct relayed *relayed) {
    (void)shutdown(relayed->server.fd, SHUT_WR);
    set_stage(relayed, LEAVING);
}

/* End the connection to the receiver, although the program has not. If possible, the program does
 * not notice that. */
static void interrupt_connection(struct relayed *relayed, const char *reason) {
    if (smtp_phase(&relayed->smtp) == SMTP_IDLE) {
        send_text(&relayed->server, "QUIT\r\n");
    }
    relayed->is_parked =
        reason == NULL && relayed->stage == OPEN && smtp_tracker_can_reconnect(&relayed->smtp);
    relayed->is_mute = true;
    if (!relayed->is_parked) {
        send_refusal(relayed, "4.4.2",
                     reason != NULL ? reason : "others need this idle connection");
    }
    half_close_server(relayed);
}

/* ---- slots ---- */

static void on_socket_event(struct watcher *self, uint32_t events);

static bool add_side_to_epoll(struct relayed *relayed, struct side *side, int fd) {
    *side = (struct side){.watcher = {on_socket_event}, .relayed = relayed, .fd = fd};
    return gate_watch_fd(fd, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, &side->watcher);
}

static bool set_relay_socket_options(int fd) {
    const int yes = 1, room = 64 * 1024; /* a program must feel a slow receiver */
    return setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes) == 0 &&
           setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &room, sizeof room) == 0 &&
           setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &room, sizeof room) == 0 &&
           setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &yes, sizeof yes) == 0;
}

static void connect_server(struct relayed *relayed) {
    const int yes = 1, mark = GATE_MARK;
    union address from = relayed->from;
    from.v4.sin_port = 0;
    const int fd = socket(relayed->to.any.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    relayed->server.fd = fd;
    set_stage(relayed, CONNECTING);
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_MARK, &mark, sizeof mark) != 0 ||
        setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &yes, sizeof yes) != 0 ||
        setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &yes, sizeof yes) != 0 ||
        (relayed->is_local && bind(fd, &from.any, address_size(&from)) != 0) ||
        (connect(fd, &relayed->to.any, address_size(&relayed->to)) != 0 && errno != EINPROGRESS) ||
        !set_relay_socket_options(fd) || !add_side_to_epoll(relayed, &relayed->server, fd)) {
        refuse_connection(relayed, "4.4.1", strerror(errno));
    }
}

/* Return how many slots of this relayed connection's process no connection uses; negative: so many
 * are missing.
 * @param with_ended  also count connections that only the program has closed */
static int64_t count_unused_slots(const struct relayed *relayed, bool with_ended) {
    int64_t spare = slot_owner_count_slots(gate_segment.handle, relayed->slot_owner);
    const struct relayed *other;
    cds_list_for_each_entry(other, &relays, place) {
        /* NOLINTNEXTLINE(clang-analyzer-unix.Malloc): it does not understand cds_list_del() */
        spare -= other->slot_owner == relayed->slot_owner && other->borrows &&
                 (with_ended || !other->has_ended);
    }
    return spare;
}

static void apply_acquire_result(struct relayed *relayed, int result) {
    relayed->result = result;
    relayed->has_slot = result == SLOTSHARE_OK;
    gate_segment.uses += relayed->has_slot;
    gate_segment_note_result(result);
    if (relayed->has_slot) {
        connect_server(relayed);
    } else {
        set_stage(relayed, PENDING);
    }
}

static void use_slot_held_by_program(struct relayed *relayed) {
    if (relayed->slot_owner != 0 && count_unused_slots(relayed, true) > 0) {
        close_server(relayed);
        relayed->borrows = true;
        connect_server(relayed);
    }
}

/* Fill `why`, and note whether its limits count messages or recipients. */
static void look_up_limits(struct relayed *relayed) {
    const struct slotshare_connection to = connection_names(relayed);
    const bool is_known = slotshare_explain(gate_segment.handle, &to, &why) == SLOTSHARE_OK;
    relayed->has_message_limit = is_known && has_limit_of_kind(&why, conf_counts_messages);
    relayed->needs_recipients = is_known && has_limit_of_kind(&why, conf_counts_recipients);
}

/* Acquire a slot, or wait in the queue. If possible, count the first message with it, because then
 * a message that waits for a rate limit has no connection. */
static void acquire_or_enqueue(struct relayed *relayed) {
    const struct slotshare_connection to = connection_names(relayed);
    look_up_limits(relayed);
    const bool is_alone = relayed->needs_recipients;
    if (is_alone && find_rate_beyond_timeout(&why, settings.wait_ms) != NULL) {
        refuse_connection(relayed, "4.3.2", no_slot);
        return;
    }
    apply_acquire_result(
        relayed, is_alone
                     ? slotshare_acquire(gate_segment.handle, &to, &relayed->slot)
                     : slotshare_acquire_for(gate_segment.handle, &to, 1, &relayed->slot, 0, -1));
    if (relayed->result == SLOTSHARE_FULL &&
        (is_alone
             ? slotshare_queue_add(gate_segment.queue, &to, relayed, -1)
             : slotshare_queue_add_for(gate_segment.queue, &to, 1, relayed, -1)) == SLOTSHARE_OK) {
        gate_segment.uses++;
        set_stage(relayed, QUEUED);
    }
}

static void request_slot(struct relayed *relayed) {
    relayed->result = gate_segment.result;
    if (gate_segment.result == SLOTSHARE_ENOSEGMENT) {
        connect_server(relayed); /* there are no limits */
    }
    if (gate_segment.result != SLOTSHARE_OK) {
        return;
    }
    use_slot_held_by_program(relayed);
    if (relayed->stage == PENDING &&
        (relayed->is_parked || reverse_names_choose(gate_segment.handle, relayed->binding,
                                                    &relayed->to, &relayed->names))) {
        acquire_or_enqueue(relayed);
    }
}

static void begin_to_wait_for_slot(struct relayed *relayed) {
    relayed->needs_at = relayed->look_at = clock_ms();
    set_stage(relayed, PENDING);
    request_slot(relayed);
}

/* ---- data ---- */

/* Look at the data of a side. @return its size; 0: there is none now; -1: the side has ended */
static ssize_t peek_socket_data(struct side *side) {
    const ssize_t size = side->has_data ? recv(side->fd, chunk, sizeof chunk, MSG_PEEK) : -1;
    if (size < 0 && (!side->has_data || errno == EAGAIN)) {
        side->has_data = false;
        return 0;
    }
    return size > 0 ? size : -1;
}

/* Remove `used` of the `size` bytes that peek_socket_data() has found. */
static void consume_socket_data(struct side *side, ssize_t used, ssize_t size) {
    (void)recv(side->fd, chunk, (size_t)used, MSG_TRUNC);
    side->has_data = used < size || size == sizeof chunk || side->hung_up;
    side->relayed->active_at = clock_ms();
}

/* @return the bytes that the side has taken, or would have; 0: it has no room */
static ssize_t forward_data(const struct side *to, ssize_t size) {
    const ssize_t sent = send(to->fd, chunk, (size_t)size, MSG_NOSIGNAL);
    return sent >= 0 ? sent : errno == EAGAIN ? 0 : size; /* reading finds that it has ended */
}

static void report_reply(void *arg, const char *line) {
    enum { MOST = 200 }; /* because each costs time, and a reply can be endless */
    struct relayed *relayed = arg;
    if (relayed->has_slot && relayed->reports < MOST) {
        relayed->reports++;
        (void)slotshare_report(gate_segment.handle, relayed->slot, line);
    }
}

static void report_if_messages_are_uncountable(struct relayed *relayed) {
    if (relayed->smtp.is_lost && relayed->has_message_limit && relayed->has_slot) {
        const struct slotshare_connection connection = connection_names(relayed);
        relayed->has_message_limit = false;
        if (slotshare_explain(gate_segment.handle, &connection, &why) == SLOTSHARE_OK) {
            status_note_uncounted_messages(&why, false);
        }
    }
}

static void forward_from_server(struct relayed *relayed) {
    ssize_t size;
    while ((size = peek_socket_data(&relayed->server)) > 0) {
        const ssize_t used = relayed->is_mute ? size : forward_data(&relayed->client, size);
        if (used == 0) {
            return;
        }
        smtp_tracker_on_reply(&relayed->smtp, chunk, (size_t)used, report_reply, relayed);
        report_if_messages_are_uncountable(relayed);
        consume_socket_data(&relayed->server, used, size);
    }
    if (size < 0 && relayed->stage == RESUMING) {
        refuse_connection(relayed, "4.4.2", "the receiver has closed a new connection");
    } else if (size < 0 && relayed->is_parked) {
        close_server(relayed);
        set_stage(relayed, PARKED);
    } else if (size < 0) {
        end_connection(relayed);
    }
}

/* Count a message, unless a limit has no capacity for it. */
static bool count_message(struct relayed *relayed) {
    const unsigned recipients =
        clamp_recipient_count(relayed->needs_recipients ? relayed->smtp.recipients : 0);
    const int result = slotshare_message_for(gate_segment.handle, relayed->slot, recipients, NULL);
    char reason[256];
    relayed->needs_at = relayed->is_paused ? relayed->needs_at : clock_ms();
    relayed->is_counted = result == SLOTSHARE_OK;
    relayed->is_paused = !relayed->is_counted;
    if (result == SLOTSHARE_ERECIPIENTS) {
        explain_too_many_recipients(gate_segment.handle, reason, sizeof reason);
        interrupt_connection(relayed, reason);
    }
    return relayed->is_counted;
}

/* Can the program make this step now? */
static bool limits_admit_smtp_command(struct relayed *relayed, enum smtp_step step) {
    const bool is_further = step == STEP_MAIL && relayed->smtp.messages > 0;
    if (!relayed->has_slot || relayed->is_counted) {
        return true;
    }
    if (is_further && relayed->must_yield && smtp_tracker_can_reconnect(&relayed->smtp)) {
        interrupt_connection(relayed, NULL);
        return false;
    }
    return (relayed->needs_recipients ? step != STEP_TEXT : !is_further) || count_message(relayed);
}

static void forward_from_client(struct relayed *relayed) {
    ssize_t size;
    while ((size = peek_socket_data(&relayed->client)) > 0) {
        if (!limits_admit_smtp_command(
                relayed, smtp_tracker_classify_command(&relayed->smtp, chunk, (size_t)size))) {
            return;
        }
        struct smtp_tracker after = relayed->smtp;
        const ssize_t part = (ssize_t)smtp_tracker_on_command(&after, chunk, (size_t)size);
        const ssize_t used = forward_data(&relayed->server, part);
        if (used == 0) {
            return;
        }
        if (used == part) {
            relayed->smtp = after;
        } else {
            (void)smtp_tracker_on_command(&relayed->smtp, chunk, (size_t)used);
        }
        relayed->is_counted = false;
        relayed->reports = 0;
        consume_socket_data(&relayed->client, used, size);
    }
    if (size < 0) {
        relayed->has_ended = true;
        half_close_server(relayed);
    }
}

/* ---- stages ---- */

static void finish_connect(struct relayed *relayed) {
    union address peer;
    socklen_t size = sizeof peer;
    if (getpeername(relayed->server.fd, &peer.any, &size) == 0 ||
        recv(relayed->server.fd, chunk, 1, MSG_PEEK) > 0) { /* a refusal, and then a reset */
        smtp_tracker_begin(&relayed->smtp);
        relayed->is_mute = relayed->is_parked;
        relayed->is_greeted = relayed->smtp.hello.length == 0;
        relayed->active_at = relayed->look_at = clock_ms();
        set_stage(relayed, relayed->is_parked ? RESUMING : OPEN);
    } else if (errno != EAGAIN) {
        refuse_connection(relayed, "4.4.1", strerror(errno));
    }
}

static void resume_session(struct relayed *relayed) {
    struct smtp_tracker *smtp = &relayed->smtp;
    if (smtp->awaited > 0) {
        return;
    }
    if (smtp->code / 100 != 2 || smtp->is_lost) {
        smtp->reply.text[strcspn(smtp->reply.text, "\r\n")] = '\0';
        interrupt_connection(relayed, smtp->reply.text);
    } else if (!relayed->is_greeted) {
        relayed->is_greeted = true;
        smtp->awaited++;
        send_text(&relayed->server, smtp->hello.text);
    } else {
        relayed->is_parked = relayed->is_mute = false;
        set_stage(relayed, OPEN);
    }
}

static void reconnect_on_client_command(struct relayed *relayed) {
    const ssize_t size = peek_socket_data(&relayed->client);
    if (size >= 4 && strncasecmp(chunk, "QUIT", 4) == 0) {
        send_text(&relayed->client, "221 2.0.0 Bye\r\n");
        end_connection(relayed);
    } else if (size < 0) {
        end_connection(relayed);
    } else if (size > 0) {
        begin_to_wait_for_slot(relayed);
    }
}

static void discard_client_data(struct relayed *relayed) {
    ssize_t size;
    while ((size = peek_socket_data(&relayed->client)) > 0) {
        consume_socket_data(&relayed->client, size, size);
    }
    if (size < 0) {
        relayed->has_ended = true;
        end_connection(relayed);
    }
}

/* Do all that is possible now. */
static void advance_connection(struct relayed *relayed) {
    for (enum stage stage = GONE; stage != relayed->stage;) {
        stage = relayed->stage;
        if (stage <= CONNECTING && relayed->client.hung_up &&
            (relayed->is_parked || peek_socket_data(&relayed->client) <= 0)) {
            end_connection(relayed); /* the program has given up */
        } else if (stage == CONNECTING) {
            finish_connect(relayed);
        } else if (stage == RESUMING || stage == OPEN || stage == LEAVING) {
            forward_from_server(relayed);
        } else if (stage == PARKED) {
            reconnect_on_client_command(relayed);
        } else if (stage == ENDING) {
            discard_client_data(relayed);
        }
        if (stage == RESUMING && relayed->stage == RESUMING) {
            resume_session(relayed);
        } else if (stage == OPEN && relayed->stage == OPEN) {
            forward_from_client(relayed);
        }
    }
}

static void on_socket_event(struct watcher *self, uint32_t events) {
    struct side *side = caa_container_of(self, struct side, watcher);
    side->has_data = side->has_data || events != EPOLLOUT;
    side->hung_up = side->hung_up || (events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR)) != 0;
    side->is_reset = side->is_reset || (events & EPOLLERR) != 0;
    advance_connection(side->relayed);
}

static void fetch_granted_slots(struct watcher *self, uint32_t events) {
    struct slotshare_ready ready;
    (void)self;
    (void)events;
    while (slotshare_queue_next(gate_segment.queue, &ready) == SLOTSHARE_OK) {
        struct relayed *relayed = ready.cookie;
        relayed->slot = ready.slot;
        gate_segment.uses--;
        apply_acquire_result(relayed, ready.result);
        advance_connection(relayed);
    }
}

/* ---- new connections ---- */

static void choose_binding(struct relayed *relayed) {
    union address from = relayed->from;
    if (!relayed->is_local) { /* receivers see the address that the gate connects from */
        const int fd = socket(relayed->to.any.sa_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
        if (connect(fd, &relayed->to.any, address_size(&relayed->to)) == 0) {
            (void)getsockname(fd, &from.any, &(socklen_t){sizeof from});
        }
        (void)close(fd);
    }
    gate_binding_of_address(&from, relayed->binding);
}

/* The firewall can have changed the port of the program's socket. */
static pid_t find_slot_owner(const struct relayed *relayed, const union address *local) {
    struct tuple tuple = {relayed->from, relayed->to};
    struct tracked entry;
    if (conntrack_find(&(struct tuple){*local, relayed->from}, 0, &entry)) {
        tuple.from.v4.sin_port = entry.tuple.from.v4.sin_port;
    }
    return slot_owner_find(gate_segment.handle, &tuple, 0);
}

/* @return false: the firewall has not led it here */
static bool begin_connection(struct relayed *relayed, int fd) {
    const int family = relayed->from.any.sa_family;
    union address local = {0};
    socklen_t size = sizeof local, to_size = address_size(&relayed->from);
    if (getsockname(fd, &local.any, &size) != 0 ||
        getsockopt(fd, family == AF_INET ? IPPROTO_IP : IPPROTO_IPV6, ORIGINAL_ADDRESS,
                   &relayed->to, &to_size) != 0 ||
        ip_port(&relayed->to.any) == settings.listen ||
        !add_side_to_epoll(relayed, &relayed->client, fd)) {
        return false;
    }
    relayed->server.fd = -1;
    relayed->is_local = ip_is_loopback(&local.any);
    if (relayed->is_local && gate_segment.result == SLOTSHARE_OK) {
        relayed->slot_owner = find_slot_owner(relayed, &local);
    }
    choose_binding(relayed);
    (void)inet_ntop(family, ip_bytes(&relayed->to.any), relayed->names.host, NAME_BYTES);
    smtp_tracker_begin(&relayed->smtp);
    return true;
}

/* most: how many relayed connections the relay can have */
static void accept_relayed_connections(int listener, size_t most) {
    enum { AT_ONCE = 64 };
    for (int i = 0; i < AT_ONCE; i++) {
        struct relayed *relayed = calloc(1, sizeof *relayed);
        socklen_t size = sizeof relayed->from;
        const int fd = relayed != NULL ? accept4(listener, &relayed->from.any, &size,
                                                 SOCK_NONBLOCK | SOCK_CLOEXEC)
                                       : -1;
        if (fd < 0) {
            free(relayed);
            return;
        }
        const bool is_led = begin_connection(relayed, fd);
        if (is_led && relayed_count < most) {
            relayed_count++;
            cds_list_add_tail(&relayed->place, &relays);
            begin_to_wait_for_slot(relayed);
            continue;
        }
        if (is_led) {
            send_refusal(relayed, "4.3.2",
                         "too many connections wait at the gate, try again later");
        }
        gate_unwatch_fd(fd);
        (void)close(fd);
        free(relayed);
    }
}

/* ---- time ---- */

/* When a relayed connection of the gate last waited for a counter, by the hash of its name. The
 * segment shows only the oldest request of a queue. */
static int64_t *last_wait_time_of_counter(const struct slotshare_limit *limit) {
    enum { COUNTERS = 8192 };
    static int64_t at[COUNTERS];
    return &at[XXH3_64bits(limit->counter, strlen(limit->counter)) % COUNTERS];
}

/* Fill `why`, if it is time for that. */
static bool refresh_limits(struct relayed *relayed, int64_t now) {
    const struct slotshare_connection connection = connection_names(relayed);
    if (now < relayed->look_at) {
        return false;
    }
    relayed->look_at = now + LOOK_MS;
    return slotshare_explain(gate_segment.handle, &connection, &why) == SLOTSHARE_OK;
}

static void check_waiting_connection(struct relayed *relayed, int64_t now) {
    int64_t left_ms = relayed->needs_at + settings.wait_ms - now;
    if (relayed->stage == QUEUED && gate_segment.result != SLOTSHARE_OK) {
        close_server(relayed);
        set_stage(relayed, PENDING);
    }
    if (relayed->stage == PENDING) {
        request_slot(relayed);
    } else if (relayed->slot_owner != last_asker) {
        use_slot_held_by_program(relayed);
        last_asker = relayed->stage == QUEUED ? relayed->slot_owner : 0;
    }
    if (relayed->stage == QUEUED && left_ms > 0 && refresh_limits(relayed, now)) {
        left_ms = find_rate_beyond_timeout(&why, left_ms) != NULL ? 0 : left_ms;
        for (uint32_t i = 0; i < why.count; i++) {
            if (!why.counter[i].would_admit) {
                *last_wait_time_of_counter(&why.counter[i]) = now;
                left_ms = why.counter[i].limit == 0 ? 0 : left_ms;
            }
        }
    }
    if (relayed->stage <= QUEUED && left_ms <= 0) {
        refuse_connection(relayed, "4.3.2",
                          relayed->result >= SLOTSHARE_OK ? no_slot
                          : relayed->result == gate_segment.result
                              ? gate_segment.reason
                              : slotshare_strerror(relayed->result));
    }
}

/* A wait before the relayed connection was opened can be its own. */
static bool slot_is_wanted_by_waiter(const struct relayed *relayed, int64_t now) {
    const int64_t recent = now - LOOK_MS - LOOK_MS / 2;
    const int64_t after = relayed->since > recent ? relayed->since : recent;
    for (uint32_t i = 0; i < why.count; i++) {
        const struct slotshare_limit *limit = &why.counter[i];
        if (limit->seconds == 0 && !limit->would_admit &&
            (limit->waiting > 0 || *last_wait_time_of_counter(limit) > after)) {
            return true;
        }
    }
    return false;
}

/* The less the gate knows, the longer it waits, because the program may be preparing a message. */
static bool connection_is_idle(const struct relayed *relayed, int64_t now) {
    static const int times[] = {[SMTP_IDLE] = 1, [SMTP_UNKNOWN] = 5, [SMTP_IN_MAIL] = 30};
    const enum smtp_phase phase = smtp_phase(&relayed->smtp);
    return phase != SMTP_BUSY && !relayed->server.has_data &&
           (!relayed->client.has_data || relayed->is_paused) &&
           now - relayed->active_at >= times[phase] * settings.idle_ms;
}

/* Return the time until the connection must be closed, in ms. INT64_MAX: no such time is known
 * @param is_excess  set to whether it should end before */
static int64_t ms_until_forced_close(struct relayed *relayed, int64_t now, bool *is_excess) {
    uint64_t deadline = UINT64_MAX;
    *is_excess = true;
    if (relayed->has_slot && gate_segment.result != SLOTSHARE_OK) {
        return gate_segment.failed_at + LOST_MS - now;
    }
    if (relayed->borrows && !relayed->has_ended && gate_segment.result == SLOTSHARE_OK &&
        now >= relayed->look_at) {
        relayed->look_at = now + LOOK_MS;
        /* Twice, because the gate may not know yet that another connection has ended. */
        relayed->doubts = count_unused_slots(relayed, false) < 0 ? relayed->doubts + 1 : 0;
        if (relayed->doubts > 1) {
            return 0;
        }
    }
    *is_excess = relayed->has_slot && slotshare_excess(gate_segment.handle, relayed->slot,
                                                       &deadline) == SLOTSHARE_EXCESS;
    return *is_excess && deadline != UINT64_MAX
               ? (int64_t)deadline - clock_read_ms(CLOCK_BOOTTIME) - EARLY_MS
               : INT64_MAX;
}

static void sweep_open_connection(struct relayed *relayed, int64_t now, bool must_end) {
    const bool idle = connection_is_idle(relayed, now);
    const bool has_had_turn =
        now - relayed->since >= TURN_MS && !relayed->smtp.is_unique && !relayed->smtp.is_lost;
    if (relayed->has_slot && (idle || has_had_turn) && refresh_limits(relayed, now)) {
        relayed->must_yield = slot_is_wanted_by_waiter(relayed, now);
        must_end = must_end || relayed->must_yield;
    }
    relayed->must_yield = relayed->must_yield || must_end;
    if (relayed->is_paused && now - relayed->needs_at >= settings.wait_ms) {
        interrupt_connection(relayed,
                             "a limit for messages or recipients is exhausted, try again later");
    } else if (must_end && idle) {
        interrupt_connection(relayed, NULL);
    }
}

/* Return how long a relayed connection can stay in its stage, in ms. */
static int64_t stage_timeout_ms(const struct relayed *relayed) {
    const bool awaits_reply =
        !relayed->is_mute && !relayed->smtp.is_lost && relayed->smtp.awaited > 0;
    return relayed->stage == CONNECTING || relayed->stage == RESUMING ? CONNECT_MS
           : relayed->stage == PARKED                                 ? PARKED_MS
           : relayed->stage == LEAVING && awaits_reply                ? REPLY_MS
                                                                      : CLOSE_MS;
}

static void check_connection_timeouts(struct relayed *relayed, int64_t now, bool ends) {
    bool is_excess = false;
    if (relayed->stage <= QUEUED) {
        check_waiting_connection(relayed, now);
    } else if (ms_until_forced_close(relayed, now, &is_excess) <= 0) {
        refuse_connection(relayed, "4.4.2",
                          "the slot of this connection has ended, try again later");
    } else if (relayed->stage == OPEN && relayed->client.is_reset) {
        relayed->has_ended = true;
        (void)setsockopt(relayed->server.fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0},
                         sizeof(struct linger));
        end_connection(relayed);
    } else if (relayed->stage == OPEN) {
        sweep_open_connection(relayed, now, ends || is_excess);
    } else if (relayed->stage == GONE || now - relayed->since < stage_timeout_ms(relayed)) {
        return;
    } else if (relayed->stage == CONNECTING || relayed->stage == RESUMING) {
        refuse_connection(relayed, "4.4.1", strerror(ETIMEDOUT));
    } else if (relayed->stage == LEAVING && relayed->is_parked) {
        close_server(relayed);
        set_stage(relayed, PARKED);
    } else {
        relayed->has_ended = relayed->has_ended || relayed->stage == ENDING;
        end_connection(relayed);
    }
    advance_connection(relayed);
}

/* ends: the gate is going to end. @return the number of relayed connections that have a slot, or
 * wait for one */
static size_t check_all_connections(bool ends) {
    const int64_t now = clock_ms();
    struct relayed *relayed, *next;
    size_t busy = 0;
    last_asker = 0;
    cds_list_for_each_entry_safe(relayed, next, &relays, place) {
        check_connection_timeouts(relayed, now, ends);
        busy += relayed->stage <= LEAVING;
        if (relayed->stage == GONE) {
            cds_list_del(&relayed->place);
            relayed_count--;
            free(relayed);
        }
    }
    return busy;
}

/* End all connections, within CLOSE_MS. */
static void end_all_connections(void) {
    static const char reason[] = "the gate ends, try again later";
    struct relayed *relayed;
    cds_list_for_each_entry(relayed, &relays, place) {
        if (relayed->stage == RESUMING || relayed->stage == OPEN) {
            interrupt_connection(relayed, reason);
        } else if (relayed->stage == LEAVING) {
            relayed->is_parked = false;
        } else if (relayed->stage < ENDING) {
            refuse_connection(relayed, "4.3.2", reason);
        }
    }
}

/* ---- start and stop ---- */

static size_t relays_most;

struct listener {
    struct watcher watcher; /* the first field */
    int fd;
};

static void on_listener_ready(struct watcher *self, uint32_t events) {
    (void)events;
    accept_relayed_connections(((const struct listener *)self)->fd, relays_most);
}

/* Containers reach the relay at the address of their network's interface, so it listens on all.
 * @return false, after a message */
static bool open_relay_listener(struct listener *listener, int family) {
    const int yes = 1, segment_bytes = GATE_SEGMENT_BYTES;
    union address all = {
        .v6 = {.sin6_family = (sa_family_t)family, .sin6_port = htons((uint16_t)settings.listen)}};
    const int fd = socket(family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    *listener = (struct listener){{on_listener_ready}, fd};
    if (fd < 0 && errno == EAFNOSUPPORT) {
        return true;
    }
    (void)setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &yes, sizeof yes);
    if (!set_relay_socket_options(fd) ||
        setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) != 0 ||
        setsockopt(fd, IPPROTO_TCP, TCP_MAXSEG, &segment_bytes, sizeof segment_bytes) != 0 ||
        bind(fd, &all.any, address_size(&all)) != 0 || listen(fd, SOMAXCONN) != 0 ||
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
    enum { OTHERS = 64, MOST = 65536 };
    const uint64_t files = service_raise_fd_limit();
    relays_most = files > OTHERS ? (files - OTHERS) / 2 : 0;
    relays_most = relays_most < MOST ? relays_most : MOST;
}

static bool start_relay(void) {
    static struct listener v4, v6;
    raise_connection_limit();
    return open_relay_listener(&v4, AF_INET) && open_relay_listener(&v6, AF_INET6);
}

static void run_periodic_checks(void) {
    (void)check_all_connections(false);
}

/* Handle events until no connection is busy, for at most this time. */
static void finish_busy_connections(int64_t for_ms) {
    for (const int64_t end = clock_ms() + for_ms;
         check_all_connections(true) > 0 && clock_ms() < end;) {
        gate_handle_events(SWEEP_MS);
    }
}

static void stop_relay(bool is_off) {
    enum { FINISH_MS = 10000 };
    (void)is_off;
    firewall_hold_new_connections();
    finish_busy_connections(FINISH_MS);
    end_all_connections();
    finish_busy_connections(CLOSE_MS + SWEEP_MS);
    supervisor_close(&gate_segment);
}

const struct mode relay_mode = {.start = start_relay,
                                .fetch = fetch_granted_slots,
                                .sweep = run_periodic_checks,
                                .stop = stop_relay};
