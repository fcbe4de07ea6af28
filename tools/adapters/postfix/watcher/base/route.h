/* SPDX-License-Identifier: MIT */
#pragma once
/** Routes: the names of a delivery, and a snapshot of their limits. */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "shm/monitor/mail/limits.h"
#include "tools/adapters/postfix/watcher/base/request.h"

struct route {
    char service[SERVICE_BYTES]; /**< its name in master.cf */
    char binding[SERVICE_BYTES]; /**< the name under which the limits know that service */
    char domain[NAME_BYTES], host[NAME_BYTES];
    char sender[SENDER_BYTES];     /**< "": none */
    char identity[SERVICE_BYTES];  /**< binding, address and sender, as the library takes them */
    bool omits_domain, omits_host; /**< no configuration can have such a name */
    int result;                    /**< what the library has answered for the snapshot */
    int64_t read_at;               /**< time of the snapshot */
    bool is_paused;                /**< its pace has paused this stream, or lets it probe */
    bool probe_may_bounce;         /**< it is paused, and the pace's last refusal was a 5xx reply */
    uint64_t cause;                /**< limits_lasting_cause() of the snapshot */
    struct limits_view limits;
};

/** Set the names, and take a snapshot for a message with so many recipients. */
void route_init_and_read_limits(struct route *route, const char *service, const char *sender,
                                const char *domain, const char *host, unsigned recipients);

/** Take another snapshot, unless the last one is younger than this. */
void route_refresh_limits(struct route *route, unsigned recipients, int max_age_ms);

/** Return the names to pass to the library. They point into the route. */
struct slotshare_connection route_connection_names(const struct route *route);

/** Return the *line* in which this route waits for one of its limits: a number that is the same for
 * all mail that is served in the order of arrival. Bindings take turns for slots, so each has a
 * line of its own there. So has a paused stream at its pace. */
uint64_t route_line_key(const struct route *route, const struct bound *bound);

/** Return the pace that holds this route's stream; NULL: none. */
const struct bound *route_find_pace(const struct route *route);

bool route_has_message_rate_limit(const struct route *route);

/** Does any of its limits have this flag? */
bool route_has_flag(const struct route *route, enum slotshare_detail_flag flag);

/** Does a limit for its sender refuse the message, and not only for a moment? */
bool route_sender_is_over_own_limit(const struct route *route);

/** Show the bridge that a limit refuses this slot or message. It takes and counts nothing. */
void route_provoke_refusal(const struct route *route, unsigned recipients);

/** Say why there is no slot, or no capacity for a message. The text names no login. */
void route_explain_refusal(const struct route *route, unsigned recipients, char *out, size_t size);

/** Would it take this limit more than a few minutes to admit so many messages? */
bool route_limit_is_slow_to_admit(const struct bound *bound, unsigned messages);

/** Return the recipients, or fewer if a limit never admits so many. */
unsigned route_max_recipients(const struct route *route, unsigned recipients);

/** Find the limit that decides route_max_recipients(). @return false: none is too small */
bool route_find_smallest_limit(const struct route *route, unsigned recipients,
                               struct slotshare_limit *out);
