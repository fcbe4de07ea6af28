/* SPDX-License-Identifier: MIT */
/*
 * The hash table of flows, which are the SMTP connections that the gate tracks, and the lookups of
 * a flow's limits in the segment and of its socket in the kernel.
 */
#include "tools/slotshare-gate/flow.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "shm/system/clock.h"
#include "shm/system/sock_diag.h"

enum { BUCKETS = 16384 };

CDS_LIST_HEAD(flows);
size_t flows_most = FLOWS_MAX;
static struct flow *buckets[BUCKETS];
static size_t flow_count, waiting_count;

/* ---- the table ---- */

static struct flow **find_hash_chain_link(const struct tuple *tuple) {
    struct flow **link = &buckets[XXH3_64bits(tuple, sizeof *tuple) % BUCKETS];
    /* NOLINTNEXTLINE(bugprone-suspicious-memory-comparison,cert-*): see address_make() */
    while (*link != NULL && memcmp(&(*link)->path.tuple, tuple, sizeof *tuple) != 0) {
        link = &(*link)->wire->next;
    }
    return link;
}

struct flow *flow_find(const struct tuple *tuple) {
    return *find_hash_chain_link(tuple);
}

struct flow *wire_add(const struct flow *initial) {
    struct flow *flow = flow_add(initial);
    if (flow != NULL) {
        flow->wire->talk = SMTP_IDLE;
        *find_hash_chain_link(&flow->path.tuple) = flow;
    }
    return flow;
}

void wire_remove(struct flow *flow) {
    struct wire *wire = flow->wire;
    flow_drop_held_packet(flow);
    flow_store_erase(wire->row);
    *find_hash_chain_link(&flow->path.tuple) = wire->next;
    free(wire->inspection);
    wire->inspection = NULL;
}

/* ---- the list ---- */

struct flow flow_on_path(const struct path *path) {
    const union address *to = &path->tuple.to;
    struct flow flow = {.path = *path, .active_at = clock_ms()};
    gate_binding_of_address(&path->outer, flow.binding);
    ip_write(to->any.sa_family, ip_bytes(&to->any), flow.names.host);
    memcpy(flow.names.domain, flow.names.host, NAME_BYTES);
    return flow;
}

struct flow *flow_add(const struct flow *initial) {
    struct flow *flow =
        flow_count < flows_most ? calloc(1, sizeof *flow + settings.mode->part_size) : NULL;
    if (flow != NULL) {
        *flow = *initial;
        flow->wire = (void *)(flow + 1); /* or `relayed` */
        flow->since = clock_ms();
        cds_list_add_tail(&flow->place, &flows);
        flow_count++;
        waiting_count += flow->stage == FLOW_WAITING;
    }
    return flow;
}

bool flows_are_waiting(void) {
    return waiting_count > 0;
}

void flow_set_stage(struct flow *flow, enum flow_stage stage) {
    waiting_count -= flow->stage == FLOW_WAITING;
    waiting_count += stage == FLOW_WAITING;
    flow->stage = stage;
    flow->since = clock_ms();
    flow->is_dirty = true;
}

void flow_release_slot(struct flow *flow, enum flow_claim claim) {
    if (flow->claim == CLAIM_QUEUED) {
        (void)slotshare_queue_cancel(gate_segment.queue, flow);
        gate_segment.uses--;
    } else if (flow->claim == CLAIM_HELD) {
        (void)slotshare_release(gate_segment.handle, flow->slot);
        gate_segment.uses--;
    }
    flow->claim = claim;
    flow->is_dirty = true;
}

void flow_end(struct flow *flow) {
    if (flow->stage != FLOW_GONE) {
        settings.mode->ended(flow);
        cancel_first_message_reservation(flow);
        flow_release_slot(flow, CLAIM_NEEDLESS);
        flow_set_stage(flow, FLOW_GONE);
        flow_count--;
    }
}

void flows_sweep(void) {
    const int64_t now = clock_ms();
    struct flow *flow, *next;
    admission_begin_sweep();
    /* Open connections without a slot come first in the list, so they are the first to get one. */
    cds_list_for_each_entry(flow, &flows, place) {
        if (flow->stage != FLOW_GONE) {
            settings.mode->check(flow, now);
        }
        if (flow->stage != FLOW_GONE) {
            admission_check_flow(flow, now);
        }
    }
    eviction_sweep(now);
    cds_list_for_each_entry_safe(flow, next, &flows, place) {
        if (flow->stage == FLOW_GONE) {
            cds_list_del(&flow->place);
            free(flow);
        }
    }
}

/* ---- replies ---- */

void flow_log_end(const struct flow *flow, const char *reason) {
    static int64_t quiet_until;
    if (clock_ms() >= quiet_until) {
        quiet_until = clock_ms() + CHECK_MS;
        service_log("%s to %s: %s", flow->binding, flow->names.host, reason);
    }
}

void flow_format_421(char out[PACKET_TEXT_MAX], const struct flow *flow, const char *code,
                     const char *reason) {
    (void)snprintf(out, PACKET_TEXT_MAX, "421 %s slotshare: %.150s: %.300s\r\n", code,
                   flow->names.host, reason);
}

void flow_report_reply(struct flow *flow, const char *line) {
    enum { MOST = 200 }; /* because each costs time */
    if (flow->claim == CLAIM_HELD && flow->reports < MOST) {
        flow->reports++;
        (void)slotshare_report(gate_segment.handle, flow->slot, line);
    }
}

/* ---- the held packet ---- */

void flow_hold_packet(struct flow *flow, const struct queued *queued) {
    struct wire *wire = flow->wire;
    flow_drop_held_packet(flow);
    wire->held = (struct held_packet){queued->ticket, queued->packet, clock_ms()};
    wire->held.packet.bytes = malloc(queued->packet.size);
    if (wire->held.packet.bytes != NULL) {
        memcpy(wire->held.packet.bytes, queued->packet.bytes, queued->packet.size);
    } else {
        flow_drop_held_packet(flow); /* TCP repeats it */
    }
}

void flow_accept_held_packet(struct flow *flow, bool is_edited) {
    packet_accept(&flow->wire->held.ticket, is_edited ? &flow->wire->held.packet : NULL);
    flow_drop_held_packet(flow);
}

void flow_drop_held_packet(struct flow *flow) {
    packet_drop(&flow->wire->held.ticket);
    free(flow->wire->held.packet.bytes);
    flow->wire->held.packet.bytes = NULL;
}

/* ---- labels ---- */

unsigned flow_conntrack_labels(const struct flow *flow) {
    const bool is_inspected =
        flow->wire->inspection != NULL || flow->stage == FLOW_LEAVING || flow->stage == FLOW_CUT;
    return IS_CHOSEN | IS_ADMITTED | (is_inspected ? IS_INSPECTED : 0U);
}

void flow_set_conntrack_labels(const struct flow *flow) {
    conntrack_set_labels(&flow->path.tuple, flow->path.zone, flow_conntrack_labels(flow));
}

/* ---- limits ---- */

struct slotshare_connection flow_connection_names(const struct flow *flow) {
    return (struct slotshare_connection){flow->binding, flow->names.domain, flow->names.host};
}

const struct flow_limits *flow_look_up_limits(const struct flow *flow) {
    static struct flow_limits limits;
    const struct slotshare_connection to = flow_connection_names(flow);
    if (gate_segment.result != SLOTSHARE_OK ||
        slotshare_explain(gate_segment.handle, &to, &limits.why) != SLOTSHARE_OK) {
        limits.why.count = 0;
    }
    limits_from_explanation(gate_segment.handle, &to, &limits.why, &limits.view);
    return &limits;
}

/* ---- sockets ---- */

static bool sees_sockets; /* without the module tcp_diag, every socket would seem to be gone */

static bool ignore_socket(const struct inet_diag_msg *found, void *arg) {
    (void)found;
    (void)arg;
    return true;
}

void flows_probe_sock_diag(void) {
    const struct inet_diag_req_v2 none = {.sdiag_family = AF_INET,
                                          .idiag_states = 1U << TCP_LISTEN};
    sees_sockets = sock_diag_query(&none, true, ignore_socket, NULL);
}

static bool store_socket_info(const struct inet_diag_msg *found, void *arg) {
    struct sock_diag_traffic use = {0};
    if (found->idiag_state != TCP_LISTEN) { /* the kernel offers a listener if there is no other */
        (void)sock_diag_read_traffic(found, &use);
        *(struct local_socket *)arg = (struct local_socket){
            found->idiag_state, found->idiag_expires, found->idiag_retrans, found->idiag_wqueue,
            use.sent_ms,        use.heard_ms,         found->idiag_inode,   found->idiag_uid};
    }
    return true;
}

bool flow_query_local_socket(const struct path *path, struct local_socket *out) {
    const struct tuple *tuple = &path->tuple;
    const int family = tuple->to.any.sa_family;
    struct inet_diag_req_v2 wanted = {
        .sdiag_family = (uint8_t)family,
        .idiag_ext = 1 << (INET_DIAG_INFO - 1),
        .idiag_states = ~0U,
        .id = {.idiag_sport = tuple->from.v4.sin_port,
               .idiag_dport = tuple->to.v4.sin_port,
               .idiag_if = path->route.device,
               .idiag_cookie = {INET_DIAG_NOCOOKIE, INET_DIAG_NOCOOKIE}}};
    memcpy(wanted.id.idiag_src, ip_bytes(&tuple->from.any), ip_size(family));
    memcpy(wanted.id.idiag_dst, ip_bytes(&tuple->to.any), ip_size(family));
    *out = (struct local_socket){0};
    return sees_sockets && path->is_local &&
           (sock_diag_query(&wanted, false, store_socket_info, out) || errno == ENOENT);
}

bool flow_is_abandoned(const struct flow *flow) {
    enum { FRESH_MS = 20 }; /* most SYNs pass at once, and the question takes time */
    struct local_socket socket;
    return clock_ms() - flow->wire->attempt.began_at > FRESH_MS &&
           flow_query_local_socket(&flow->path, &socket) && socket.state != TCP_SYN_SENT;
}

bool flow_is_alive(const struct path *path) {
    struct local_socket socket;
    struct tracked entry;
    if (flow_query_local_socket(path, &socket)) {
        return socket.state == TCP_SYN_SENT || socket.state == TCP_ESTABLISHED ||
               socket.state == TCP_FIN_WAIT1 || socket.state == TCP_FIN_WAIT2;
    }
    return conntrack_find(&path->tuple, path->zone, &entry) &&
           (entry.state == TCP_CONNTRACK_SYN_SENT || conntrack_is_open(&entry));
}
