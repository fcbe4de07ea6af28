/* SPDX-License-Identifier: MIT */
#pragma once
/** The connections to the service. */
#include "tools/adapters/socket/base/request.h"

struct client;

/** What the clients of one socket speak. */
struct protocol {
    /** Answer the next request in client->in. @return false: there is no complete one */
    bool (*answer_next)(struct service *, struct client *);
    /** End the client's wait if it has sent another request. NULL: further requests wait, too.
     * @return whether the wait has ended */
    bool (*interrupt_wait)(struct service *, struct client *);
    /** End the client's wait with this error of the library. NULL: the wait ends by itself */
    void (*refuse_wait)(struct service *, struct client *, int result);
    /** Forget a client that has disconnected, and its wait. */
    void (*forget)(struct service *, struct client *);
};

/** When the message of a request for a slot is counted (tools/adapters/lib/service/booking.h). */
enum counting {
    COUNT_NEVER,   /**< there is none, or it has been counted */
    COUNT_NOW,     /**< with the slot */
    COUNT_LATER,   /**< by "send"; until then, the lease reserves capacity for it */
    COUNT_APART,   /**< without its quotas, between the slot and the answer */
    COUNT_BLOCKED, /**< not known yet, because other leases have reserved all capacity */
};

/** What a message counts. Quotas are the rate limits with a window of more than a minute. */
struct cost {
    unsigned recipients;
    enum {
        QUOTAS_WITH_ATTEMPT,
        QUOTAS_COUNTED,    /**< at another address of the receiver */
        QUOTAS_BEFORE_DATA /**< the client will count the accepted recipients */
    } quotas;
    bool is_repeated; /**< another address of the receiver has been offered these recipients */
};

/** One connection to the service. */
struct client {
    struct client *next;
    const struct protocol *protocol;
    int fd;
    pid_t pid;                  /**< the client's process, from the kernel */
    uid_t user;                 /**< the client's user, from the kernel */
    bool same_netns;            /**< the kernel shows its TCP connections to this service */
    bool ended;                 /**< the client sends no more data */
    bool waits;                 /**< it waits for a slot, and its further lines wait, too */
    bool skips_rest_of_line;    /**< the beginning of an overlong line was answered already */
    struct redisReader *reader; /**< parser of Redis's protocol; NULL: the client sends lines */
    char in[LINE_BYTES];
    size_t in_length;
    char out[LINE_BYTES];
    size_t out_length;
    char line[LINE_BYTES + 1];               /**< the line that is being served */
    struct request request;                  /**< the request in that line */
    uint64_t line_number;                    /**< of that line, among those of all clients */
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /**< the counter that it waits for */
    int64_t deadline;                        /**< when its wait ends, in ms */
    bool polls; /**< it waits in retry_waiting_requests(), not in the queue */
    /** What retry_waiting_requests() calls for this client. */
    void (*resume)(struct service *, struct client *);
    char lease_id[LEASE_ID_BYTES]; /**< room for request.id */
    /** How often `counter` had been acquired when the wait began: see BURST_SLICE_MS. */
    uint64_t takes;
    enum counting counting;
    struct cost cost;
    struct limits_view limits; /**< the limits of an attempt; all 0 for other requests */
};

/** Append text to the client's output. Text that does not fit is cut. */
void client_append(struct client *client, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/** Send, receive and answer as much as possible. This can free the client. */
void client_serve(struct service *service, struct client *client);

/** Set the events of a client to wait for. Call it if the client got an answer outside of
 * client_serve(). */
void client_update_epoll_events(struct service *service, struct client *client);

/** Disconnect and free a client, and end its leases and its wait. */
void client_drop(struct service *service, struct client *client);

/** Refuse the clients that wait for a slot. @return false: there were none */
bool client_refuse_all_waiting(struct service *service, int result);
