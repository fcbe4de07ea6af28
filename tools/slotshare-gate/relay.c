/* SPDX-License-Identifier: MIT */
/* The relay, for --relay. A link is the connection of a program to the gate, and the gate's
 * connection to the receiver.
 *
 * A link has no buffer. It looks at the data in one socket, sends it to the other, and removes only
 * what that has taken. Events are edge-triggered, so each side remembers that it has data. */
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
    LOOK_MS = 1000,     /* between two questions of a link about its limits */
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
    struct link *link;
    int fd;
    bool has_data, hung_up, is_reset;
};

struct link {
    struct cds_list_head place;
    struct side near, far; /* the program, and the receiver */
    enum stage stage;
    int64_t since;     /* when the stage began, in ms */
    int64_t needs_at;  /* since when it needs a slot, or room for a message */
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
    bool is_paused;        /* a message waits for room in a rate limit */
    bool is_counted;       /* the next message */
    bool needs_recipients; /* a limit counts them, so messages are counted at STEP_TEXT */
    bool has_message_limit; /* and `status` has not been told that it cannot be kept */
    bool borrows;           /* it uses a slot of `asker` */
    pid_t asker;            /* the process that has the connection and own slots; 0: none */
    int reports;            /* since the program has sent */
    int doubts;             /* looks in a row at which `asker` had too few slots */
    int result;             /* of its last request */
    slotshare_slot slot;
    char binding[SLOTSHARE_BINDING_MAX + 1];
    struct names names;
    struct talk talk;
};

static CDS_LIST_HEAD(links); /* the oldest first */
static size_t link_count;
static pid_t last_asker; /* that had no slot to spare in this sweep */
static char chunk[128 * 1024];
static struct slotshare_explanation why;
static const char no_slot[] = "no slot is free, try again later";

static void enter(struct link *link, enum stage stage) {
    link->stage = stage;
    link->since = clock_ms();
}

static struct slotshare_connection described(const struct link *link) {
    return (struct slotshare_connection){link->binding, link->names.domain, link->names.host};
}

/* ---- ending ---- */

static void close_side(struct side *side) {
    if (side->fd >= 0) {
        gate_unwatch(side->fd);
        (void)close(side->fd);
    }
    side->fd = -1;
    side->has_data = side->hung_up = false;
}

/* Close the connection to the receiver, and release its slot. */
static void close_far(struct link *link) {
    close_side(&link->far);
    if (link->stage == QUEUED) {
        (void)slotshare_queue_cancel(supply.queue, link);
        supply.uses--;
    }
    if (link->has_slot) {
        (void)slotshare_release(supply.handle, link->slot);
        supply.uses--;
    }
    link->has_slot = link->borrows = link->must_yield = link->is_paused = false;
}

/* A socket that is closed with unread data is reset, which can destroy the last reply. */
static void end(struct link *link) {
    close_far(link);
    const bool lingers = !link->has_ended && shutdown(link->near.fd, SHUT_WR) == 0;
    if (!lingers) {
        close_side(&link->near);
    }
    enter(link, lingers ? ENDING : GONE);
}

static void send_text(const struct side *side, const char *text) {
    (void)send(side->fd, text, strlen(text), MSG_NOSIGNAL);
}

/* Tell the program why its connection ends, unless that is encrypted. Log it, once per second. */
static void send_refusal(struct link *link, const char *code, const char *reason) {
    enum { QUIET_MS = 1000 };
    static int64_t quiet_until;
    char text[512];
    (void)snprintf(text, sizeof text, "421 %s slotshare: %.150s: %.300s\r\n", code,
                   link->names.host, reason);
    if (!link->talk.in_tls) {
        send_text(&link->near, text);
    }
    if (clock_ms() >= quiet_until) {
        quiet_until = clock_ms() + QUIET_MS;
        service_log("%s to %s: %s", link->binding, link->names.host, reason);
    }
}

static void refuse(struct link *link, const char *code, const char *reason) {
    send_refusal(link, code, reason);
    end(link);
}

static void leave(struct link *link) {
    (void)shutdown(link->far.fd, SHUT_WR);
    enter(link, LEAVING);
}

/* End the connection to the receiver, although the program has not. If possible, the program does
 * not notice that. */
static void interrupt(struct link *link, const char *reason) {
    if (talk_phase(&link->talk) == TALK_BETWEEN) {
        send_text(&link->far, "QUIT\r\n");
    }
    link->is_parked = reason == NULL && link->stage == OPEN && talk_can_move(&link->talk);
    link->is_mute = true;
    if (!link->is_parked) {
        send_refusal(link, "4.4.2", reason != NULL ? reason : "others need this idle connection");
    }
    leave(link);
}

/* ---- slots ---- */

static void handle_side(struct watcher *self, uint32_t events);

static bool watch_side(struct link *link, struct side *side, int fd) {
    *side = (struct side){.watcher = {handle_side}, .link = link, .fd = fd};
    return gate_watch(fd, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, &side->watcher);
}

static bool links_prepare(int fd) {
    const int yes = 1, room = 64 * 1024; /* a program must feel a slow receiver */
    return setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes) == 0 &&
           setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &room, sizeof room) == 0 &&
           setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &room, sizeof room) == 0 &&
           setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &yes, sizeof yes) == 0;
}

static void connect_far(struct link *link) {
    const int yes = 1, mark = GATE_MARK;
    union address from = link->from;
    from.v4.sin_port = 0;
    const int fd = socket(link->to.any.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    link->far.fd = fd;
    enter(link, CONNECTING);
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_MARK, &mark, sizeof mark) != 0 ||
        setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &yes, sizeof yes) != 0 ||
        setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &yes, sizeof yes) != 0 ||
        (link->is_local && bind(fd, &from.any, address_size(&from)) != 0) ||
        (connect(fd, &link->to.any, address_size(&link->to)) != 0 && errno != EINPROGRESS) ||
        !links_prepare(fd) || !watch_side(link, &link->far, fd)) {
        refuse(link, "4.4.1", strerror(errno));
    }
}

/* Return how many slots of this link's process no connection uses; negative: so many are missing.
 * @param with_ended  also count connections that only the program has closed */
static int64_t count_spare(const struct link *link, bool with_ended) {
    int64_t spare = askers_count_slots(supply.handle, link->asker);
    const struct link *other;
    cds_list_for_each_entry(other, &links, place) {
        /* NOLINTNEXTLINE(clang-analyzer-unix.Malloc): it does not understand cds_list_del() */
        spare -= other->asker == link->asker && other->borrows && (with_ended || !other->has_ended);
    }
    return spare;
}

static void take_result(struct link *link, int result) {
    link->result = result;
    link->has_slot = result == SLOTSHARE_OK;
    supply.uses += link->has_slot;
    supply_note(result);
    if (link->has_slot) {
        connect_far(link);
    } else {
        enter(link, PENDING);
    }
}

static void borrow(struct link *link) {
    if (link->asker != 0 && count_spare(link, true) > 0) {
        close_far(link);
        link->borrows = true;
        connect_far(link);
    }
}

/* Fill `why`, and note whether its limits count messages or recipients. */
static void note_limits(struct link *link) {
    const struct slotshare_connection to = described(link);
    const bool is_known = slotshare_explain(supply.handle, &to, &why) == SLOTSHARE_OK;
    link->has_message_limit = is_known && limits_count(&why, conf_is_message);
    link->needs_recipients = is_known && limits_count(&why, conf_is_recipients);
}

/* Acquire a slot, or wait in the queue. If possible, count the first message with it, because then
 * a message that waits for a rate limit has no connection. */
static void acquire(struct link *link) {
    const struct slotshare_connection to = described(link);
    note_limits(link);
    const bool is_alone = link->needs_recipients;
    if (is_alone && find_rate_beyond_timeout(&why, settings.wait_ms) != NULL) {
        refuse(link, "4.3.2", no_slot);
        return;
    }
    take_result(link, is_alone ? slotshare_acquire(supply.handle, &to, &link->slot)
                               : slotshare_acquire_for(supply.handle, &to, 1, &link->slot, 0, -1));
    if (link->result == SLOTSHARE_FULL &&
        (is_alone ? slotshare_queue_add(supply.queue, &to, link, -1)
                  : slotshare_queue_add_for(supply.queue, &to, 1, link, -1)) == SLOTSHARE_OK) {
        supply.uses++;
        enter(link, QUEUED);
    }
}

static void request(struct link *link) {
    link->result = supply.result;
    if (supply.result == SLOTSHARE_ENOSEGMENT) {
        connect_far(link); /* there are no limits */
    }
    if (supply.result != SLOTSHARE_OK) {
        return;
    }
    borrow(link);
    if (link->stage == PENDING &&
        (link->is_parked || naming_choose(supply.handle, link->binding, &link->to, &link->names))) {
        acquire(link);
    }
}

static void begin_to_wait(struct link *link) {
    link->needs_at = link->look_at = clock_ms();
    enter(link, PENDING);
    request(link);
}

/* ---- data ---- */

/* Look at the data of a side. @return its size; 0: there is none now; -1: the side has ended */
static ssize_t peek(struct side *side) {
    const ssize_t size = side->has_data ? recv(side->fd, chunk, sizeof chunk, MSG_PEEK) : -1;
    if (size < 0 && (!side->has_data || errno == EAGAIN)) {
        side->has_data = false;
        return 0;
    }
    return size > 0 ? size : -1;
}

/* Remove `used` of the `size` bytes that peek() has found. */
static void consume(struct side *side, ssize_t used, ssize_t size) {
    (void)recv(side->fd, chunk, (size_t)used, MSG_TRUNC);
    side->has_data = used < size || size == sizeof chunk || side->hung_up;
    side->link->active_at = clock_ms();
}

/* @return the bytes that the side has taken, or would have; 0: it has no room */
static ssize_t pass_on(const struct side *to, ssize_t size) {
    const ssize_t sent = send(to->fd, chunk, (size_t)size, MSG_NOSIGNAL);
    return sent >= 0 ? sent : errno == EAGAIN ? 0 : size; /* reading finds that it has ended */
}

static void report(void *arg, const char *line) {
    enum { MOST = 200 }; /* because each costs time, and a reply can be endless */
    struct link *link = arg;
    if (link->has_slot && link->reports < MOST) {
        link->reports++;
        (void)slotshare_report(supply.handle, link->slot, line);
    }
}

static void note_if_opaque(struct link *link) {
    if (link->talk.is_lost && link->has_message_limit && link->has_slot) {
        const struct slotshare_connection connection = described(link);
        link->has_message_limit = false;
        if (slotshare_explain(supply.handle, &connection, &why) == SLOTSHARE_OK) {
            status_note_uncounted(&why, false);
        }
    }
}

static void read_far(struct link *link) {
    ssize_t size;
    while ((size = peek(&link->far)) > 0) {
        const ssize_t used = link->is_mute ? size : pass_on(&link->near, size);
        if (used == 0) {
            return;
        }
        talk_receive(&link->talk, chunk, (size_t)used, report, link);
        note_if_opaque(link);
        consume(&link->far, used, size);
    }
    if (size < 0 && link->stage == RESUMING) {
        refuse(link, "4.4.2", "the receiver has closed a new connection");
    } else if (size < 0 && link->is_parked) {
        close_far(link);
        enter(link, PARKED);
    } else if (size < 0) {
        end(link);
    }
}

/* Count a message, unless a limit has no room for it. */
static bool count_message(struct link *link) {
    const unsigned recipients =
        recipients_counted(link->needs_recipients ? link->talk.recipients : 0);
    const int result = slotshare_message_for(supply.handle, link->slot, recipients, NULL);
    char reason[256];
    link->needs_at = link->is_paused ? link->needs_at : clock_ms();
    link->is_counted = result == SLOTSHARE_OK;
    link->is_paused = !link->is_counted;
    if (result == SLOTSHARE_ERECIPIENTS) {
        explain_recipients(supply.handle, reason, sizeof reason);
        interrupt(link, reason);
    }
    return link->is_counted;
}

/* Can the program make this step now? */
static bool admit(struct link *link, enum talk_step step) {
    const bool is_further = step == STEP_MAIL && link->talk.messages > 0;
    if (!link->has_slot || link->is_counted) {
        return true;
    }
    if (is_further && link->must_yield && talk_can_move(&link->talk)) {
        interrupt(link, NULL);
        return false;
    }
    return (link->needs_recipients ? step != STEP_TEXT : !is_further) || count_message(link);
}

static void read_near(struct link *link) {
    ssize_t size;
    while ((size = peek(&link->near)) > 0) {
        if (!admit(link, talk_find_step(&link->talk, chunk, (size_t)size))) {
            return;
        }
        struct talk after = link->talk;
        const ssize_t part = (ssize_t)talk_send(&after, chunk, (size_t)size);
        const ssize_t used = pass_on(&link->far, part);
        if (used == 0) {
            return;
        }
        if (used == part) {
            link->talk = after;
        } else {
            (void)talk_send(&link->talk, chunk, (size_t)used);
        }
        link->is_counted = false;
        link->reports = 0;
        consume(&link->near, used, size);
    }
    if (size < 0) {
        link->has_ended = true;
        leave(link);
    }
}

/* ---- stages ---- */

static void finish_connect(struct link *link) {
    union address peer;
    socklen_t size = sizeof peer;
    if (getpeername(link->far.fd, &peer.any, &size) == 0 ||
        recv(link->far.fd, chunk, 1, MSG_PEEK) > 0) { /* a refusal, and then a reset */
        talk_begin(&link->talk);
        link->is_mute = link->is_parked;
        link->is_greeted = link->talk.hello.length == 0;
        link->active_at = link->look_at = clock_ms();
        enter(link, link->is_parked ? RESUMING : OPEN);
    } else if (errno != EAGAIN) {
        refuse(link, "4.4.1", strerror(errno));
    }
}

static void resume(struct link *link) {
    struct talk *talk = &link->talk;
    if (talk->awaited > 0) {
        return;
    }
    if (talk->code / 100 != 2 || talk->is_lost) {
        talk->reply.text[strcspn(talk->reply.text, "\r\n")] = '\0';
        interrupt(link, talk->reply.text);
    } else if (!link->is_greeted) {
        link->is_greeted = true;
        talk->awaited++;
        send_text(&link->far, talk->hello.text);
    } else {
        link->is_parked = link->is_mute = false;
        enter(link, OPEN);
    }
}

static void wake(struct link *link) {
    const ssize_t size = peek(&link->near);
    if (size >= 4 && strncasecmp(chunk, "QUIT", 4) == 0) {
        send_text(&link->near, "221 2.0.0 Bye\r\n");
        end(link);
    } else if (size < 0) {
        end(link);
    } else if (size > 0) {
        begin_to_wait(link);
    }
}

static void drain(struct link *link) {
    ssize_t size;
    while ((size = peek(&link->near)) > 0) {
        consume(&link->near, size, size);
    }
    if (size < 0) {
        link->has_ended = true;
        end(link);
    }
}

/* Do all that is possible now. */
static void advance(struct link *link) {
    for (enum stage stage = GONE; stage != link->stage;) {
        stage = link->stage;
        if (stage <= CONNECTING && link->near.hung_up &&
            (link->is_parked || peek(&link->near) <= 0)) {
            end(link); /* the program has given up */
        } else if (stage == CONNECTING) {
            finish_connect(link);
        } else if (stage == RESUMING || stage == OPEN || stage == LEAVING) {
            read_far(link);
        } else if (stage == PARKED) {
            wake(link);
        } else if (stage == ENDING) {
            drain(link);
        }
        if (stage == RESUMING && link->stage == RESUMING) {
            resume(link);
        } else if (stage == OPEN && link->stage == OPEN) {
            read_near(link);
        }
    }
}

static void handle_side(struct watcher *self, uint32_t events) {
    struct side *side = caa_container_of(self, struct side, watcher);
    side->has_data = side->has_data || events != EPOLLOUT;
    side->hung_up = side->hung_up || (events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR)) != 0;
    side->is_reset = side->is_reset || (events & EPOLLERR) != 0;
    advance(side->link);
}

static void links_fetch(struct watcher *self, uint32_t events) {
    struct slotshare_ready ready;
    (void)self;
    (void)events;
    while (slotshare_queue_next(supply.queue, &ready) == SLOTSHARE_OK) {
        struct link *link = ready.cookie;
        link->slot = ready.slot;
        supply.uses--;
        take_result(link, ready.result);
        advance(link);
    }
}

/* ---- new connections ---- */

static void choose_binding(struct link *link) {
    union address from = link->from;
    if (!link->is_local) { /* receivers see the address that the gate connects from */
        const int fd = socket(link->to.any.sa_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
        if (connect(fd, &link->to.any, address_size(&link->to)) == 0) {
            (void)getsockname(fd, &from.any, &(socklen_t){sizeof from});
        }
        (void)close(fd);
    }
    gate_name_binding(&from, link->binding);
}

/* The firewall can have changed the port of the program's socket. */
static pid_t find_asker(const struct link *link, const union address *local) {
    struct tuple tuple = {link->from, link->to};
    struct tracked entry;
    if (conntrack_find(&(struct tuple){*local, link->from}, &entry)) {
        tuple.from.v4.sin_port = entry.tuple.from.v4.sin_port;
    }
    return askers_find(supply.handle, &tuple, 0);
}

/* @return false: the firewall has not led it here */
static bool begin(struct link *link, int fd) {
    const int family = link->from.any.sa_family;
    union address local = {0};
    socklen_t size = sizeof local, to_size = address_size(&link->from);
    if (getsockname(fd, &local.any, &size) != 0 ||
        getsockopt(fd, family == AF_INET ? IPPROTO_IP : IPPROTO_IPV6, ORIGINAL_ADDRESS, &link->to,
                   &to_size) != 0 ||
        ip_port(&link->to.any) == settings.listen || !watch_side(link, &link->near, fd)) {
        return false;
    }
    link->far.fd = -1;
    link->is_local = ip_is_loopback(&local.any);
    if (link->is_local && supply.result == SLOTSHARE_OK) {
        link->asker = find_asker(link, &local);
    }
    choose_binding(link);
    (void)inet_ntop(family, ip_bytes(&link->to.any), link->names.host, NAME_BYTES);
    talk_begin(&link->talk);
    return true;
}

/* most: how many links the relay can have */
static void links_accept(int listener, size_t most) {
    enum { AT_ONCE = 64 };
    for (int i = 0; i < AT_ONCE; i++) {
        struct link *link = calloc(1, sizeof *link);
        socklen_t size = sizeof link->from;
        const int fd = link != NULL
                           ? accept4(listener, &link->from.any, &size, SOCK_NONBLOCK | SOCK_CLOEXEC)
                           : -1;
        if (fd < 0) {
            free(link);
            return;
        }
        const bool is_led = begin(link, fd);
        if (is_led && link_count < most) {
            link_count++;
            cds_list_add_tail(&link->place, &links);
            begin_to_wait(link);
            continue;
        }
        if (is_led) {
            send_refusal(link, "4.3.2", "too many connections wait at the gate, try again later");
        }
        gate_unwatch(fd);
        (void)close(fd);
        free(link);
    }
}

/* ---- time ---- */

/* When a link of the gate last waited for a counter, by the hash of its name. The segment shows
 * only the oldest request of a queue. */
static int64_t *awaited_at(const struct slotshare_limit *limit) {
    enum { COUNTERS = 8192 };
    static int64_t at[COUNTERS];
    return &at[XXH3_64bits(limit->counter, strlen(limit->counter)) % COUNTERS];
}

/* Fill `why`, if it is time for that. */
static bool look(struct link *link, int64_t now) {
    const struct slotshare_connection connection = described(link);
    if (now < link->look_at) {
        return false;
    }
    link->look_at = now + LOOK_MS;
    return slotshare_explain(supply.handle, &connection, &why) == SLOTSHARE_OK;
}

static void sweep_waiting(struct link *link, int64_t now) {
    int64_t left_ms = link->needs_at + settings.wait_ms - now;
    if (link->stage == QUEUED && supply.result != SLOTSHARE_OK) {
        close_far(link);
        enter(link, PENDING);
    }
    if (link->stage == PENDING) {
        request(link);
    } else if (link->asker != last_asker) {
        borrow(link);
        last_asker = link->stage == QUEUED ? link->asker : 0;
    }
    if (link->stage == QUEUED && left_ms > 0 && look(link, now)) {
        left_ms = find_rate_beyond_timeout(&why, left_ms) != NULL ? 0 : left_ms;
        for (uint32_t i = 0; i < why.count; i++) {
            if (!why.counter[i].would_admit) {
                *awaited_at(&why.counter[i]) = now;
                left_ms = why.counter[i].limit == 0 ? 0 : left_ms;
            }
        }
    }
    if (link->stage <= QUEUED && left_ms <= 0) {
        refuse(link, "4.3.2",
               link->result >= SLOTSHARE_OK    ? no_slot
               : link->result == supply.result ? supply.reason
                                               : slotshare_strerror(link->result));
    }
}

/* A wait before the link was opened can be its own. */
static bool is_awaited(const struct link *link, int64_t now) {
    const int64_t recent = now - LOOK_MS - LOOK_MS / 2;
    const int64_t after = link->since > recent ? link->since : recent;
    for (uint32_t i = 0; i < why.count; i++) {
        const struct slotshare_limit *limit = &why.counter[i];
        if (limit->seconds == 0 && !limit->would_admit &&
            (limit->waiting > 0 || *awaited_at(limit) > after)) {
            return true;
        }
    }
    return false;
}

/* The less the gate knows, the longer it waits, because the program may be preparing a message. */
static bool is_idle(const struct link *link, int64_t now) {
    static const int times[] = {[TALK_BETWEEN] = 1, [TALK_UNKNOWN] = 5, [TALK_IN_MAIL] = 30};
    const enum talk_phase phase = talk_phase(&link->talk);
    return phase != TALK_BUSY && !link->far.has_data && (!link->near.has_data || link->is_paused) &&
           now - link->active_at >= times[phase] * settings.idle_ms;
}

/* Return the time until the connection must be closed, in ms. INT64_MAX: no such time is known
 * @param is_excess  set to whether it should end before */
static int64_t time_left(struct link *link, int64_t now, bool *is_excess) {
    uint64_t deadline = UINT64_MAX;
    *is_excess = true;
    if (link->has_slot && supply.result != SLOTSHARE_OK) {
        return supply.failed_at + LOST_MS - now;
    }
    if (link->borrows && !link->has_ended && supply.result == SLOTSHARE_OK &&
        now >= link->look_at) {
        link->look_at = now + LOOK_MS;
        /* Twice, because the gate may not know yet that another connection has ended. */
        link->doubts = count_spare(link, false) < 0 ? link->doubts + 1 : 0;
        if (link->doubts > 1) {
            return 0;
        }
    }
    *is_excess = link->has_slot &&
                 slotshare_excess(supply.handle, link->slot, &deadline) == SLOTSHARE_EXCESS;
    return *is_excess && deadline != UINT64_MAX
               ? (int64_t)deadline - clock_of(CLOCK_BOOTTIME) - EARLY_MS
               : INT64_MAX;
}

static void sweep_open(struct link *link, int64_t now, bool must_end) {
    const bool idle = is_idle(link, now);
    const bool has_had_turn =
        now - link->since >= TURN_MS && !link->talk.is_unique && !link->talk.is_lost;
    if (link->has_slot && (idle || has_had_turn) && look(link, now)) {
        link->must_yield = is_awaited(link, now);
        must_end = must_end || link->must_yield;
    }
    link->must_yield = link->must_yield || must_end;
    if (link->is_paused && now - link->needs_at >= settings.wait_ms) {
        interrupt(link, "a limit for messages or recipients has no room, try again later");
    } else if (must_end && idle) {
        interrupt(link, NULL);
    }
}

/* Return how long a link can stay in its stage, in ms. */
static int64_t patience(const struct link *link) {
    const bool awaits_reply = !link->is_mute && !link->talk.is_lost && link->talk.awaited > 0;
    return link->stage == CONNECTING || link->stage == RESUMING ? CONNECT_MS
           : link->stage == PARKED                              ? PARKED_MS
           : link->stage == LEAVING && awaits_reply             ? REPLY_MS
                                                                : CLOSE_MS;
}

static void sweep(struct link *link, int64_t now, bool ends) {
    bool is_excess = false;
    if (link->stage <= QUEUED) {
        sweep_waiting(link, now);
    } else if (time_left(link, now, &is_excess) <= 0) {
        refuse(link, "4.4.2", "the slot of this connection has ended, try again later");
    } else if (link->stage == OPEN && link->near.is_reset) {
        link->has_ended = true;
        (void)setsockopt(link->far.fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0},
                         sizeof(struct linger));
        end(link);
    } else if (link->stage == OPEN) {
        sweep_open(link, now, ends || is_excess);
    } else if (link->stage == GONE || now - link->since < patience(link)) {
        return;
    } else if (link->stage == CONNECTING || link->stage == RESUMING) {
        refuse(link, "4.4.1", strerror(ETIMEDOUT));
    } else if (link->stage == LEAVING && link->is_parked) {
        close_far(link);
        enter(link, PARKED);
    } else {
        link->has_ended = link->has_ended || link->stage == ENDING;
        end(link);
    }
    advance(link);
}

/* ends: the gate is going to end. @return the number of links that have a slot, or wait for one */
static size_t links_sweep(bool ends) {
    const int64_t now = clock_ms();
    struct link *link, *next;
    size_t busy = 0;
    last_asker = 0;
    cds_list_for_each_entry_safe(link, next, &links, place) {
        sweep(link, now, ends);
        busy += link->stage <= LEAVING;
        if (link->stage == GONE) {
            cds_list_del(&link->place);
            link_count--;
            free(link);
        }
    }
    return busy;
}

/* End all connections, within CLOSE_MS. */
static void links_end(void) {
    static const char reason[] = "the gate ends, try again later";
    struct link *link;
    cds_list_for_each_entry(link, &links, place) {
        if (link->stage == RESUMING || link->stage == OPEN) {
            interrupt(link, reason);
        } else if (link->stage == LEAVING) {
            link->is_parked = false;
        } else if (link->stage < ENDING) {
            refuse(link, "4.3.2", reason);
        }
    }
}

/* ---- start and stop ---- */

static size_t links_most;

struct listener {
    struct watcher watcher; /* the first field */
    int fd;
};

static void accept_links(struct watcher *self, uint32_t events) {
    (void)events;
    links_accept(((const struct listener *)self)->fd, links_most);
}

/* Containers reach the relay at the address of their network's interface, so it listens on all.
 * @return false, after a message */
static bool listen_to(struct listener *listener, int family) {
    const int yes = 1, segment_bytes = GATE_SEGMENT_BYTES;
    union address all = {
        .v6 = {.sin6_family = (sa_family_t)family, .sin6_port = htons((uint16_t)settings.listen)}};
    const int fd = socket(family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    *listener = (struct listener){{accept_links}, fd};
    if (fd < 0 && errno == EAFNOSUPPORT) {
        return true;
    }
    (void)setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &yes, sizeof yes);
    if (!links_prepare(fd) || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) != 0 ||
        setsockopt(fd, IPPROTO_TCP, TCP_MAXSEG, &segment_bytes, sizeof segment_bytes) != 0 ||
        bind(fd, &all.any, address_size(&all)) != 0 || listen(fd, SOMAXCONN) != 0 ||
        !gate_watch(fd, EPOLLIN, &listener->watcher)) {
        service_log(
            "cannot listen on port %d: %s; if no other gate runs, choose a port with --listen",
            (int)settings.listen, strerror(errno));
        return false;
    }
    return true;
}

/* Each link needs two descriptors. */
static void allow_links(void) {
    enum { OTHERS = 64, MOST = 65536 };
    const uint64_t files = service_raise_fd_limit();
    links_most = files > OTHERS ? (files - OTHERS) / 2 : 0;
    links_most = links_most < MOST ? links_most : MOST;
}

static bool start(void) {
    static struct listener v4, v6;
    allow_links();
    return listen_to(&v4, AF_INET) && listen_to(&v6, AF_INET6);
}

static void sweep_all(void) {
    (void)links_sweep(false);
}

/* Handle events until no connection is busy, for at most this time. */
static void finish(int64_t for_ms) {
    for (const int64_t end = clock_ms() + for_ms; links_sweep(true) > 0 && clock_ms() < end;) {
        gate_handle_events(SWEEP_MS);
    }
}

static void stop(bool is_off) {
    enum { FINISH_MS = 10000 };
    (void)is_off;
    firewall_hold();
    finish(FINISH_MS);
    links_end();
    finish(CLOSE_MS + SWEEP_MS);
    supervisor_close(&supply);
}

const struct mode relay_mode = {
    .start = start, .fetch = links_fetch, .sweep = sweep_all, .stop = stop};
