/* SPDX-License-Identifier: MIT */
#pragma once
/** The SMTP connections of Postfix, each with its slot. A *job* is the delivery of one smtp(8)
 * process (deliveries/job.h). A *copy* is a duplicate of a socket's descriptor, which smtp(8)
 * has passed to the watcher. */
#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/lib/tcp_state.h"
#include "tools/adapters/postfix/watcher/base/request.h"
#include "tools/adapters/postfix/watcher/base/route.h"

struct job;

/** The service, address and port of a connection. A receiver can ignore one source address or port
 * and answer others, so whether it answers is known only for all three together. */
struct path {
    char text[SERVICE_BYTES + INET6_ADDRSTRLEN + sizeof " 65535"];
};

/** Return the path of the connect() that a job asks for. */
struct path connection_path_of_job(const struct job *job);

enum connection_use {
    USE_BUSY,  /**< smtp(8) has it */
    USE_LOOSE, /**< smtp(8) has closed its descriptor, and only the kernel knows more */
    USE_IDLE,  /**< in Postfix's cache */
    USE_ENDING /**< it takes no more mail */
};

struct connection {
    struct event_source source; /**< the entry of `copy` in the event loop; must be first */
    TAILQ_ENTRY(connection) link;
    struct route route;
    slotshare_slot slot;
    enum connection_use use;
    struct job *job;         /**< the job that has it or last had it, while that job lasts */
    struct job *promised_to; /**< the job that will get it, while it is idle */
    /** Its MX host; its slot can be that of an equal host with the same limits. */
    char host[NAME_BYTES];
    char last_domain[NAME_BYTES]; /**< the domain under which Postfix caches it */
    uint64_t cookie;              /**< the SO_COOKIE of its TCP socket */
    uint64_t proxy_cookie;        /**< that of smtp's socket to tlsproxy(8); 0: there is none */
    struct path path;
    struct connection_ends ends; /**< family AF_UNSPEC: not known yet */
    int keeper_row;              /**< its row at the keeper, from keeper_add_connection() */
    int copy;                    /**< a copy of smtp's descriptor; -1: none */
    int tcp_copy;                /**< a copy of the socket that tlsproxy has; -1: none */
    bool receiver_has_ended;     /**< tlsproxy has closed its socket while the session was ending */
    /** A message is under way, so the receiver may be too busy to notice a reset. */
    bool in_transaction;
    int64_t opened_at;
    int64_t wait_began_at; /**< when smtp(8) left it, or the wait for tlsproxy or a FIN began */
    int64_t closed_at;     /**< when a poll first found it no longer open; 0: none has */
    int64_t poll_at;       /**< when the kernel is next asked for its state */
    int64_t spare_at; /**< from then on, other nodes get its slot when it is idle; 0: not planned */
    int64_t half_closed_at; /**< when the kernel last had it half closed; 0: never */
};
TAILQ_HEAD(connections, connection);
extern struct connections connections;

/** Record the connection that a job is about to open, which takes over the slot.
 * @return NULL: no memory; the slot is released */
struct connection *connection_open(const struct route *route, slotshare_slot slot, struct job *job,
                                   const struct request *connect);

/** Find a connection by either of its cookies, or by its job. @return NULL: there is none */
struct connection *connection_by_cookie(uint64_t cookie);
struct connection *connection_of_job(const struct job *job);

/** Note its addresses and ports, by which the kernel and the keeper know it. */
void connection_set_endpoints(struct connection *connection, const struct connection_ends *ends);

/** smtp(8) is about to leave it to tlsproxy(8). copy: becomes the connection's */
void connection_keep_tcp_copy(struct connection *connection, int copy);

/** Make it the busy connection of a job, which thereby leaves any other one. */
void connection_assign_to_job(struct connection *connection, struct job *job);

/** smtp(8) has closed it. copy: becomes the connection's; -1: none */
void connection_on_smtp_client_close(struct connection *connection, enum ending ending, int copy);

/** Ask the receiver to end it, if it is idle. */
void connection_send_quit(struct connection *connection);

/** What the present connections on a path show about its address. */
enum address_state {
    ADDRESS_OPEN,   /**< it has answered a connection, or there is none */
    ADDRESS_CALLED, /**< all connections to it wait for their answer, which is not late yet */
    ADDRESS_SILENT  /**< the same, and the answer is late */
};
enum address_state connections_address_reachability(const struct path *path);

/** Forget one that never reached its receiver. The caller keeps its slot. */
void connection_forget(struct connection *connection);

/** Release the slots of those that have ended. @return true: call it again soon */
bool connections_sweep(void);
