/* SPDX-License-Identifier: MIT */
#pragma once
/** The steps of the line protocol, for code that builds on it (exim.h). Those named answer_* take
 * client->request, and either append an answer or make the client wait. */
#include "tools/slotshare-socket/base/service.h"

static inline const char *empty_if_null(const char *text) {
    return text != NULL ? text : "";
}

/** What becomes of a request that the service has made up for a client. */
struct request_hooks {
    /** Called when the client has got this lease, and the answer "ok". Can be NULL. */
    void (*granted)(struct service *, const struct client *, struct lease *);
    /** Answer the client when it has got no slot, or its message cannot be counted. */
    void (*refused)(struct service *, struct client *, int result);
};

void answer_take_slot(struct service *service, struct client *client);
void answer_send_request(struct service *service, struct client *client);
void answer_smtp_reply_report(struct service *service, struct client *client);

/** Let retry_waiting_requests() call `resume` soon. @return false: the client's time is over */
bool schedule_request_retry(struct service *service, struct client *client,
                            void (*resume)(struct service *, struct client *));

/** Return the names that the limits apply to. */
struct slotshare_connection names_for_limits(struct service *service,
                                             const struct request *request);

/** Read the limits of a request. @return as limits_read() */
int read_limits_of_request(struct service *service, const struct request *request,
                           struct slotshare_explanation *why, struct limits_view *limits);

/** Is a slot for this request free, or worth waiting for? @return as slotshare_acquire() */
int check_slot_availability(struct service *service, const struct request *request);

/** The same for any of several hosts, with commas between them. They must be in the client's line.
 * The request keeps the first. */
int check_any_host_has_slot(struct service *service, struct client *client);

/** Find a lease of this client or its process. Without an id in the request, that is the newest one
 * that is not tied. @return NULL: none */
struct lease *find_own_lease(const struct service *service, const struct client *client);
