/* SPDX-License-Identifier: MIT */
#pragma once
/** The steps of the line protocol, for code that builds on it (exim.h). Those named answer_* take
 * client->request, and either append an answer or make the client wait. */
#include "include/private/idle.h"
#include "tools/adapters/lib/service/receipt.h"
#include "tools/adapters/socket/base/lease.h"

/** A lease in service->leases. */
struct line_lease {
    struct lease lease;
    /* The names of its connection, for a message of another sender. */
    char binding[SLOTSHARE_BINDING_MAX + 1], domain[HOST_BYTES], host[HOST_BYTES];
    char identity[SLOTSHARE_BINDING_MAX + 1];      /**< the binding with its sender */
    char last_identity[SLOTSHARE_BINDING_MAX + 1]; /**< of its last message; "": `identity` */
    struct receipt receipt;                        /**< for stage=accepted, until its outcome */
    struct idle_watch idle;
    /** What "haraka offer" has counted in the sender's quotas. */
    struct {
        bool is_counted;
        struct receipt receipt;
    } offer;
    struct {
        uint64_t part;        /**< key of its mail (struct part) */
        bool is_unclaimed;    /**< it is reserved for a transport that has yet to come */
        uint64_t limits;      /**< hash_limits_of_request() when it began */
        uint64_t message_key; /**< as in struct limits_view */
        int64_t recipients;   /**< the number of recipients of its message */
    } exim;
};

static inline struct line_lease *line_lease_of(struct lease *lease) {
    return (struct line_lease *)lease;
}

static inline struct slotshare_connection names_of_lease(struct lease *lease) {
    const struct line_lease *line = line_lease_of(lease);
    return (struct slotshare_connection){line->identity, line->domain, line->host};
}

/** What becomes of a request that the service has made up for a client. */
struct request_hooks {
    /** Called when the client has got this lease, and the answer "ok". Can be NULL. */
    void (*granted)(struct service *, const struct client *, struct lease *);
    /** Answer the client when it has got no slot, or its message cannot be counted. */
    void (*refused)(struct service *, struct client *, int result);
    /** Return what the message costs under client->limits. NULL: all its recipients
     * @param ahead  leases whose reserved messages come first */
    struct cost (*price)(const struct service *, const struct client *, struct lease *ahead);
    /** Called when client->cost is counted. Can be NULL. */
    void (*counted)(struct service *, const struct client *);
};

/** Answer "take": acquire a slot, and count the message if that is due now. */
void answer_take_slot(struct service *service, struct client *client);

/** Answer "send": count a message in the connection of a lease. */
void answer_send_request(struct service *service, struct client *client);

/** Answer "report": pass the reply of a receiver to the library. */
void answer_smtp_reply_report(struct service *service, struct client *client);

/** Let retry_waiting_requests() call `resume` soon. @return false: the client's time is over */
bool schedule_request_retry(struct service *service, struct client *client,
                            void (*resume)(struct service *, struct client *));

/** Is a slot for this request free, or worth waiting for? @return as slotshare_acquire() */
int check_slot_availability(struct service *service, const struct request *request);

/** The same for any of several hosts, with commas between them. They must be in the client's line.
 * The request keeps the first. */
int check_any_host_has_slot(struct service *service, struct client *client);

/** Find a lease of this client or its process. Without an id in the request, that is the newest one
 * that is not tied. @return NULL: none */
struct lease *find_own_lease(const struct service *service, const struct client *client);

/** Answer client->line. */
void dispatch_line_request(struct service *service, struct client *client);

/** End the wait of a client. result: SLOTSHARE_OK: it gets the slot */
void finish_waiting_request(struct service *service, struct client *client, int result,
                            slotshare_slot slot);

/** Try again for the clients that wait for capacity in a rate limit outside of the library's queue.
 * @return the milliseconds until the next call */
int retry_waiting_requests(struct service *service);

/** Return the flags of slotshare_report_for(). A host with an alias is a relay. */
static inline unsigned report_flags(const struct request *request) {
    return request->alias != NULL ? SLOTSHARE_REPORT_RELAY : 0;
}
