/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Query and change the kernel's connection tracking table, over ctnetlink. The gate stores the
 * state of each connection, such as "admitted", in its conntrack labels, which the firewall rules
 * match.
 */
#include <linux/netfilter/nf_conntrack_tcp.h>

#include "tools/adapters/gate/netfilter/packet.h"

/** The numbers of the gate's labels, as in `ct label 120`. */
enum {
    LABEL_CHOSEN = 120,    /**< it needs a slot, so its SYN goes to the gate */
    LABEL_INSPECTED = 121, /**< each of its packets goes to the gate */
    LABEL_ADMITTED = 122,  /**< the gate has let its SYN pass */
    LABEL_REFUSED = 123    /**< the gate answers it, so the program's packets are dropped */
};

/** The same labels as a set. */
enum { IS_CHOSEN = 1, IS_INSPECTED = 2, IS_ADMITTED = 4, IS_REFUSED = 8, ALL_LABELS = 15 };

/** A set of labels as the kernel stores it. */
struct label_bits {
    unsigned long word[16 / sizeof(unsigned long)];
};
struct label_bits conntrack_label_bits(unsigned labels);

struct tracked {
    struct tuple tuple;  /**< its ends as its first packet had them, before NAT */
    union address outer; /**< its source after NAT */
    enum tcp_conntrack state;
    unsigned labels;
    uint16_t zone, reply_zone; /**< the conntrack zone of each direction */
    bool server_closed_first;
    bool is_assured; /**< the client has completed the handshake */
    /** It is in a flowtable, so no rule sees its packets; it leaves that when idle. */
    bool is_offloaded;
};

/** Is it past the SYN, and has at most one side closed it? */
static inline bool conntrack_entry_is_open(const struct tracked *entry) {
    return entry->state >= TCP_CONNTRACK_SYN_RECV && entry->state <= TCP_CONNTRACK_CLOSE_WAIT;
}

/** Does the kernel have conntrack zones? */
bool conntrack_has_zones(void);

/* A tuple names an entry only together with the zone of its direction. The default zone is 0. */

/** @return false: there is no such entry, or the kernel could not be asked */
bool conntrack_find(const struct tuple *tuple, uint16_t zone, struct tracked *out);

/** Replace the gate's labels of an entry, and keep those of others. */
void conntrack_set_labels(const struct tuple *tuple, uint16_t zone, unsigned labels);

/** Set an entry back to ESTABLISHED, after a FIN that was not the client's own. */
void conntrack_set_established(const struct tuple *tuple, uint16_t zone);

/** Create a short-lived entry with LABEL_REFUSED, so that the host's firewall takes the gate's
 * answers for those of the server. @return false, and errno */
bool conntrack_add_entry_for_refusal(const struct tuple *tuple, uint16_t zone);

/** Call take() for each TCP entry with LABEL_CHOSEN. @return false, and errno */
bool conntrack_list(void (*take)(const struct tracked *entry));

/** Call this in a child process that has closed its descriptors. */
void conntrack_reset_after_fork(void);
