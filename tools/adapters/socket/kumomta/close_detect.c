/* SPDX-License-Identifier: MIT */
/*
 * A slot must stay taken until the receiver has seen its connection end, but KumoMTA does not say
 * which TCP connection belongs to a lease. So this file reads all outgoing connections of the host
 * from the kernel (sock_diag) into a table. When a lease is released, the connections that can be
 * its own become its candidates. Later readings rule them out, and the slot is free when none is
 * left, or after 2 s at the latest (lease.h). Whatever is not known counts as open.
 *
 * An example, with times in ms:
 *
 *        0  KumoMTA extends the lease, and sends a message on connection A
 *      300  A gets its reply; B waits for one; C has been idle for 5 s
 *      310  KumoMTA releases the lease: only A is a candidate
 *      320  A has sent QUIT, which is less than QUIT_BYTES, so it stays one
 *      360  the receiver has closed A: no candidate is left, and the slot is free
 *
 * The last section does the same for all leases at once, for the keeper of a service that has
 * ended.
 */
#include "tools/adapters/socket/kumomta/close_detect.h"

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "base/macros.h"
#include "conf/base/array.h"
#include "shm/system/clock.h"
#include "shm/system/smtp_ports.h"
#include "shm/system/sock_diag.h"
#include "tools/adapters/socket/base/service.h"

enum {
    SLACK_MS = 1000, /* longest time that KumoMTA needs between two steps */
    STALE_MS = 2000, /* a receiver that does not close a connection for so long is not waited for */
    KERNEL_TICK_MS = 10,       /* longest step of the kernel's times */
    QUIT_BYTES = 100,          /* a QUIT has fewer, also with TLS, and a message has more */
    FIRST_CLIENT_PORT = 32768, /* the kernel gives clients ports from here on, by default */
    CPU_DIVISOR = 10           /* reading connections may take a tenth of the time */
};

#define AWAITS_REPLY UINT32_MAX /* as idle_ms */

/* ---- reading the connections ---- */

static int compare_by_socket_cookie(const void *left, const void *right) {
    const struct outgoing *a = left;
    const struct outgoing *b = right;

    if (a->cookie < b->cookie) {
        return -1;
    }
    return a->cookie > b->cookie ? 1 : 0;
}

static struct outgoing *find_by_cookie(const struct outgoing_table *table, uint64_t cookie) {
    const struct outgoing key = {.cookie = cookie};
    return array_search(&key, table->row, table->count, sizeof key, compare_by_socket_cookie);
}

/* Does an open connection wait for the greeting, or for a reply? It does if it has sent data after
 * it last received some. The two often fall into the same tick of the kernel's clock. But a reply
 * acknowledges all that was sent before it, so the sent data is the later event if its
 * acknowledgement is missing, or came after the reply. */
static bool connection_awaits_reply(const struct inet_diag_msg *found,
                                    const struct sock_diag_traffic *traffic) {
    enum { SYN_BYTES = 1 };

    if (traffic->acked <= SYN_BYTES) {
        return true;
    }

    /* These times are ages, so the smaller one is the later event. */
    if (traffic->sent_ms < traffic->heard_ms) {
        return true;
    }
    return traffic->sent_ms == traffic->heard_ms &&
           (found->idiag_wqueue > 0 || traffic->acked_ms < traffic->heard_ms);
}

/* The argument of add_connection(). */
struct reading {
    const struct outgoing_table *previous;
    struct outgoing_table *fresh;
};

/* Add a socket that the kernel reports, if it is outgoing. @return false: out of memory */
static bool add_connection(const struct inet_diag_msg *found, void *arg) {
    const struct reading *reading = arg;
    struct outgoing_table *fresh = reading->fresh;
    struct sock_diag_traffic traffic = {0};
    const uint16_t local_port = ntohs(found->id.idiag_sport);
    const uint16_t remote_port = ntohs(found->id.idiag_dport);

    /* The kernel does not report who has opened a connection, so guess that from the ports. An
     * outgoing one from a low port to a higher one is missed. */
    const bool is_incoming = local_port <= remote_port && local_port < FIRST_CLIENT_PORT;
    if (is_incoming) {
        return true;
    }

    struct outgoing *row = array_add(&fresh->row, &fresh->count, &fresh->capacity, sizeof *row);
    if (row == NULL) {
        return false;
    }
    *row = (struct outgoing){
        .cookie = (uint64_t)found->id.idiag_cookie[1] << 32 | found->id.idiag_cookie[0],
        .port = remote_port,
        .user = found->idiag_uid,
    };

    const struct outgoing *previous = find_by_cookie(reading->previous, row->cookie);
    row->since = previous != NULL ? previous->since : fresh->at;
    if (!sock_diag_has_owner(found)) {
        const bool was_orphaned = previous != NULL && previous->orphaned != 0;
        row->orphaned = was_orphaned ? previous->orphaned : fresh->at;
    }

    if (found->idiag_state == TCP_SYN_SENT) {
        row->idle_ms = AWAITS_REPLY;
    } else if (found->idiag_state != TCP_ESTABLISHED) {
        const bool was_closing = previous != NULL && previous->closing != 0;
        row->closing = was_closing ? previous->closing : fresh->at;
    } else if (sock_diag_read_traffic(found, &traffic)) {
        row->sent = traffic.acked + found->idiag_wqueue;
        row->heard = traffic.received;
        row->idle_ms = connection_awaits_reply(found, &traffic) ? AWAITS_REPLY : traffic.heard_ms;
        row->may_await_reply = traffic.sent_ms == traffic.heard_ms;
    }
    return true;
}

/* Replace the table with a new reading. To bound the CPU time, each reading puts off the next one
 * by a multiple of what it has cost.
 * @param ahead_ms  how much earlier than that this reading may happen
 * @return false: the connections are not known */
static bool read_outgoing_connections(struct outgoing_table *table, int64_t now, int64_t ahead_ms) {
    struct inet_diag_req_v2 wanted = {.idiag_ext = 1 << (INET_DIAG_INFO - 1),
                                      .idiag_states = 1U << TCP_SYN_SENT | 1U << TCP_ESTABLISHED |
                                                      1U << TCP_FIN_WAIT1 | 1U << TCP_FIN_WAIT2};
    struct outgoing_table fresh = {.at = now};
    struct reading reading = {.previous = table, .fresh = &fresh};

    if (table->at == now) {
        return table->known;
    }
    if (now + ahead_ms < table->next) {
        return false;
    }

    const int64_t began = clock_read_ms(CLOCK_THREAD_CPUTIME_ID);
    wanted.sdiag_family = AF_INET;
    fresh.known = sock_diag_query(&wanted, /* all = */ true, add_connection, &reading);
    wanted.sdiag_family = AF_INET6;
    if (fresh.known) {
        fresh.known = sock_diag_query(&wanted, /* all = */ true, add_connection, &reading);
    }

    const int64_t pause_begins = MAX(table->next, now);
    const int64_t cpu_ms = clock_read_ms(CLOCK_THREAD_CPUTIME_ID) - began;
    fresh.next = pause_begins + CPU_DIVISOR * cpu_ms;

    array_sort(fresh.row, fresh.count, sizeof *fresh.row, compare_by_socket_cookie);
    free(table->row);
    *table = fresh;
    return table->known;
}

bool outgoing_table_read(struct outgoing_table *table, int64_t now) {
    return read_outgoing_connections(table, now, /* ahead_ms = */ 0);
}

/* ---- the connection of one lease ---- */

static bool certainly_awaits_reply(const struct outgoing *row) {
    return row->idle_ms == AWAITS_REPLY;
}

/* Both times are ages, so the smaller one is the later event. */
static bool got_reply_after_extension(const struct outgoing *row, int64_t since_extension_ms) {
    return (int64_t)row->idle_ms + KERNEL_TICK_MS < since_extension_ms;
}

static bool may_be_connection_of_lease(const struct outgoing *row, int64_t now, uid_t user,
                                       int64_t since_extension_ms) {
    if (row->closing != 0) {
        return now - row->closing < STALE_MS;
    }
    if (row->user != user || certainly_awaits_reply(row)) {
        return false;
    }

    /* Its last reply came just before KumoMTA has released or extended the lease. */
    if (row->idle_ms < SLACK_MS) {
        return true;
    }
    return row->idle_ms + SLACK_MS > since_extension_ms &&
           row->idle_ms < since_extension_ms + SLACK_MS;
}

void candidates_find(struct candidates *out, struct outgoing_table *table, int64_t now, uid_t user,
                     int64_t since, int64_t since_extension_ms) {
    *out = (struct candidates){.at = now};

    /* Read now, even if early: without candidates, the slot is kept for the longest time. */
    if (!read_outgoing_connections(table, now, SLACK_MS)) {
        return;
    }

    out->row = malloc((table->count + 1) * sizeof *out->row);
    out->known = out->row != NULL;

    for (size_t i = 0; i < table->count && out->known; i++) {
        const struct outgoing *row = &table->row[i];
        if (row->since >= since && may_be_connection_of_lease(row, now, user, since_extension_ms)) {
            const bool has_new_reply = got_reply_after_extension(row, since_extension_ms);
            out->row[out->count++] = (struct candidate){
                .cookie = row->cookie,
                .sent = row->sent,
                .heard = row->heard,
                .only_if_halted = row->may_await_reply && has_new_reply,
            };
        }
    }
}

/* An extension that comes with the release may have begun before the queue was halted. */
void candidates_on_lease_extension(struct candidates *candidates, int64_t now) {
    if (now - candidates->at >= KERNEL_TICK_MS) {
        candidates->queue_is_running = true;
    }
}

/* KumoMTA sends QUIT at once, and then closes the connection. An unlikely candidate still counts if
 * it has sent QUIT, unless a reply shows that it was in the middle of a message. */
static bool candidate_may_be_closing(const struct candidate *candidate, const struct outgoing *row,
                                     int64_t elapsed_ms, bool queue_is_running) {
    const bool has_sent = row->sent > candidate->sent;
    const bool is_unlikely = candidate->only_if_halted && queue_is_running;

    bool may_be_quitting;
    if (is_unlikely) {
        may_be_quitting = has_sent && row->heard == candidate->heard;
    } else {
        may_be_quitting = has_sent || elapsed_ms < SLACK_MS;
    }

    if (row->closing != 0) {
        return true;
    }
    return may_be_quitting && row->sent < candidate->sent + QUIT_BYTES;
}

bool candidates_any_still_open(struct candidates *candidates, struct outgoing_table *table,
                               int64_t now) {
    if (!candidates->known || !outgoing_table_read(table, now)) {
        return true;
    }

    /* A candidate that is ruled out stays so. */
    size_t kept = 0;
    for (size_t i = 0; i < candidates->count; i++) {
        const struct candidate *candidate = &candidates->row[i];
        const struct outgoing *row = find_by_cookie(table, candidate->cookie);
        if (row != NULL && candidate_may_be_closing(candidate, row, now - candidates->at,
                                                    candidates->queue_is_running)) {
            candidates->row[kept++] = *candidate;
        }
    }
    candidates->count = kept;
    return kept > 0;
}

/* ---- after the end of the service ---- */

void open_connections_snapshot(struct candidates *out, struct outgoing_table *table, int64_t now,
                               uint64_t users, int64_t since) {
    table->next = 0;
    *out = (struct candidates){.at = now};

    if (outgoing_table_read(table, now)) {
        out->row = malloc((table->count + 1) * sizeof *out->row);
    } else {
        out->row = NULL;
    }
    out->known = out->row != NULL;

    for (size_t i = 0; i < table->count && out->known; i++) {
        const struct outgoing *row = &table->row[i];
        /* The kernel does not name the user of a socket that no process has. */
        const bool may_be_of_client = row->orphaned != 0 || (users & user_bit(row->user)) != 0;
        if (may_be_of_client && (port_is_for_mail(row->port) || row->since >= since)) {
            out->row[out->count++] = (struct candidate){.cookie = row->cookie};
        }
    }
}

/* How long a connection counts at most: one to a port for mail, and any other or unknown one. */
enum { MAIL_MS = 600000, OTHER_MS = 30000 };

static bool connection_still_counts(const struct outgoing *row, int64_t elapsed_ms, int64_t now) {
    const int64_t longest_ms = port_is_for_mail(row->port) ? MAIL_MS : OTHER_MS;
    if (elapsed_ms >= longest_ms) {
        return false;
    }
    return row->orphaned == 0 || now - row->orphaned < STALE_MS;
}

bool open_connections_remain(const struct candidates *survivors, struct outgoing_table *table,
                             int64_t now) {
    const int64_t elapsed_ms = now - survivors->at;
    const bool unknown_ones_count = !survivors->known && elapsed_ms < OTHER_MS;

    if (survivors->count > 0 && !outgoing_table_read(table, now)) {
        return elapsed_ms < MAIL_MS;
    }
    if (unknown_ones_count) {
        return true;
    }

    for (size_t i = 0; i < survivors->count; i++) {
        const struct outgoing *row = find_by_cookie(table, survivors->row[i].cookie);
        if (row != NULL && connection_still_counts(row, elapsed_ms, now)) {
            return true;
        }
    }
    return false;
}
