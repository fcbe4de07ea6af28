/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The direct mode. A flow is a program's own TCP connection to a receiver. The gate holds its SYN
 * in a netfilter queue until it has a slot, and afterwards only watches. Logged packets are hints
 * that make the gate ask sooner. The truth is conntrack's entry, and for a local program its
 * socket.
 *
 * A "guest" is a container or a virtual machine, whose sockets the gate cannot see. A "verdict"
 * lets a queued packet pass, or drops it. A "reply" is any packet of the receiver. To "forge" a
 * packet is to send it in the name of the program or the receiver.
 */
#include "tools/adapters/gate/flows/flow.h"
#include "tools/adapters/gate/netfilter/conntrack.h"

/** The time between two checks of a flow whose SYN has just passed. */
enum { CONNECTING_CHECK_MS = CHECK_MS / 4 };

/** A packet that waits in the kernel, and the gate's copy of it. */
struct held_packet {
    struct ticket ticket;
    struct packet packet; /**< the copy; its bytes are NULL if there is none */
    int64_t since;
};

enum attempt_role { ATTEMPT_ALONE, ATTEMPT_FIRST, ATTEMPT_FALLBACK };

/** A flow as one of its program's attempts to reach a receiver. All zero after a restart. */
struct attempt {
    int64_t began_at;       /**< when its first SYN came */
    uint64_t guest;         /**< the link-layer address of a guest, as in struct queued */
    uint32_t inode;         /**< the number of its local socket; 0: not known */
    enum attempt_role role; /**< its part in a pair of happy eyeballs */
    struct tuple first;     /**< the ends of the attempt whose fallback it is */
};

/** Which SYN the gate deals with, while a flow is waiting or connecting. */
enum syn_state {
    SYN_FIRST,  /**< the first, which it drops just before the program's timer expires */
    SYN_LATER,  /**< a later one, or a first one that need not be dropped */
    SYN_AWAITED /**< none: the flow has got its slot between a dropped SYN and the next one */
};

/** Whose FIN the gate has seen. With the other one, the flow ends. */
enum fin_seen { FIN_OF_NOBODY, FIN_OF_PROGRAM, FIN_OF_RECEIVER };

/** What the gate has sent to end a flow. It is only valid while that is leaving or cut. */
enum forged { FORGED_FIN, FORGED_FIN_ACKED, FORGED_RESET, FORGED_421 };

/** What the direct mode knows about the packets of a flow. Times are those of clock_ms(). */
struct wire {
    struct flow *next;             /**< the next flow in its hash bucket */
    uint32_t row;                  /**< its row in the store, counted from 1; 0: none */
    struct held_packet held;       /**< its SYN, or a command that waits for a rate limit */
    struct inspection *inspection; /**< NULL unless the gate counts its messages */

    /* The beginning */
    enum syn_state syn;
    int64_t syn_at;      /**< when its last SYN came */
    int64_t syn_gap_ms;  /**< the longest time between two SYNs; 0: it has sent one */
    bool has_fast_clock; /**< its TCP timestamps advance by at least 1 per ms */
    struct attempt attempt;

    /* The conversation */
    uint32_t isn;      /**< the program's first sequence number */
    uint32_t sent;     /**< the program's next sequence number */
    uint32_t acked;    /**< the last acknowledgement number of the receiver */
    uint32_t received; /**< the receiver's next sequence number */
    bool has_numbers;  /**< `acked` and `received` are known */
    bool is_answered;  /**< the last data came from the receiver, not from the program */
    /** The SMTP phase that the connection seems to be in while `is_answered` is set. SMTP_UNKNOWN
     * is final: the stream is opaque, as with TLS. */
    enum smtp_phase talk;

    /* The end */
    enum fin_seen fin;
    enum forged forged;
    enum tcp_conntrack tracked; /**< the state of its conntrack entry at the last check */
    int64_t check_at;           /**< when to ask the kernel again */
    int64_t socket_at;          /**< when to ask for its socket again */
    int64_t untracked_at;       /**< since when conntrack has no entry; 0: it has */
};

/** Note a guess whether a conversation that is not opaque is within a message, AUTH or a reply. */
static inline void wire_guess_in_message(struct wire *wire, bool in_message) {
    if (wire->talk != SMTP_UNKNOWN) {
        wire->talk = in_message ? SMTP_IN_MAIL : SMTP_IDLE;
    }
}

/** Had conntrack seen a FIN or a reset at the last check? Those states follow ESTABLISHED. */
static inline bool wire_flow_is_closing(const struct flow *flow) {
    return flow->wire->tracked > TCP_CONNTRACK_ESTABLISHED;
}

/* ---- store.c ---- */

/** Open the store, add its flows, and call take() for each. @return false, after a message */
bool flow_store_open(void (*take)(struct flow *flow));

/** Only read it, and call take() for each flow with a slot. Another gate may have it open. */
void flow_store_each_flow_with_slot(void (*take)(const struct path *path));

/** Write the flow to its row, and allocate that if it has none. A failure leaves the flow dirty. */
void flow_store_write(struct flow *flow);

/** Free a row of the store. Row 0 stands for none, and is ignored. */
void flow_store_erase(uint32_t row);

/* ---- wire.c ---- */

/** Find a flow by its ends as the program sees them. @return NULL: there is none */
struct flow *wire_find_flow(const struct tuple *tuple);

/** As flow_add(), for a flow that wire_find_flow() does not know yet. */
struct flow *wire_add_flow(const struct flow *initial);
void wire_remove_flow(struct flow *flow);

/** Keep a packet in the queue, instead of the one that the flow has. */
void wire_hold_packet(struct flow *flow, const struct queued *queued);

/** Give the verdict for the held packet, if there is one. is_edited: the copy replaces it */
void wire_accept_held_packet(struct flow *flow, bool is_edited);
void wire_drop_held_packet(struct flow *flow);

/** Give its conntrack entry the labels of an admitted connection in its stage. */
void wire_set_labels(const struct flow *flow);
unsigned wire_wanted_labels(const struct flow *flow);

/** Has the local program of a waiting flow closed its socket? */
bool wire_flow_is_abandoned(const struct flow *flow);

/** Can the receiver still have this connection? */
bool wire_connection_is_alive(const struct path *path);

/* ---- ending.c ---- */

/** Answer a SYN in the receiver's place, with a 421. @return false, and errno */
bool ending_refuse_syn(const struct flow *flow, uint32_t isn, const char *reason);

/** The same, but log the reason, and a failure. */
void ending_refuse_syn_and_log(const struct flow *flow, uint32_t isn, const char *reason);

/** Let an edited copy of a queued packet of an open connection pass in its place. */
void ending_accept_edited_packet(const struct flow *flow, struct ticket *ticket,
                                 const struct packet *edited, bool is_reply);

/** Close an idle connection so that a reply which the receiver still owes reaches the program.
 * @return false: its socket has more to send */
bool ending_half_close(struct flow *flow, const char *reason);

/** Reset a connection. with_reply: the program gets a 421 instead of a reset */
void ending_cut(struct flow *flow, const char *reason, bool with_reply);

/** Give the verdict for a packet of a flow that is leaving or cut.
 * @return false: the flow is open again, and the packet still waits */
bool ending_handle_packet(struct flow *flow, struct queued *queued, bool is_reply);

/** Call this at each check of a leaving flow. */
void ending_continue_half_close(struct flow *flow, int64_t now);

/* ---- inspection.c ---- */

/** Begin or stop to count its messages, as its limits demand.
 * @param is_new  it has not been greeted yet */
void inspection_start_or_stop(struct flow *flow, bool is_new);

/** Give the verdict for a packet of a flow with an inspection, or hold it. */
void inspection_handle_packet(struct flow *flow, struct queued *queued, bool is_reply);

/** Call this at each sweep of an open flow. */
void inspection_continue(struct flow *flow);

/* ---- fallback.c ---- */

/** Find out whether a new flow, which has its names, is the fallback of an earlier one. */
void fallback_pair_attempts(struct flow *flow);

/** The operation `standing` of struct mode. */
enum standing fallback_standing(const struct flow *flow);

/** Call these when a connecting flow ends without an answer to its SYN, or gets one. */
void fallback_note_unanswered_syn(const struct flow *flow);
void fallback_note_answered_syn(const struct flow *flow);

/** Refuse a waiting flow, unless a 421 could keep its program from an address that works. Then the
 * flow goes on waiting, or ends without an answer. */
void fallback_refuse_or_put_off(struct flow *flow, const char *reason);

/* ---- syn.c ---- */

/** Remember the source of a SYN before NAT. */
void syn_record_source_before_nat(const struct packet *packet);

/** Remember that the conntrack zone of that SYN has these bits. */
void syn_note_conntrack_zone(const struct packet *packet, uint16_t bits);

/** Give the verdict for a SYN, or hold it. */
void syn_handle(struct queued *queued);

/** Call this at each sweep of a waiting flow. */
void syn_check_waiting_flow_if_due(struct flow *flow, int64_t now);

/* The operations `admitted` and `still_waits` of struct mode. */
void syn_pass_admitted_flow(struct flow *flow, bool is_new);
bool syn_sender_still_waits(const struct flow *flow, int64_t now);

/* ---- watch.c ---- */

/** Learn from a packet that has passed, or is about to. */
void watch_track_packet(struct flow *flow, const struct packet *packet, bool is_reply);

/** Call this at each sweep of an admitted flow. */
void watch_check_flow_if_due(struct flow *flow, int64_t now);

/* ---- conversation.c ---- */

/** Learn from a packet of an open flow that has ACK, and is no reset. */
void conversation_track_packet(struct flow *flow, const struct packet *packet, bool is_reply);

/** The operation `phase` of struct mode. */
enum smtp_phase conversation_smtp_phase(const struct flow *flow);
