/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A flow is one SMTP connection of a program, in either mode. Its functions make each decision
 * about it: when it gets a slot (admission), whether that is one of its program (borrowing), when
 * its messages count (counting), and when it must give way (eviction). A mode only carries that
 * out, through `struct mode`: the direct mode with verdicts on packets, the relay with sockets.
 *
 * Invariant: no connection to a receiver begins without a slot, and the slot is released only when
 * the connection has ended or can no longer come about.
 *
 * A flow has three states. Its stage says how far the connection is. From each, it can be GONE:
 *
 *            slot               answer        evicted
 *   WAITING ------> CONNECTING --------> OPEN --------> LEAVING
 *
 *   direct:  LEAVING -> OPEN        the program has sent before the gate's FIN arrived
 *            OPEN, LEAVING -> CUT   at a deadline, or a message is refused
 *   relay:   OPEN -> LEAVING        also when the program has closed its side
 *            LEAVING -> PARKED      it was evicted between two messages
 *            PARKED -> WAITING -> CONNECTING -> RESUMING -> OPEN     at the program's next command
 *            any -> ENDING          the receiver has closed, or the gate has sent a 421
 *
 * Its claim says which slot it has. An open flow is MISSING again if the program releases the slot
 * that it has borrowed, or if a restart has lost its own:
 *
 *   MISSING -> QUEUED -> HELD or BORROWED -> NEEDLESS        any step can be left out
 *
 * Its payment says whether its next message has been counted. flow_booking.c has the reasons:
 *
 *   NONE -> OWED                     it gets a slot at once, and reserves a message
 *   NONE -> AFTER_SLOT -> OWED       the same, after a wait for a slot
 *   NONE -> WITH_SLOT -> PAID        it waits for a rate limit, or no limit counts messages
 *   OWED, PAID -> NONE               the message begins
 *   PAID -> OWED                     it leaves its count to another flow
 *   OWED -> PAID                     TLS begins, or the gate restarts; also by another flow's count
 */
#include <urcu/list.h>

#include "tools/lib/booking.h"
#include "tools/slotshare-gate/conntrack.h"
#include "tools/slotshare-gate/gate.h"
#include "tools/slotshare-gate/packet_queue.h"

/** The values up to FLOW_CUT are stored, and so are those of the claim. */
enum flow_stage {
    FLOW_WAITING,    /**< it has no slot yet, so the receiver knows nothing of it */
    FLOW_CONNECTING, /**< a SYN may leave, and has no answer yet */
    FLOW_OPEN,
    FLOW_LEAVING,  /**< the gate has sent the receiver a FIN */
    FLOW_CUT,      /**< the gate has reset it */
    FLOW_RESUMING, /**< the relay repeats the beginning of the conversation */
    FLOW_PARKED,   /**< the idle program has no connection to the receiver, without knowing it */
    FLOW_ENDING,   /**< the relay waits until the program has read the last reply */
    FLOW_GONE      /**< the next sweep frees it */
};

enum flow_claim {
    CLAIM_MISSING,  /**< it needs a slot, and has not asked, or could not */
    CLAIM_QUEUED,   /**< it waits in the library's queue */
    CLAIM_HELD,     /**< the gate has acquired a slot for it */
    CLAIM_BORROWED, /**< it uses a slot that its program has acquired */
    CLAIM_NEEDLESS  /**< no limit applies, or it has ended */
};

enum flow_payment {
    PAYMENT_NONE,       /**< its next message is counted when the gate sees it begin */
    PAYMENT_WITH_SLOT,  /**< its request for a slot also counts a message */
    PAYMENT_AFTER_SLOT, /**< it reserves a message when its request for a slot succeeds */
    PAYMENT_OWED,       /**< its first message must be counted, even if it passes unseen */
    PAYMENT_PAID        /**< its next MAIL has been counted, unless data passes unseen before */
};

/** The most detailed thing that the limits of a flow count. */
enum counted { COUNTS_CONNECTIONS, COUNTS_MESSAGES, COUNTS_RECIPIENTS };

/** Where a connection comes from, and where it goes. */
struct path {
    struct tuple tuple;  /**< its ends as the program sees them */
    union address outer; /**< its source as the receiver sees it */
    struct route route;  /**< its interface and mark; zero in the relay */
    uint16_t zone;       /**< the conntrack zone of the program's packets */
    bool is_local;       /**< the program's socket is in this network namespace */
};

/** Times are those of clock_ms(). */
struct flow {
    struct cds_list_head place; /**< its link in `flows` */
    union {                     /**< what only its mode knows */
        struct wire *wire;
        struct relayed *relayed;
    };
    enum flow_stage stage;
    enum flow_claim claim;
    enum flow_payment payment;
    int64_t since;     /**< when the stage began */
    int64_t passed_at; /**< when its first SYN left the host; 0: none has */
    int64_t active_at; /**< when data last passed */
    int64_t ends_at;   /**< when a connection that is closing counts as ended; 0: not known */
    bool is_dirty;     /**< it has changed since the mode last saved it */

    /* Admission */
    struct path path;
    char binding[SLOTSHARE_BINDING_MAX + 1];
    struct names names;
    bool is_named;       /**< `names` were chosen; until then, they are the receiver's address */
    bool has_early_data; /**< its SYN carries data (TCP Fast Open) */
    slotshare_slot slot;
    int result;      /**< what its last request for a slot has returned */
    int64_t look_at; /**< when to ask about its limits, or its program's slots, again */

    /* Borrowing */
    pid_t slot_owner;          /**< the process that has the connection and own slots; 0: none */
    uint64_t borrowed_counter; /**< hash of the counter that the borrowed slot must have; 0: any */
    int doubts;                /**< looks in a row at which `slot_owner` had too few slots */

    /* Counting */
    enum counted counts;
    uint64_t rules;         /**< segment_facts.rules when `counts` was set */
    struct booking booking; /**< the reservation of its first message */
    uint64_t message_key; /**< as in struct limits_view; 0: it can use no credit, and leaves none */
    int64_t paid_at;      /**< when its first message was counted, if that has not begun; else 0 */
    int64_t paused_at;    /**< since when a message waits for a rate limit; 0: none does */
    uint32_t turns;       /**< how often the receiver has answered since commands cannot be seen */
    int reports;          /**< lines of replies that were reported since the program has sent */

    /* Eviction */
    int64_t excess_at;    /**< since when its slot is in excess; 0: it is not */
    int64_t spared_until; /**< no FIN before this time, because the last one got no answer */
};

enum {
    CHECK_MS = 1000,            /**< between two questions about a flow */
    REPLY_PATIENCE_MS = 660000, /**< RFC 5321 allows 10 minutes for the reply to a message */
    FLOWS_MAX = 65536
};

/* ---- the list of flows ---- */

extern struct cds_list_head flows; /**< the oldest first */
extern size_t flows_most;          /**< how many there can be; at most FLOWS_MAX */

/** Return a waiting flow, with its binding. It is not in the list, and has no part for its mode. */
struct flow flow_on_path(const struct path *path);

/** Add a copy, whose part for the mode is zero. @return NULL: too many flows, or no memory */
struct flow *flow_add(const struct flow *initial);

/** Is any flow in the stage FLOW_WAITING? */
bool flows_are_waiting(void);
void flow_set_stage(struct flow *flow, enum flow_stage stage);

/** Release its slot, or leave the queue. Then it has this claim. */
void flow_release_slot(struct flow *flow, enum flow_claim claim);

/** Release its slot, and forget it. It stays valid until the end of the next sweep. */
void flow_end(struct flow *flow);

/** Look at all flows. Call this every SWEEP_MS, but not while events are handled. */
void flows_sweep(void);

/** The limits of a flow. Both parts are empty if they are not known. */
struct flow_limits {
    struct limits_view view;
    struct slotshare_explanation why; /**< it has their names, and also the observed ones */
};

/** Return its limits, which are valid until the next call. */
const struct flow_limits *flow_look_up_limits(const struct flow *flow);

/** Is this limit set for particular receivers? */
static inline bool limit_is_for_specific_receiver(const struct slotshare_limit *limit) {
    return limit->limit != SLOTSHARE_UNLIMITED && limit->scope != SLOTSHARE_SCOPE_GLOBAL &&
           limit->scope != SLOTSHARE_SCOPE_BINDING;
}

static inline bool connection_limit_is_full(const struct bound *bound) {
    return bound->window_ms == 0 && !bound->admits;
}

struct slotshare_connection flow_connection_names(const struct flow *flow);

/** Log why the gate ends a flow, but at most one flow in a second. */
void flow_log_end(const struct flow *flow, const char *reason);

/** Write the reply that tells its program the reason. code: such as "4.3.2" */
void flow_format_421(char out[PACKET_TEXT_MAX], const struct flow *flow, const char *code,
                     const char *reason);

/** Report a line of a reply that may be a refusal, but not those of an endless reply. */
void flow_report_reply(struct flow *flow, const char *line);

/* ---- admission ---- */

#define TOO_MANY_FLOWS "too many connections wait at the gate, try again later"

static inline enum standing flow_standing(const struct flow *flow) {
    return flow->stage == FLOW_WAITING && settings.mode->standing != NULL
               ? settings.mode->standing(flow)
               : STANDING_READY;
}

/** Try to get a slot for a flow whose claim is missing. If that fails, the sweeps go on. */
void admission_request_slot(struct flow *flow);

/** Continue the flows for which the library's queue has a result. */
void admission_handle_granted_slots(struct watcher *self, uint32_t events);

/** Call this before each sweep, and then admission_check_flow() for each flow. */
void admission_begin_sweep(void);
void admission_check_flow(struct flow *flow, int64_t now);

/* ---- borrowing ---- */

enum loan { LOAN_POSSIBLE, LOAN_NO_SLOT, LOAN_OTHER_RECEIVER };

/** Has its program a slot that no other flow uses, and that covers this one?
 * @param counter  set to the value for `borrowed_counter` */
enum loan borrowing_find_slot(const struct flow *flow, uint64_t *counter);

/** Call this at each sweep of a flow with a borrowed slot. */
void borrowing_check_loan(struct flow *flow, int64_t now);

/* ---- flow_booking.c ---- */

/** Has another flow left a counted message that this one can use? */
bool prepaid_message_is_available(const struct flow *flow);
void use_prepaid_message(struct flow *flow);

/** Its first message has begun, and is counted. Then it has this payment. */
void mark_first_message_counted(struct flow *flow, enum flow_payment payment);

/** Leave its capacity to other flows. If it sends a message after all, that is counted then. */
void cancel_first_message_reservation(struct flow *flow);

/** Call this at each sweep of an admitted flow. */
void expire_first_message_reservation(struct flow *flow, int64_t now);

/* ---- counting ---- */

/** Note whether these limits count messages or recipients. */
void counting_note_limits(struct flow *flow, const struct limits_view *limits);

/** The same for an open flow, if the limits have changed. @return whether they have */
bool counting_refresh_limits(struct flow *flow);

/** Count the message that begins with this step, if a limit counts it there. TLS counts as one.
 * @return as slotshare_message_for(); unless it is SLOTSHARE_OK, the step must not pass */
int counting_admit_step(struct flow *flow, const struct smtp_tracker *smtp, enum smtp_step step);

/** A step waits, after this result. @return why the flow must end; NULL: try again later */
const char *counting_pause(struct flow *flow, const struct smtp_tracker *smtp, int result);

/** A message may have passed unseen, or nobody will see it. Count it if it is owed. */
void counting_assume_message(struct flow *flow);

/** Count an owed message after a restart, which has lost its reservation. It may still come. */
void counting_pay_in_advance(struct flow *flow);

/** Its commands cannot be seen any more, after TLS or BDAT. This and the next call tell `status`.
 */
void counting_lose_sight(struct flow *flow);

/** The receiver of such a flow has answered the program. */
void counting_note_unseen_turn(struct flow *flow);

/* ---- eviction ---- */

/** End the connections that must give up their slots. Call this at each sweep. */
void eviction_sweep(int64_t now);

/** Has it been silent for so long that it may be closed? */
bool flow_is_idle(const struct flow *flow, int64_t now);

/** Ask whether a busy flow that can give way at no cost should. If so, it must.
 * @param turn_ms  for so long it keeps a slot that only waiters of this host want */
bool eviction_takes_slot(struct flow *flow, int64_t turn_ms);

/* ---- the direct mode ---- */

/** A packet that waits in the kernel, and the gate's copy of it. */
struct held_packet {
    struct ticket ticket;
    struct packet packet; /**< bytes: NULL: no copy */
    int64_t since;
};

enum attempt_role { ATTEMPT_ALONE, ATTEMPT_FIRST, ATTEMPT_FALLBACK };

/** A flow as one of its program's attempts to reach a receiver. All zero after a restart. */
struct attempt {
    int64_t began_at;       /**< when its first SYN came */
    uint64_t guest;         /**< as in struct queued */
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
    uint32_t row;                  /**< its row in the store, + 1; 0: none */
    struct held_packet held;       /**< its SYN, or a command that waits for a rate limit */
    struct inspection *inspection; /**< NULL unless the gate counts its messages */

    /* The beginning */
    enum syn_state syn;
    int64_t syn_at;      /**< when its last SYN came */
    int64_t syn_gap_ms;  /**< the longest time between two SYNs; 0: it has sent one */
    bool has_fast_clock; /**< its TCP timestamps advance by at least 1 per ms */
    struct attempt attempt;

    /* The conversation */
    uint32_t isn;         /**< the program's first sequence number */
    uint32_t sent;        /**< the program's next sequence number */
    uint32_t acked;       /**< the last acknowledgement number of the receiver */
    uint32_t received;    /**< the receiver's next sequence number */
    bool has_numbers;     /**< `acked` and `received` are known */
    bool is_answered;     /**< the receiver has sent last */
    enum smtp_phase talk; /**< the phase that it seems to be in whenever it is answered */

    /* The end */
    enum fin_seen fin;
    enum forged forged;
    enum tcp_conntrack tracked; /**< the state of its conntrack entry at the last check */
    int64_t check_at;           /**< when to ask the kernel again */
    int64_t socket_at;          /**< when to ask for its socket again */
    int64_t untracked_at;       /**< since when conntrack has no entry; 0: it has */
};

/** Note a guess whether a conversation that is not opaque is within a message, AUTH or a reply. */
static inline void wire_set_in_message(struct wire *wire, bool in_message) {
    if (wire->talk != SMTP_UNKNOWN) {
        wire->talk = in_message ? SMTP_IN_MAIL : SMTP_IDLE;
    }
}

/* ---- the store ---- */

/** Open the store, add its flows, and call take() for each. @return false, after a message */
bool flow_store_open(void (*take)(struct flow *flow));

/** Only read it, and call take() for each flow with a slot. Another gate may have it open. */
void flow_store_read_holders(void (*take)(const struct path *path));

void flow_store_write(struct flow *flow);

/** row: as in struct wire */
void flow_store_erase(uint32_t row);

/* ---- the table of flows, and what the kernel says about one ---- */

/** Find out whether the kernel can be asked for sockets. */
void flows_probe_sock_diag(void);

/** @return NULL: there is none */
struct flow *flow_find(const struct tuple *tuple);

/** As flow_add(), for a flow that flow_find() does not know yet. */
struct flow *wire_add(const struct flow *initial);
void wire_remove(struct flow *flow);

/** Keep a packet in the queue, instead of the one that the flow has. */
void flow_hold_packet(struct flow *flow, const struct queued *queued);

/** Give the verdict for the held packet, if there is one. is_edited: the copy replaces it */
void flow_accept_held_packet(struct flow *flow, bool is_edited);
void flow_drop_held_packet(struct flow *flow);

/** Give its conntrack entry the labels of an admitted connection in its stage. */
void flow_set_conntrack_labels(const struct flow *flow);
unsigned flow_conntrack_labels(const struct flow *flow);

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
bool flow_query_local_socket(const struct path *path, struct local_socket *out);

/** Has the local program of a waiting flow closed its socket? */
bool flow_is_abandoned(const struct flow *flow);

/** Can the receiver still have this connection? */
bool flow_is_alive(const struct path *path);

/* ---- flow_ending.c ---- */

/** Answer a SYN in the receiver's place, with a 421. @return false, and errno */
bool refuse_syn(const struct flow *flow, uint32_t isn, const char *reason);

/** The same, but log the reason, and a failure. */
void refuse_syn_aloud(const struct flow *flow, uint32_t isn, const char *reason);

/** Let an edited copy of a queued packet of an open connection pass in its place. */
void flow_pass_edited(const struct flow *flow, struct ticket *ticket, const struct packet *edited,
                      bool is_reply);

/** Close an idle connection so that a reply which the receiver still owes reaches the program.
 * @return false: its socket has more to send */
bool flow_half_close(struct flow *flow, const char *reason);

/** Reset a connection. with_reply: the program gets a 421 instead of a reset */
void flow_reset(struct flow *flow, const char *reason, bool with_reply);

/** Give the verdict for a packet of a flow that is leaving or cut.
 * @return false: the flow is open again, and the packet still waits */
bool handle_packet_of_closing_flow(struct flow *flow, struct queued *queued, bool is_reply);

/** Call this at each check of a leaving flow. */
void continue_half_close(struct flow *flow, int64_t now);

/* ---- inspection ---- */

/** Begin or stop to count its messages, as its limits demand.
 * @param is_new  it has not been greeted yet */
void start_or_stop_message_counting(struct flow *flow, bool is_new);

/** Give the verdict for a packet of a flow with an inspection, or hold it. */
void inspect_packet_for_messages(struct flow *flow, struct queued *queued, bool is_reply);

/** Call this at each sweep of an open flow. */
void continue_inspection(struct flow *flow);

/* ---- flow_fallback.c ---- */

/** Find out whether a new flow, which has its names, is the fallback of an earlier one. */
void pair_happy_eyeballs_attempts(struct flow *flow);

/** The operation `standing` of struct mode. */
enum standing standing_of_attempt(const struct flow *flow);

/** Call these when a connecting flow ends without an answer to its SYN, or gets one. */
void note_unanswered_syn(const struct flow *flow);
void note_answered_syn(const struct flow *flow);

/** Refuse a waiting flow, unless a 421 could keep its program from an address that works. Then the
 * flow goes on waiting, or ends without an answer. */
void refuse_unless_other_attempt_runs(struct flow *flow, const char *reason);

/* ---- SYNs ---- */

/** Remember the source of a SYN before NAT. */
void syn_note_before_nat(const struct packet *packet);

/** Remember that the conntrack zone of that SYN has these bits. */
void syn_note_conntrack_zone(const struct packet *packet, uint16_t bits);

/** Give the verdict for a SYN, or hold it. */
void syn_handle(struct queued *queued);

/** Call this at each sweep of a waiting flow. */
void syn_check_if_due(struct flow *flow, int64_t now);

/* The operations `admitted` and `still_waits` of struct mode. */
void syn_pass_admitted_flow(struct flow *flow, bool is_new);
bool syn_sender_still_waits(const struct flow *flow, int64_t now);

/* ---- watching ---- */

/** Learn from a packet that has passed, or is about to. */
void track_packet_of_admitted_flow(struct flow *flow, const struct packet *packet, bool is_reply);

/** Call this at each sweep of an admitted flow. */
void check_admitted_flow_if_due(struct flow *flow, int64_t now);

/** The operation `phase` of struct mode. */
enum smtp_phase watched_phase(const struct flow *flow);
