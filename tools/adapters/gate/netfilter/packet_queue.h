/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Packets that wait in the kernel for the gate's verdict (NFQUEUE), and packets that the gate
 * sends in the name of a program or a receiver.
 */
#include "tools/adapters/gate/netfilter/packet.h"

enum queue {
    QUEUE_NONE,
    QUEUE_SYN,      /**< SYNs of chosen connections, after the host's filter, routing and NAT */
    QUEUE_INSPECTED /**< other packets of inspected ones, with the addresses the program sees */
};

/** Names a waiting packet. All zero: none. */
struct ticket {
    enum queue queue;
    uint32_t id;
};

/** How the host has routed a packet. */
struct route {
    uint32_t device, mark;
};

struct queued {
    struct ticket ticket;
    struct packet packet;
    struct route route;
    bool is_local;  /**< it is from a socket of this network namespace */
    uint64_t guest; /**< the link-layer address that a packet from elsewhere came from; 0: none */
};

/** Bind both queues, and load the rules that fill them. These end with the process.
 * @param number  of the SYN queue; the other has the number before
 * @return a socket to watch; -1, and errno */
int packet_queue_open(int number);

/** Return whether packets can be changed. In a user namespace, as of an unprivileged container,
 * newer kernels refuse a rule that removes a note (packet.h), and drop a packet that a verdict
 * replaces. Each connection then begins as inspected. */
bool packet_queue_can_edit(void);

/** Return whether the rules have the xtables target NFQUEUE, because the kernel lacks nft_queue.
 * nft can list such rules, but not load them. */
bool packet_queue_uses_xtables(void);

/** Read some packets. take() must give a verdict for each, now or later. */
void packet_queue_read(void (*take)(struct queued *queued));

/** These give the verdict, if there is a packet, and clear the ticket.
 * @param edited  replaces the packet, if packet_queue_can_edit(); NULL: it passes as it is */
void packet_queue_accept(struct ticket *ticket, const struct packet *edited);
void packet_queue_drop(struct ticket *ticket);

/** Send a packet from any address, which needs CAP_NET_RAW. It passes the host's firewall and NAT.
 * @param zone  in which conntrack looks it up; 0: as the host's rules say
 * @return false, and errno */
bool packet_queue_send_forged(const struct tuple *tuple, uint16_t zone, struct route route,
                              const struct tcp_fields *fields);
