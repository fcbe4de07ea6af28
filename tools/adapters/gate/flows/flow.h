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
 * A flow has a stage, a claim and a payment; each mode adds states of its own. The stage says how
 * far the connection is. From each, it can be GONE:
 *
 *            slot               answer        evicted
 *   WAITING ------> CONNECTING --------> OPEN --------> LEAVING
 *
 *   direct:  LEAVING -> OPEN        the program was faster than the gate's FIN, or that is lost
 *            OPEN, LEAVING -> CUT   at a deadline, or a message is refused
 *   relay:   OPEN -> LEAVING        also when the program has closed its side
 *            LEAVING -> PARKED      it was evicted between two messages
 *            PARKED -> WAITING -> CONNECTING -> RESUMING -> OPEN     at the program's next command
 *            any -> ENDING          the receiver has closed, or the gate has sent a 421
 *
 * Only flow_set_stage() changes the stage, and it releases what the new one may not hold:
 *
 *   WAITING                                     a place in the library's queue
 *   CONNECTING, RESUMING, OPEN, LEAVING, CUT    a slot, or a place if it has lost its slot
 *   PARKED, ENDING, GONE                        nothing
 *
 * A flow has a reservation only together with a slot of the gate. invariants.c checks all that.
 *
 * Its claim says which slot it has. An open flow is MISSING again if the program releases the slot
 * that it has borrowed, or if a restart has lost its own. So is one that leaves the queue without a
 * slot, and a parked one that resumes:
 *
 *   MISSING -> QUEUED -> HELD or BORROWED -> NEEDLESS        any step can be left out
 *
 * Its payment says whether its next message has been counted. first_message.c has the reasons:
 *
 *   NONE -> OWED                     it gets a slot at once, and reserves a message
 *   NONE -> AFTER_SLOT -> OWED       the same, after a wait for a slot
 *   NONE -> WITH_SLOT -> PAID        it waits for a rate limit, or no limit counts messages
 *   AFTER_SLOT -> PAID               it uses the count that another flow has left
 *   AFTER_SLOT, WITH_SLOT -> NONE    it borrows a slot instead
 *   OWED, PAID -> NONE               the message begins
 *   PAID -> OWED                     it leaves its count to another flow
 *   OWED -> PAID                     TLS begins, or the gate restarts; also by another flow's count
 */
#include <urcu/list.h>

#include "tools/adapters/gate/gate.h"
#include "tools/adapters/gate/netfilter/packet_queue.h"
#include "tools/adapters/lib/service/booking.h"

/** The values up to FLOW_CUT are stored, and so are those of the claim. The order matters, too: a
 * new flow is zero and so FLOW_WAITING, the stages up to FLOW_CONNECTING have no connection yet,
 * and those from FLOW_PARKED on hold nothing. */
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

/** A claim above CLAIM_QUEUED lets the flow connect. */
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
    int doubts; /**< checks in a row at which `slot_owner` had fewer slots than connections */

    /* Counting */
    enum counted counts;
    uint64_t rules;         /**< segment_facts.rules when `counts` was set */
    struct booking booking; /**< the reservation of its first message */
    uint64_t message_key; /**< as in struct limits_view; 0: no prepaid messages (first_message.c) */
    int64_t paid_at;      /**< when its first message was counted, if that has not begun; else 0 */
    int64_t paused_at;    /**< since when a message waits for a rate limit; 0: none does */
    uint32_t turns;       /**< how often the receiver has answered since commands cannot be seen */
    int reports;          /**< lines of replies that were reported since the program has sent */

    /* Eviction */
    int64_t excess_at;    /**< since when its slot is in excess; 0: it is not */
    int64_t spared_until; /**< no FIN before this time, because the last one got no answer */
};

enum {
    CHECK_MS = 1000,            /**< the usual time between two checks of a flow */
    REPLY_PATIENCE_MS = 660000, /**< RFC 5321 allows 10 minutes for the reply to a message */
    FLOWS_MAX = 65536
};

/* ---- flow.c ---- */

extern struct cds_list_head flows; /**< the oldest first */
extern size_t flows_max;           /**< how many there can be; at most FLOWS_MAX */

/** Return a waiting flow, with its binding. It is not in the list, and has no part for its mode. */
struct flow flow_init_for_network_path(const struct path *path);

/** Add a copy, whose part for the mode is zero. @return NULL: too many flows, or no memory */
struct flow *flow_add(const struct flow *initial);

/** Is any flow in the stage FLOW_WAITING? */
bool flows_are_waiting(void);

/** Enter a stage, and release what it may not hold. */
void flow_set_stage(struct flow *flow, enum flow_stage stage);

/** Note a claim that the flow has got or lost in the library. This releases nothing. */
void flow_set_claim(struct flow *flow, enum flow_claim claim);

/** Release its slot and its reservation, or leave the queue. Then it has this claim. */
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

/* ---- invariants.c ---- */

/** In a test build, abort unless each flow holds only what it may. Call this between events. */
void invariants_check_flows(void);

/* ---- admission.c ---- */

#define TOO_MANY_FLOWS "too many connections wait at the gate, try again later"

/** May the flow ask for a slot now? Only a waiting one can be held back by its mode. */
static inline enum standing admission_standing(const struct flow *flow) {
    if (flow->stage == FLOW_WAITING && settings.mode->standing != NULL) {
        return settings.mode->standing(flow);
    }
    return STANDING_READY;
}

/** Try to get a slot for a flow whose claim is missing. If that fails, the sweeps go on. */
void admission_request_slot(struct flow *flow);

/** Continue the flows for which the library's queue has a result. */
void admission_handle_granted_slots(struct watcher *self, uint32_t events);

/** Call this before each sweep, and then admission_check_flow() for each flow. */
void admission_begin_sweep(void);
void admission_check_flow(struct flow *flow, int64_t now);

/* ---- borrowing.c ---- */

enum loan {
    LOAN_POSSIBLE,
    LOAN_NO_SLOT,       /**< the program has no slot that is not borrowed already */
    LOAN_OTHER_RECEIVER /**< it has one, but not under the limit of this flow's receiver */
};

/** Has its program a slot that no other flow uses, and that covers this one?
 * @param counter  set to the value for `borrowed_counter` */
enum loan borrowing_find_programs_free_slot(const struct flow *flow, uint64_t *counter);

/** Call this at each sweep of a flow with a borrowed slot. */
void borrowing_recheck_borrowed_slot(struct flow *flow, int64_t now);

/* ---- first_message.c ---- */

/** Has another flow left a counted message that this one can use? */
bool first_message_can_use_prepaid(const struct flow *flow);

/** Use that message as the flow's first. If it has expired meanwhile, the flow owes one. */
void first_message_use_prepaid(struct flow *flow);

/** Its first message has begun, and is counted. Then it has this payment. */
void first_message_mark_counted(struct flow *flow, enum flow_payment payment);

/** Leave its capacity to other flows. If it sends a message after all, that is counted then. */
void first_message_cancel_reservation(struct flow *flow);

/** Call this at each sweep of an admitted flow. */
void first_message_expire_reservation(struct flow *flow, int64_t now);

/* ---- counting.c ---- */

/** Note whether these limits count messages or recipients. */
void counting_note_limits(struct flow *flow, const struct limits_view *limits);

/** The same for an open flow, if the limits have changed. @return whether they have */
bool counting_refresh_limits(struct flow *flow);

/** Count the message that begins with this step, if a limit counts it there. TLS counts as one.
 * @return as slotshare_message_for(); unless it is SLOTSHARE_OK, the step must not pass */
int counting_admit_smtp_command(struct flow *flow, const struct smtp_tracker *smtp,
                                enum smtp_step step);

/** A step waits, after this result. @return why the flow must end; NULL: try again later */
const char *counting_delay_smtp_command(struct flow *flow, const struct smtp_tracker *smtp,
                                        int result);

/** A message may have passed unseen, or nobody will see it. Count it if it is owed. */
void counting_count_unseen_message(struct flow *flow);

/** Count an owed message after a restart, which has lost its reservation. It may still come. */
void counting_precount_after_restart(struct flow *flow);

/** The flow's commands cannot be seen any more, after TLS or BDAT. This function and the next one
 * report that to `slotshare status`. */
void counting_note_stream_is_opaque(struct flow *flow);

/** The receiver of such a flow has answered the program. */
void counting_note_opaque_reply(struct flow *flow);

/* ---- eviction.c ---- */

/** End the connections that must give up their slots. Call this at each sweep. */
void eviction_sweep(int64_t now);

/** Has it been silent for so long that it may be closed? */
bool eviction_flow_is_idle(const struct flow *flow, int64_t now);

/** Ask whether a busy flow that can give way at no cost should. If so, it must.
 * @param turn_ms  for so long it keeps a slot that only waiters of this host want */
bool eviction_should_yield_slot(struct flow *flow, int64_t turn_ms);

/* ---- local_socket.c ---- */

/** Find out whether the kernel can be asked for sockets. */
void local_socket_probe_kernel(void);

/** What the kernel says about a local socket. */
struct local_socket {
    int state;                /**< as TCP_ESTABLISHED; 0: there is no such socket */
    uint32_t timer_ms;        /**< time until the socket's next retransmission */
    uint32_t retransmissions; /**< timeouts in a row */
    /** Bytes that the program has written, and the receiver has not acknowledged. */
    uint32_t unacked;
    uint32_t sent_ms, heard_ms; /**< since the last data in each direction; both 0: unknown */
    uint32_t inode;
    uid_t user;
};

/** @return false: the socket is not local, or the kernel cannot be asked */
bool local_socket_query(const struct path *path, struct local_socket *out);
