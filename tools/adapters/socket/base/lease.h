/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A lease is what the service holds for one connection of a client. What it may have in each state:
 *
 *     state      owner  booking  ends  slots   next
 *     HELD       yes    may      no    yes     TIED, ENDED
 *     TIED       yes    may      yes   yes     CLOSING
 *     ENDED      no     no       no    yes     RELEASED
 *     CLOSING    no     no       yes   yes     RELEASED
 *     RELEASED   no     no       no    no
 *
 * The owner is either a client or a process. A lease of KumoMTA's own limits has no slots. Only
 * lease_enter_state() changes the state, and it gives up what the new one may not have.
 * invariants.c checks this after each event.
 */
#include "tools/adapters/socket/base/client.h"
#include "tools/adapters/socket/base/slots.h"

/** A process that has leases, or belongs to a delivery of Exim. */
struct process {
    struct process *next;
    pid_t pid;
    int pidfd;                 /**< tells when the process ends; -1: it has ended */
    struct exim_process *exim; /**< Exim's delivery state; NULL: this is no process of Exim */
    void (*free_exim)(struct service *, struct exim_process *);
};

enum lease_state {
    LEASE_HELD,    /**< its TCP connection is not known */
    LEASE_TIED,    /**< its TCP connection is known */
    LEASE_ENDED,   /**< its owner is done; its kind says whether a connection can be open */
    LEASE_CLOSING, /**< its owner is done, but the receiver may still count the connection */
    LEASE_RELEASED /**< it is about to be freed */
};

/** A protocol's leases. Each is a structure of that protocol, which begins with a struct lease. */
struct lease_kind {
    size_t size;
    /** Can a lease that has ended untied still have a connection? NULL: no */
    bool (*may_be_connected)(struct service *, struct lease *, int64_t now);
    /** Free what the protocol has added. Can be NULL. */
    void (*free_own_fields)(struct lease *);
};

/** Slots that the service holds for a client, and the conditions for their release. */
struct lease {
    struct lease *next;
    const struct lease_kind *kind;
    enum lease_state state;
    char id[LEASE_ID_BYTES];
    uint64_t segment; /**< number of the segment that the slots are from; 0: KumoMTA's own limit */
    struct site_slots slots;
    int64_t since; /**< when it began, in ms */
    /* The lease is over when one of these has ended. */
    const struct client *client;   /**< the client whose disconnection ends the lease; NULL: none */
    const struct process *process; /**< the process whose exit ends the lease; NULL: none */
    int64_t until;                 /**< when the lease expires, in ms of service_clock() */
    /* Then, its slots are kept while its connection still counts. */
    /** When it was over, and when to check its connection next; in ms of service_clock(). */
    int64_t over_at, check_at;
    struct connection_ends ends;
    /** Its connection is in use even after shutdown(), while a process has it: Exim then awaits its
     * last replies. Node.js instead keeps such a socket for ever if the receiver hangs. */
    bool awaits_reply_after_shutdown;
    struct booking booking; /**< the reservation of a message that is yet to be counted */
    uid_t user;
    bool same_netns; /**< its client is in this network namespace */
};

static inline bool lease_is_over(const struct lease *lease) {
    return lease->state >= LEASE_ENDED;
}

static inline bool lease_is_tied(const struct lease *lease) {
    return lease->state == LEASE_TIED || lease->state == LEASE_CLOSING;
}

/** Find or add a process. @return NULL: it has ended, or out of memory */
struct process *watch_for_process_exit(struct service *service, pid_t pid);

/**
 * Add a lease to a list.
 * @param until_exit  it lasts until the client's process ends; otherwise, until the client
 *                    disconnects
 * @return NULL: out of memory, or the process has ended
 */
struct lease *lease_add(struct service *service, struct lease **list, const struct lease_kind *kind,
                        const struct client *client, bool until_exit);

/** Store the slots of a lease. */
void lease_set_slots(struct service *service, struct lease *lease, const struct site_slots *slots);

/** Make another process the owner of a lease. The keeper then waits for the connections of its
 * user: Exim reserves a slot as root, and connects as an ordinary user. */
void lease_pass_to_process(struct service *service, struct lease *lease,
                           const struct process *process, uid_t user);

/** Keep the slots until this TCP connection has ended. */
void lease_tie(struct service *service, struct lease *lease, const struct connection_ends *ends);

/** Note that the client does not need the lease any more. lease_sweep() then releases its slots. */
void lease_end(struct service *service, struct lease *lease);

/** Release what is over in a list: now, or when the connection has been closed by the receiver,
 * too. A connection that only the receiver has yet to close counts for at most 2 s after its lease
 * is over. A tied one that is still open counts without a bound.
 * @return the number of leases that are left */
unsigned lease_sweep(struct service *service, struct lease **list);

/**
 * Do this for all lists. Call it often.
 * @param process_ended  look for ended processes now; otherwise once a second
 * @param sweep_others   sweeps the lists besides service->leases
 * @return the milliseconds until the next call
 */
int lease_sweep_all(struct service *service, bool process_ended,
                    void (*sweep_others)(struct service *));
