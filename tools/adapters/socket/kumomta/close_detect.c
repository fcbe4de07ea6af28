/* SPDX-License-Identifier: MIT */
#include "tools/adapters/socket/kumomta/close_detect.h"

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "conf/base/array.h"
#include "shm/system/clock.h"
#include "shm/system/smtp_ports.h"
#include "shm/system/sock_diag.h"
#include "tools/adapters/socket/base/service.h"

enum {
    SLACK_MS = 1000, /* longest time that KumoMTA needs between two steps */
    STALE_MS = 2000, /* a receiver that does not close a connection for so long is not waited for */
    STEP_MS = 10,    /* longest step of the kernel's times */
    QUIT_BYTES = 100,     /* a QUIT has fewer, also with TLS, and a message has more */
    CLIENT_PORTS = 32768, /* the kernel gives clients ports from here on, by default */
    PART = 10             /* of the time can be spent on reading connections */
};

static int compare_by_socket_cookie(const void *one, const void *other) {
    const struct outgoing *a = one, *b = other;
    return a->cookie < b->cookie ? -1 : a->cookie > b->cookie;
}

static struct outgoing *find_by_cookie(const struct outgoing_table *all, uint64_t cookie) {
    const struct outgoing key = {.cookie = cookie};
    return array_search(&key, all->row, all->count, sizeof key, compare_by_socket_cookie);
}

/* Does an open connection wait for the greeting, or for a reply? A sender often follows a reply
 * within the same step of the kernel's times. But a reply acknowledges all that was sent. So that
 * data is newer if its acknowledgement is missing, or came later. */
static bool connection_awaits_reply(const struct inet_diag_msg *found,
                                    const struct sock_diag_traffic *use) {
    enum { SYN_BYTES = 1 };
    return use->acked <= SYN_BYTES || use->sent_ms < use->heard_ms ||
           (use->sent_ms == use->heard_ms &&
            (found->idiag_wqueue > 0 || use->acked_ms < use->heard_ms));
}

struct reading {
    const struct outgoing_table *before;
    struct outgoing_table *now;
};

static bool add_connection(const struct inet_diag_msg *found, void *arg) {
    const struct reading *reading = arg;
    struct outgoing_table *now = reading->now;
    struct sock_diag_traffic use = {0};
    const uint16_t here = ntohs(found->id.idiag_sport), there = ntohs(found->id.idiag_dport);
    if (here <= there && here < CLIENT_PORTS) { /* an incoming one */
        return true;
    }
    struct outgoing *row = array_add(&now->row, &now->count, &now->room, sizeof *row);
    if (row == NULL) {
        return false;
    }
    *row = (struct outgoing){
        .cookie = (uint64_t)found->id.idiag_cookie[1] << 32 | found->id.idiag_cookie[0],
        .port = there,
        .user = found->idiag_uid,
    };
    const struct outgoing *before = find_by_cookie(reading->before, row->cookie);
    row->since = before != NULL ? before->since : now->at;
    if (found->idiag_state == TCP_SYN_SENT) {
        row->idle_ms = UINT32_MAX;
    } else if (found->idiag_state != TCP_ESTABLISHED) {
        row->closing = before != NULL && before->closing != 0 ? before->closing : now->at;
    } else if (sock_diag_read_traffic(found, &use)) {
        row->sent = use.acked + found->idiag_wqueue;
        row->heard = use.received;
        row->idle_ms = connection_awaits_reply(found, &use) ? UINT32_MAX : use.heard_ms;
        row->unsure = use.sent_ms == use.heard_ms;
    }
    return true;
}

/* Reading takes only a part of the CPU time, on average. ahead_ms: how far this reading can
 * anticipate that part */
static bool read_outgoing_connections(struct outgoing_table *all, int64_t now, int64_t ahead_ms) {
    struct inet_diag_req_v2 wanted = {.idiag_ext = 1 << (INET_DIAG_INFO - 1),
                                      .idiag_states = 1U << TCP_SYN_SENT | 1U << TCP_ESTABLISHED |
                                                      1U << TCP_FIN_WAIT1 | 1U << TCP_FIN_WAIT2};
    struct outgoing_table fresh = {.at = now};
    struct reading reading = {all, &fresh};
    if (all->at == now) {
        return all->known;
    }
    if (now + ahead_ms < all->next) {
        return false;
    }
    const int64_t began = clock_read_ms(CLOCK_THREAD_CPUTIME_ID);
    wanted.sdiag_family = AF_INET;
    fresh.known = sock_diag_query(&wanted, true, add_connection, &reading);
    wanted.sdiag_family = AF_INET6;
    fresh.known = fresh.known && sock_diag_query(&wanted, true, add_connection, &reading);
    fresh.next = (all->next > now ? all->next : now) +
                 PART * (clock_read_ms(CLOCK_THREAD_CPUTIME_ID) - began);
    array_sort(fresh.row, fresh.count, sizeof *fresh.row, compare_by_socket_cookie);
    free(all->row);
    *all = fresh;
    return all->known;
}

bool outgoing_table_read(struct outgoing_table *all, int64_t now) {
    return read_outgoing_connections(all, now, 0);
}

static bool may_be_connection_of_lease(const struct outgoing *row, int64_t now, uid_t user,
                                       int64_t used_ms) {
    if (row->closing != 0) {
        return now - row->closing < STALE_MS;
    }
    /* Its last reply came just before KumoMTA has extended or released the lease. */
    return row->user == user && row->idle_ms != UINT32_MAX &&
           (row->idle_ms < SLACK_MS ||
            (row->idle_ms + SLACK_MS > used_ms && row->idle_ms < used_ms + SLACK_MS));
}

void find_candidate_connections(struct candidates *out, struct outgoing_table *all, int64_t now,
                                uid_t user, int64_t since, int64_t used_ms) {
    *out = (struct candidates){.at = now};
    /* Later is too late: without candidates, the slot is kept for the longest time. */
    if (!read_outgoing_connections(all, now, SLACK_MS)) {
        return;
    }
    out->row = malloc((all->count + 1) * sizeof *out->row);
    out->known = out->row != NULL;
    for (size_t i = 0; i < all->count && out->known; i++) {
        const struct outgoing *row = &all->row[i];
        if (row->since >= since && may_be_connection_of_lease(row, now, user, used_ms)) {
            const bool was_active = (int64_t)row->idle_ms + STEP_MS < used_ms;
            out->row[out->count++] =
                (struct candidate){row->cookie, row->sent, row->heard, row->unsure && was_active};
        }
    }
}

/* An extension that comes with the release may have begun before the queue was halted. */
void candidates_on_lease_extension(struct candidates *candidates, int64_t now) {
    candidates->goes_on = candidates->goes_on || now - candidates->at >= STEP_MS;
}

/* KumoMTA sends QUIT at once, and then closes the connection. An unlikely candidate still counts if
 * it has sent QUIT, unless a reply shows that it was in the middle of a message. */
static bool candidate_may_be_closing(const struct candidate *candidate, const struct outgoing *row,
                                     int64_t past, bool goes_on) {
    const bool has_sent = row->sent > candidate->sent;
    const bool quits = candidate->only_if_halted && goes_on
                           ? has_sent && row->heard == candidate->heard
                           : has_sent || past < SLACK_MS;
    return row->closing != 0 || (quits && row->sent < candidate->sent + QUIT_BYTES);
}

bool any_candidate_is_still_open(struct candidates *candidates, struct outgoing_table *all,
                                 int64_t now) {
    size_t kept = 0;
    if (!candidates->known || !outgoing_table_read(all, now)) {
        return true;
    }
    for (size_t i = 0; i < candidates->count; i++) {
        const struct candidate *candidate = &candidates->row[i];
        const struct outgoing *row = find_by_cookie(all, candidate->cookie);
        if (row != NULL &&
            candidate_may_be_closing(candidate, row, now - candidates->at, candidates->goes_on)) {
            candidates->row[kept++] = *candidate;
        }
    }
    candidates->count = kept;
    return kept > 0;
}

/* ---- after the end of the service ---- */

void open_connections_snapshot(struct candidates *out, struct outgoing_table *all, int64_t now,
                               uint64_t users, int64_t since) {
    all->next = 0;
    *out = (struct candidates){.at = now};
    out->row = outgoing_table_read(all, now) ? malloc((all->count + 1) * sizeof *out->row) : NULL;
    out->known = out->row != NULL;
    for (size_t i = 0; i < all->count && out->known; i++) {
        const struct outgoing *row = &all->row[i];
        /* The kernel does not name the user of a closed one. */
        if ((row->closing != 0 || (users & user_bit(row->user)) != 0) &&
            (port_is_for_mail(row->port) || row->since >= since)) {
            out->row[out->count++] = (struct candidate){.cookie = row->cookie};
        }
    }
}

bool open_connections_remain(const struct candidates *survivors, struct outgoing_table *all,
                             int64_t now) {
    enum { OTHER_MS = 30000, MAIL_MS = 600000 };
    const int64_t past = now - survivors->at;
    bool left = !survivors->known && past < OTHER_MS;
    if (survivors->count > 0 && !outgoing_table_read(all, now)) {
        return past < MAIL_MS;
    }
    for (size_t i = 0; i < survivors->count && !left; i++) {
        const struct outgoing *row = find_by_cookie(all, survivors->row[i].cookie);
        left = row != NULL && past < (port_is_for_mail(row->port) ? MAIL_MS : OTHER_MS) &&
               (row->closing == 0 || now - row->closing < STALE_MS);
    }
    return left;
}
