/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The direct mode. A flow is a program's own TCP connection to a receiver. The gate holds its SYN
 * in a netfilter queue until it has a slot, and afterwards only watches.
 *
 * Invariant: no SYN of a chosen connection leaves the host without a slot, and the slot is released
 * only when the connection has ended or can no longer come about. Logged packets are hints that
 * make the gate ask sooner. The truth is conntrack's entry, and for a local program its socket.
 *
 * Each file calls only those before it:
 *
 *   flow_store.c      the file from which the next gate continues
 *   flow_booking.c    capacity in rate limits for the first message
 *   flow.c            the table of flows, and what the kernel says about one
 *   flow_ending.c     refusing, closing and cutting a connection
 *   flow_messages.c   limits for messages and recipients
 *   flow_fallback.c   programs that try several addresses of a receiver
 *   flow_admission.c  from the SYN to a slot
 *   flow_watch.c      following an admitted connection to its end
 *   flow_eviction.c   which connections must give up their slots
 *   direct.c          events, start and stop
 */
#include <urcu/list.h>

#include "tools/lib/attempt.h"
#include "tools/slotshare-gate/conntrack.h"
#include "tools/slotshare-gate/gate.h"
#include "tools/slotshare-gate/packet_queue.h"

enum flow_stage {
    FLOW_WAITING,    /**< its SYN is held */
    FLOW_CONNECTING, /**< its SYN may pass, and has no answer yet */
    FLOW_OPEN,
    FLOW_LEAVING, /**< the gate has sent a FIN in the program's name */
    FLOW_CUT,     /**< the gate has reset it */
    FLOW_GONE     /**< the next sweep frees it */
};

enum flow_claim {
    CLAIM_MISSING, /**< it needs a slot, and has not asked, or could not */
    CLAIM_QUEUED,
    CLAIM_HELD,
    CLAIM_BORROWED, /**< it uses a slot that its program has acquired */
    CLAIM_NEEDLESS  /**< no limit applies, or it has ended */
};

/** What a restart keeps of a flow. This is a stored format: see flow_store.c. */
struct flow_state {
    struct tuple tuple;  /**< as the program sees it */
    union address outer; /**< its source as the receiver sees it */
    struct route route;
    uint16_t zone;     /**< of conntrack, for the program's packets */
    uint32_t isn;      /**< the program's first sequence number */
    uint32_t sent;     /**< its next one */
    uint32_t acked;    /**< its next one, as far as the receiver has confirmed */
    uint32_t received; /**< the receiver's next one */
    uint8_t stage;     /**< enum flow_stage */
    uint8_t claim;     /**< enum flow_claim */
    /* Flags are bytes, because a bool from a file can have an invalid value. */
    uint8_t is_local;          /**< its socket is in this network namespace */
    uint8_t has_numbers;       /**< `acked` and `received` are known */
    uint8_t is_answered;       /**< the receiver has sent last */
    uint8_t is_opaque;         /**< TLS or BDAT: commands cannot be seen any more */
    uint8_t in_message;        /**< it seems to be within a mail transaction, AUTH or a reply */
    uint8_t is_fin_acked;      /**< the receiver has confirmed the gate's FIN */
    int32_t slot_owner;        /**< the process that has the connection and own slots; 0: none */
    int64_t active_at;         /**< when data last passed, in ms */
    uint64_t borrowed_counter; /**< hash of the counter that the borrowed slot must have; 0: any */
    slotshare_slot slot;
    char binding[SLOTSHARE_BINDING_MAX + 1];
    char domain[NAME_BYTES], host[NAME_BYTES];
    uint8_t owes_message; /**< its first message has not been counted */
    uint8_t is_paid; /**< its next MAIL has been counted, unless data after `sent` passes unseen */
};

/** A packet that waits in the kernel, and the gate's copy of it. */
struct held_packet {
    struct ticket ticket;
    struct packet packet; /**< bytes: NULL: no copy */
    int64_t since;
};

struct booking {
    uint64_t key;    /**< of its limits for messages, as in struct message_rates; 0: none */
    int64_t paid_at; /**< when its first message was counted, if that has not begun; else 0 */
    uint32_t count;  /**< of limits in which it has reserved capacity */
    uint16_t bucket[SLOTSHARE_COUNTERS_MAX];
};

/** A flow as one of its program's attempts to reach a receiver. All zero after a restart. */
struct attempt {
    int64_t began_at, passed_at; /**< when its first SYN came, and when one passed; 0: none has */
    uint64_t guest;              /**< as in struct queued */
    uint32_t inode;              /**< of its local socket; 0: not known */
    bool has_fallback, is_fallback;
    struct tuple first; /**< of the attempt whose fallback it is */
};

struct flow {
    struct flow_state state;
    struct cds_list_head place;
    struct flow *next;       /**< in its hash bucket */
    uint32_t row;            /**< in the store, + 1; 0: none */
    bool is_dirty;           /**< the store is behind */
    bool had_slot;           /**< in the previous gate */
    bool is_named;           /**< `domain` and `host` were chosen */
    int64_t since;           /**< when the stage began, in ms */
    int64_t check_at;        /**< when to ask the kernel again */
    int64_t look_at;         /**< when to ask about its limits again */
    int64_t ends_at;         /**< when it counts as ended; 0: not known */
    int64_t socket_at;       /**< when to ask for its socket again */
    int64_t untracked_at;    /**< since when conntrack has no entry; 0: it has */
    int64_t excess_at;       /**< since when its slot is in excess; 0: it is not */
    int64_t syn_at;          /**< when its last SYN came */
    int64_t syn_gap_ms;      /**< the longest between two SYNs; 0: it has sent one */
    int64_t spared_until;    /**< no FIN before, because the last one got no answer */
    struct held_packet held; /**< its SYN, or a command that waits for a rate limit */
    int result;              /**< of its last request for a slot */
    int doubts;              /**< looks in a row at which `slot_owner` had too few slots */
    int reports;             /**< of replies, since the program has sent */
    uint32_t turns;          /**< of the conversation, since it is opaque */
    uint64_t rules;          /**< segment_facts.rules when its limits were last read */
    bool has_fast_clock;     /**< its TCP timestamps advance by at least 1 per ms */
    bool is_syn_spent;       /**< its first SYN was dropped on purpose, or need not be */
    bool awaits_syn;         /**< it got its slot between that SYN and the next one */
    bool counts_first;       /**< its request for a slot also counts a message */
    bool books_later;        /**< or it books that message when it has the slot */
    bool has_message_limit, has_recipient_limit;
    bool is_half_closed;   /**< conntrack has seen a FIN */
    bool has_receiver_fin; /**< the gate has seen it */
    bool has_program_fin;  /**< the same */
    bool has_got_421;      /**< when it was cut */
    struct booking booking;
    struct attempt attempt;
    struct inspection *inspection; /**< while the gate counts its messages */
};

enum {
    CHECK_MS = 1000,            /**< between two questions about a flow */
    REPLY_PATIENCE_MS = 660000, /**< RFC 5321 allows 10 minutes for the reply to a message */
    FLOWS_MAX = 65536
};

/* ---- flow_store.c ---- */

/** Open the store, and call take() for each state in it. @return false, after a message */
bool flow_store_open(void (*take)(const struct flow_state *state, uint32_t row));

/** Only read it. Another gate may have it open. */
void flow_store_read(void (*take)(const struct flow_state *state, uint32_t row));

void flow_store_write(struct flow *flow);

/** row: as in struct flow */
void flow_store_erase(uint32_t row);

/* ---- flow_booking.c ---- */

/** Do these limits have capacity for a message, besides what flows have reserved? */
bool rate_limits_can_reserve_message(const struct message_rates *rates);
void reserve_first_message(struct flow *flow, const struct message_rates *rates);

/** Has another flow left a counted message that this one can use? */
bool prepaid_message_is_available(const struct flow *flow);
void use_prepaid_message(struct flow *flow);

/** Its first message has begun, and is counted. */
void mark_first_message_counted(struct flow *flow);

/** Leave its capacity to other flows. If it sends a message after all, that is counted then. */
void cancel_first_message_reservation(struct flow *flow);

/** Call this at each sweep of an admitted flow. */
void expire_first_message_reservation(struct flow *flow, int64_t now);

/* ---- flow.c ---- */

extern struct cds_list_head flows; /**< the oldest first */

/** Find out whether the kernel can be asked for sockets. */
void flows_probe_sock_diag(void);

/** @return NULL: there is none */
struct flow *flow_find(const struct tuple *tuple);

/** Add a flow. @return NULL: the table is full, or there is no memory */
struct flow *flow_add(const struct flow_state *state);

/** Return the state of a new flow, with its binding. Its names are the receiver's address. */
struct flow_state flow_initial_state(const struct tuple *tuple, const union address *outer);

/** Is any flow in the stage FLOW_WAITING? A flow never returns to that. */
bool flows_are_waiting(void);
void flow_set_stage(struct flow *flow, enum flow_stage stage);

/** Release its slot, or leave the queue. Then it has this claim. */
void flow_release_slot(struct flow *flow, enum flow_claim claim);

/** Release its slot, and forget it. It stays valid until flows_free_ended(). */
void flow_end(struct flow *flow);
void flows_free_ended(void);

/** Keep a packet in the queue, instead of the one that the flow has. */
void flow_hold_packet(struct flow *flow, const struct queued *queued);

/** Give the verdict for the held packet, if there is one. is_edited: the copy replaces it */
void flow_accept_held_packet(struct flow *flow, bool is_edited);
void flow_drop_held_packet(struct flow *flow);

/** Give its conntrack entry the labels of an admitted connection in its stage. */
void flow_set_conntrack_labels(const struct flow *flow);
unsigned flow_conntrack_labels(const struct flow *flow);

/** Return its limits, which are valid until the next call. NULL: they are not known */
const struct slotshare_explanation *flow_look_up_limits(const struct flow *flow);
struct slotshare_connection flow_connection_names(const struct flow *flow);
uint64_t counter_hash(const char *name);

/** What the kernel says about a local socket. */
struct local_socket {
    int state;                  /**< as TCP_ESTABLISHED; 0: there is no such socket */
    uint32_t timer_ms;          /**< until its next retransmission */
    uint32_t retransmissions;   /**< timeouts in a row */
    uint32_t unacked;           /**< bytes that the program has written */
    uint32_t sent_ms, heard_ms; /**< since the last data in each direction; both 0: unknown */
    uint32_t inode;
    uid_t user;
};

/** @return false: the socket is not local, or the kernel cannot be asked */
bool flow_query_local_socket(const struct flow_state *state, struct local_socket *out);

/** Has the local program of a waiting flow closed its socket? */
bool flow_is_abandoned(const struct flow *flow);

/** Can the receiver still have this connection? */
bool flow_is_alive(const struct flow_state *state);

/* ---- flow_ending.c ---- */

/** Answer a SYN in the receiver's place, with a 421. @return false, and errno */
bool refuse_syn(const struct flow_state *state, const char *reason);

/** The same for a waiting flow, which ends. */
void flow_refuse(struct flow *flow, const char *reason);

/** Let an edited copy of a queued packet of an open connection pass in its place. */
void flow_pass_edited(const struct flow *flow, struct ticket *ticket, const struct packet *edited,
                      bool is_reply);

/** Close an idle connection so that a reply which the receiver still owes reaches the program. */
void flow_half_close(struct flow *flow, const char *reason);

/** Reset a connection. with_reply: the program gets a 421 instead of a reset */
void flow_reset(struct flow *flow, const char *reason, bool with_reply);

/** Give the verdict for a packet of a flow that is leaving or cut.
 * @return false: the flow is open again, and the packet still waits */
bool handle_packet_of_closing_flow(struct flow *flow, struct queued *queued, bool is_reply);

/** Call this at each check of a leaving flow. */
void continue_half_close(struct flow *flow, int64_t now);

/* ---- flow_messages.c ---- */

/** Note whether these limits count messages or recipients. */
void flow_note_message_limits(struct flow *flow, const struct slotshare_explanation *limits);

/** Count its first message if that is still owed, because it may have passed unseen. */
void count_first_message_if_owed(struct flow *flow);

/** The same after a restart, which has lost its reservation. That message may still be to come. */
void count_first_message_in_advance(struct flow *flow);

/** Begin or stop to count its messages, as its limits demand.
 * @param is_new  it has not been greeted yet */
void start_or_stop_message_counting(struct flow *flow, bool is_new);

/** Give the verdict for a packet of a flow with an inspection, or hold it. */
void inspect_packet_for_messages(struct flow *flow, struct queued *queued, bool is_reply);

/** Call this at each sweep of an open flow. */
void refresh_flow_message_limits(struct flow *flow);

/** Tell `status` that the limits of a flow cannot count its messages. */
void report_uncountable_messages(const struct flow *flow, bool is_likely_over);

/* ---- flow_fallback.c ---- */

/** Find out whether a new flow, which has its names, is the fallback of an earlier one. */
void pair_happy_eyeballs_attempts(struct flow *flow);

/** Is it a fallback whose first attempt has not had its head start yet? */
bool fallback_must_wait_for_first_attempt(const struct flow *flow);

/** Call these when a connecting flow ends without an answer to its SYN, or gets one. */
void note_unanswered_syn(const struct flow *flow);
void note_answered_syn(const struct flow *flow);

/** Has its address left a SYN unanswered lately, and answered none since? */
bool address_drops_syns(const struct flow *flow);

/** Refuse a waiting flow, unless a 421 could keep its program from an address that works. Then the
 * flow goes on waiting, or ends without an answer. */
void refuse_unless_other_attempt_runs(struct flow *flow, const char *reason);

/* ---- flow_admission.c ---- */

/** Remember the source of a SYN before NAT. */
void admission_note_syn_before_nat(const struct packet *packet);

/** Remember that the conntrack zone of that SYN has these bits. */
void admission_note_conntrack_zone(const struct packet *packet, uint16_t bits);

/** Give the verdict for a SYN, or hold it. */
void admission_handle_syn(struct queued *queued);

/** Continue the flows for which the library's queue has a result. */
void admission_handle_granted_slots(void);

/** Call this before each sweep, and then admission_check_waiting_flow() for each flow. */
void admission_begin_sweep(void);
void admission_check_waiting_flow(struct flow *flow, int64_t now);

/* ---- flow_watch.c ---- */

/** Learn from a packet that has passed, or is about to. */
void track_packet_of_admitted_flow(struct flow *flow, const struct packet *packet, bool is_reply);

/** Call this at each sweep of an admitted flow. */
void check_admitted_flow_if_due(struct flow *flow, int64_t now);

/* ---- flow_eviction.c ---- */

/** End the connections that must give up their slots. Call this at each sweep. */
void eviction_sweep(int64_t now);
