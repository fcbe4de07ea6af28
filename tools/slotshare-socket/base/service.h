/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare-socket: slots for programs that cannot call C, by lines on a Unix socket, or as a Redis
 * server for KumoMTA. docs/reference/socket-protocol.md describes both. Single-threaded; the
 * library's queue waits for slots.
 */
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "tools/lib/attempt.h"
#include "tools/lib/booking.h"
#include "tools/lib/keeper.h"
#include "tools/lib/recipient_count.h"
#include "tools/lib/refused_hosts.h"
#include "tools/lib/safe_call.h"
#include "tools/lib/service.h"
#include "tools/lib/supervisor.h"
#include "tools/lib/tcp_state.h"
#include "tools/slotshare-socket/kumomta/close_detect.h"
#include "tools/slotshare-socket/kumomta/site.h"

enum {
    LINE_BYTES = 4096,   /**< bytes of a request, and of an answer */
    CLIENTS_MAX = 4096,  /**< at the same time */
    WAIT_MAX_S = 600,    /**< longest wait that a client may request */
    MESSAGE_BYTES = 128, /**< length of a client's name for its message, and for a recipient */
    REASON_BYTES = 512,
    NAME_HASHES = 4096,
    HOST_BYTES = SLOTSHARE_DOMAIN_MAX + 1,
    LEASE_ID_BYTES = sizeof "01234567-89ab-cdef-0123-456789abcdef"
};

struct exim_process;
struct redisReply;
struct request_hooks;
struct service;

/** A line of a client. Absent texts are NULL. */
struct request {
    const char *verb;
    /** Binding, domain and host; for the verb "look", several hosts separated by commas. */
    struct slotshare_connection to;
    const char *message, *recipient, *id, *ends, *reply;
    const char *sender; /**< as in sender_word.h */
    /** Storage for to.binding when a sender is joined to it. */
    char identity[SLOTSHARE_BINDING_MAX + 1];
    /** Storage for to.binding when only a source address is joined to it. */
    char with_address[SLOTSHARE_BINDING_MAX + 1];
    const char *alias;   /**< another name of the host: see use_host_alias_if_it_has_limits() */
    const char *counted; /**< key of the rate limits that have counted the message */
    int64_t wait_ms, waiters;
    int64_t age_ms;     /**< how long the delivery has been running, at least; 0: not given */
    int64_t recipients; /**< the number of recipients of the message; 0: not given */
    int64_t until_exit, untied, sends, attempt, equal, burst; /**< nonzero: yes */
    int64_t queued_ms;                                        /**< age of the message */
    bool needs_limits;                 /**< the mail also waits on a host without a segment */
    const struct request_hooks *hooks; /**< NULL: the client has written this request itself */
};

/** When the message of a request for a slot is counted (tools/lib/booking.h). */
enum counting {
    COUNT_NEVER,  /**< there is none, or it has been counted */
    COUNT_NOW,    /**< with the slot */
    COUNT_LATER,  /**< by "send"; until then, the lease reserves capacity for it */
    COUNT_BLOCKED /**< not known yet, because other leases have reserved all capacity */
};

/** One connection to the service. */
struct client {
    struct client *next;
    int fd;
    pid_t pid;       /**< the client's process, from the kernel */
    uid_t user;      /**< the client's user, from the kernel */
    bool same_netns; /**< the kernel shows its TCP connections to this service */
    bool ended;      /**< the client sends no more data */
    bool waits;      /**< it waits for a slot, and its further lines wait, too */
    bool answered;   /**< an overlong line was answered already, so its rest is skipped */
    struct redisReader *reader; /**< parser of Redis's protocol; NULL: the client sends lines */
    char in[LINE_BYTES];
    size_t in_length;
    char out[LINE_BYTES];
    size_t out_length;
    char line[LINE_BYTES + 1];               /**< the line that is being served */
    struct request request;                  /**< the request in that line */
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /**< the counter that it waits for */
    int64_t deadline;                        /**< when its wait ends, in ms */
    bool polls; /**< it waits in retry_waiting_requests(), not in the queue */
    /** What retry_waiting_requests() calls for this client. */
    void (*resume)(struct service *, struct client *);
    char lease_id[LEASE_ID_BYTES]; /**< room for request.id */
    /** How often `counter` had been acquired when the wait began: see BURST_SLICE_MS. */
    uint64_t takes;
    enum counting counting;
    struct limits_view limits; /**< the limits of an attempt; all 0 for other requests */
};

/** A process that has leases, or belongs to a delivery of Exim. */
struct process {
    struct process *next;
    pid_t pid;
    int pidfd;                 /**< tells when the process ends; -1: it has ended */
    struct exim_process *exim; /**< Exim's delivery state; NULL: this is no process of Exim */
};

/** Slots that the service holds for a client, and the conditions for their release. */
struct lease {
    struct lease *next;
    char id[LEASE_ID_BYTES];
    uint64_t segment; /**< number of the segment that the slots are from; 0: KumoMTA's own limit */
    struct site_slots slots;
    int64_t since; /**< when it began, in ms */
    /* The lease is over when one of these has ended. */
    const struct client *client;   /**< the client whose disconnection ends the lease; NULL: none */
    const struct process *process; /**< the process whose exit ends the lease; NULL: none */
    int64_t until;                 /**< when the lease expires, in ms of service_clock() */
    /* Then, its slots are kept while its connection still counts. */
    bool over;
    bool tied; /**< `ends` holds the addresses and ports of the lease's TCP connection */
    /** When the lease became `over`, and when to check next whether its connection has closed; in
     * ms of service_clock(). */
    int64_t over_at, check_at;
    struct connection_ends ends;
    struct booking booking; /**< the reservation of a message that is yet to be counted */
    /* The names of its connection, for a message of another sender. */
    char binding[SLOTSHARE_BINDING_MAX + 1], domain[HOST_BYTES], host[HOST_BYTES];
    struct {
        uint64_t part;        /**< key of the mail whose transport has yet to claim it; 0: none */
        uint64_t limits;      /**< hash_limits_of_request() when it began */
        uint64_t message_key; /**< as in struct limits_view */
        int64_t recipients;   /**< the number of recipients of its message */
    } exim;
    /* KumoMTA does not say which connection it has. */
    enum { CANDIDATES_NONE, CANDIDATES_LATER, CANDIDATES_FOUND } search;
    uid_t user;
    bool same_netns;    /**< its client is in this network namespace */
    int64_t turn_until; /**< it is extended until then although it is in excess, in ms */
    int64_t used_at;    /**< when it was last extended, in ms */
    struct candidates candidates;
};

/** What the keeper must know (keeper.h). It reads this shared memory only after the service has
 * ended, so there are no atomics. Write it before a client gets its slot. */
struct holdings {
    unsigned leases;        /**< the number of leases with slots */
    unsigned redis_clients; /**< the number of connected clients of Redis's protocol */
    uint64_t users;         /**< the users that have had slots, by user_bit() */
    int64_t since;          /**< no lease is older, in ms */
    bool other_netns;       /**< the kernel may not show the connections of a lease */
};

struct service {
    /* the command line */
    struct segment_location place;
    const char *socket, *group, *redis;
    bool version;

    struct supervisor segment;
    int epoll, listen, listen_redis;
    int listen_open;         /**< listening socket for Exim's retry rule; -1: not open yet */
    int64_t quiet_until;     /**< earliest time to log full tables again, in ms */
    int64_t told_full_until; /**< earliest time to log refused clients again, in ms */
    int64_t poll_at; /**< when to call retry_waiting_requests(), in ms; 0: no client polls */
    struct client *clients;
    unsigned client_count;
    struct process *processes;
    struct lease *leases; /**< the leases of clients that send lines */
    uint64_t last_id;
    struct holdings *holdings;
    int64_t oldest; /**< begin of the oldest lease that this sweep has seen, in ms */
    struct keeper keeper;
    int64_t keeper_at; /**< when to check that the keeper runs, in ms */
    int64_t sweep_at;  /**< when to look for ended processes and expired leases, in ms */
    struct outgoing_table outgoing_table;
    bool names_messages; /**< some client names its messages, so the backlog is known (backlog.h) */
    const char *server; /**< the mail server among the clients, "Exim" or "Haraka"; NULL: unknown */
    struct refusals refused;
    /** Recipients counted from "look" requests, by message and domain. */
    struct recipient_counts looks;
    struct refusals reported; /**< not refusals, but replies that clients have reported */
    /* used by redis_*.c */
    struct limited *limited[NAME_HASHES]; /**< by name */
    unsigned limited_count; /**< the number of entries in `limited`, including ready queues */
    unsigned domain_count;  /**< the number of domains of all sites */
    int64_t started_at;     /**< when the service started, in ms */
    struct pending_lease *pending_leases; /**< the oldest first */
    struct pending_lease *newest_pending_lease;
    struct pending_lease *pending_by_name[NAME_HASHES];
    int64_t try_at;     /**< when to try again to get slots for `pending_leases`, in ms */
    int64_t wait_ms;    /**< how long KumoMTA waits for an answer, until `patient_at` */
    int64_t patient_at; /**< when `wait_ms` ceases to apply, in ms */
    int64_t end_at;     /**< latest time to end, in ms; 0: KumoMTA can have slots */
};

/* ---- the segment (main.c) ---- */

/** @return the time in milliseconds. Tests replace this function. */
int64_t service_clock(void);

/** Open the segment if it is not open, at most once a second.
 * @return SLOTSHARE_OK; otherwise as slotshare_open(). The reason is logged once */
int service_ensure_segment_open(struct service *service);

/** Handle an error of the library: log it (once a minute at most), and close a segment that was
 * removed or damaged. */
void service_handle_error(struct service *service, int result);

/** @return why limits cannot be asked, for the client's log */
const char *service_error_text(const struct service *service, int result);

/** Listen on a path. @param out  set to the descriptor; also names its events
 * @return false, after a message */
bool service_listen(struct service *service, const char *path, mode_t mode, int *out);

/* ---- leases (lease.c) ---- */

/** Find or add a process. @return NULL: it has ended, or out of memory */
struct process *watch_for_process_exit(struct service *service, pid_t pid);

/**
 * Add a lease to a list.
 * @param until_exit  it lasts until the client's process ends; otherwise, until the client
 *                    disconnects
 * @return NULL: out of memory, or the process has ended
 */
struct lease *lease_add(struct service *service, struct lease **list, const struct client *client,
                        bool until_exit);

/** Store the slots of a lease. */
void lease_set_slots(struct service *service, struct lease *lease, const struct site_slots *slots);

/** Note that the client does not need the lease any more. lease_sweep() then releases its slots. */
void lease_end(struct lease *lease);

/** Release what is over in a list: now, or when the connection has been closed by the receiver,
 * too, but at most 2 s after this side. @return the number of leases that are left */
unsigned lease_sweep(struct service *service, struct lease **list);

/**
 * Do this for all lists. Call it often.
 * @param process_ended  look for ended processes now; otherwise once a second
 * @return the milliseconds until the next call
 */
int lease_sweep_all(struct service *service, bool process_ended);

/* ---- requests (line_protocol.c, redis_protocol.c) ---- */

/** Answer client->line. */
void dispatch_line_request(struct service *service, struct client *client);

/** End the wait of a client. result: SLOTSHARE_OK: it gets the slot */
void finish_waiting_request(struct service *service, struct client *client, int result,
                            slotshare_slot slot);

/** Try again for the clients that wait for capacity in a rate limit outside of the library's queue.
 * @return the milliseconds until the next call */
int retry_waiting_requests(struct service *service);

/** Answer a request in Redis's protocol. */
void redis_answer(struct service *service, struct client *client, const struct redisReply *reply);

/** Call lease_sweep() for the leases of each name, and forget names that are not used any more. */
void redis_sweep_leases_and_names(struct service *service);

/** Try to get the slots that KumoMTA waits for. @return the milliseconds until the next call */
int redis_retry_pending_leases(struct service *service);

/** Let KumoMTA end its connections, because this program is about to end.
 * @return false: it has none any more, or takes too long */
bool redis_drain_before_exit(struct service *service);

/** End the wait of a client that does not need the answer any more.
 * @param impatient  it has waited too long */
void redis_cancel_pending_lease(struct service *service, struct client *client, bool impatient);

/* ---- clients (client.c) ---- */

/** Append text to the client's output. Text that does not fit is cut. */
void client_append(struct client *client, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/** Send, receive and answer as much as possible. */
void client_serve(struct service *service, struct client *client);

/** Set the events of a client to wait for. Call it if the client got an answer outside of
 * client_serve(). */
void client_update_epoll_events(struct service *service, struct client *client);

/** Disconnect and free a client, and end its leases and its wait. */
void client_drop(struct service *service, struct client *client);
