/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare-socket: slots for programs that cannot call C, by lines on a Unix socket, or as a Redis
 * server for KumoMTA. docs/reference/socket-protocol.md describes both. Single-threaded; the
 * library's queue waits for slots.
 *
 * The layers are base/, then line/ and kumomta/, then exim/ on top of line/, then the files beside
 * main.c. A lower layer reaches a higher one only through struct protocol, struct lease_kind and
 * struct request_hooks.
 */
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "tools/adapters/lib/attempt.h"
#include "tools/adapters/lib/recipient_count.h"
#include "tools/adapters/lib/refused_hosts.h"
#include "tools/adapters/lib/service/booking.h"
#include "tools/adapters/lib/service/keeper.h"
#include "tools/adapters/lib/service/service.h"
#include "tools/adapters/lib/service/supervisor.h"
#include "tools/adapters/lib/tcp_state.h"
#include "tools/lib/safe_call.h"

enum {
    LINE_BYTES = 4096,   /**< bytes of a request, and of an answer */
    CLIENTS_MAX = 4096,  /**< at the same time */
    WAIT_MAX_S = 600,    /**< longest wait that a client may request */
    MESSAGE_BYTES = 128, /**< length of a client's name for its message, and for a recipient */
    REASON_BYTES = 512,
    HOST_BYTES = SLOTSHARE_DOMAIN_MAX + 1,
    LEASE_ID_BYTES = sizeof "01234567-89ab-cdef-0123-456789abcdef"
};

/** Return the bit of a user in a set of users. Several users have the same bit. */
static inline uint64_t user_bit(uid_t user) {
    return UINT64_C(1) << user % 64;
}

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
    int listen_open;              /**< listening socket for Exim's retry rule; -1: not open yet */
    int64_t quiet_until;          /**< earliest time to log full tables again, in ms */
    int64_t refusals_quiet_until; /**< earliest time to log refused clients again, in ms */
    int64_t poll_at; /**< when to call retry_waiting_requests(), in ms; 0: no client polls */
    struct client *clients;
    unsigned client_count;
    uint64_t lines; /**< how many all clients have sent */
    struct process *processes;
    struct lease *leases; /**< the leases of clients that send lines */
    uint64_t last_id;
    struct holdings *holdings;
    int64_t oldest; /**< begin of the oldest lease that this sweep has seen, in ms */
    struct keeper keeper;
    struct keeper inherited_keeper; /**< for the slots of earlier services */
    int64_t keeper_at;              /**< when to check that the keeper runs, in ms */
    int64_t sweep_at;    /**< when to look for ended processes and expired leases, in ms */
    bool names_messages; /**< some client names its messages, so the backlog is known (backlog.h) */
    const char *server;  /**< the mail server among the clients, such as "Exim"; NULL: unknown */
    bool knows_outcomes; /**< some client has told what became of its mail */
    struct refusals refused;
    /** Recipients counted from "look" requests, by message and domain. */
    struct recipient_counts looks;
    struct refusals reported; /**< not refusals, but replies that clients have reported */
    int64_t started_at;       /**< when the service started, in ms */
    int64_t delivery_at;      /**< when a client last had a delivery */
    int64_t try_at; /**< when waiters outside the library's queue try again for a slot, in ms */
    struct kumomta *kumomta; /**< see kumomta/kumomta.h */
};

/* ---- clock.c, service.c ---- */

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

/** Wait for input on a descriptor. @param what  names its events */
bool service_watch_fd(struct service *service, int fd, void *what);
