/* SPDX-License-Identifier: MIT */
/* What all files of the direct mode (wire.h) do with a flow:
 *   - Find it by its addresses, in a hash table whose chains are linked by `wire->next`.
 *   - Hold one of its packets. The packet stays in the kernel's queue, and the gate keeps a copy.
 *   - Set its conntrack labels, by which the firewall rules know what to do with its packets.
 *   - Ask the kernel whether its connection still exists. */
#include "tools/adapters/gate/direct/wire.h"

#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "shm/system/clock.h"

enum { BUCKETS = 16384 };
static struct flow *buckets[BUCKETS];

/* ---- the table ---- */

/* Return the link that points to the flow with this tuple, or else the NULL that ends its chain. */
static struct flow **find_hash_chain_link(const struct tuple *tuple) {
    struct flow **link = &buckets[XXH3_64bits(tuple, sizeof *tuple) % BUCKETS];

    /* NOLINTNEXTLINE(bugprone-suspicious-memory-comparison,cert-*): see address_make() */
    while (*link != NULL && memcmp(&(*link)->path.tuple, tuple, sizeof *tuple) != 0) {
        link = &(*link)->wire->next;
    }
    return link;
}

struct flow *wire_find_flow(const struct tuple *tuple) {
    return *find_hash_chain_link(tuple);
}

struct flow *wire_add_flow(const struct flow *initial) {
    struct flow *flow = flow_add(initial);
    if (flow == NULL) {
        return NULL;
    }

    flow->wire->talk = SMTP_IDLE;
    *find_hash_chain_link(&flow->path.tuple) = flow;
    return flow;
}

void wire_remove_flow(struct flow *flow) {
    struct wire *wire = flow->wire;
    wire_drop_held_packet(flow);
    flow_store_erase(wire->row);
    *find_hash_chain_link(&flow->path.tuple) = wire->next;

    free(wire->inspection);
    wire->inspection = NULL;
}

/* ---- the held packet ---- */

void wire_hold_packet(struct flow *flow, const struct queued *queued) {
    struct wire *wire = flow->wire;

    wire_drop_held_packet(flow);
    wire->held = (struct held_packet){
        .ticket = queued->ticket, .packet = queued->packet, .since = clock_ms()};

    wire->held.packet.bytes = malloc(queued->packet.size);
    if (wire->held.packet.bytes == NULL) {
        wire_drop_held_packet(flow); /* TCP will retransmit the packet */
        return;
    }
    memcpy(wire->held.packet.bytes, queued->packet.bytes, queued->packet.size);
}

void wire_accept_held_packet(struct flow *flow, bool is_edited) {
    packet_queue_accept(&flow->wire->held.ticket, is_edited ? &flow->wire->held.packet : NULL);

    /* The verdict has cleared the ticket, so this only frees the copy of the packet. */
    wire_drop_held_packet(flow);
}

void wire_drop_held_packet(struct flow *flow) {
    packet_queue_drop(&flow->wire->held.ticket);
    free(flow->wire->held.packet.bytes);
    flow->wire->held.packet.bytes = NULL;
}

/* ---- labels ---- */

unsigned wire_wanted_labels(const struct flow *flow) {
    const bool is_inspected =
        flow->wire->inspection != NULL || flow->stage == FLOW_LEAVING || flow->stage == FLOW_CUT;

    unsigned labels = IS_CHOSEN | IS_ADMITTED;
    if (is_inspected) {
        labels |= IS_INSPECTED;
    }
    return labels;
}

void wire_set_labels(const struct flow *flow) {
    conntrack_set_labels(&flow->path.tuple, flow->path.zone, wire_wanted_labels(flow));
}

/* ---- the socket ---- */

bool wire_flow_is_abandoned(const struct flow *flow) {
    enum { FRESH_MS = 20 }; /* most SYNs pass at once, and the question takes time */
    struct local_socket socket;

    if (clock_ms() - flow->wire->attempt.began_at <= FRESH_MS) {
        return false;
    }
    return local_socket_query(&flow->path, &socket) && socket.state != TCP_SYN_SENT;
}

bool wire_connection_is_alive(const struct path *path) {
    struct local_socket socket;
    struct tracked entry;

    if (local_socket_query(path, &socket)) {
        return socket.state == TCP_SYN_SENT || socket.state == TCP_ESTABLISHED ||
               socket.state == TCP_FIN_WAIT1 || socket.state == TCP_FIN_WAIT2;
    }

    if (!conntrack_find(&path->tuple, path->zone, &entry)) {
        return false;
    }
    return entry.state == TCP_CONNTRACK_SYN_SENT || conntrack_entry_is_open(&entry);
}
