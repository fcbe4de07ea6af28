/* SPDX-License-Identifier: MIT */
#pragma once
/** What keeps a deferred message from its retry, and in which line (lanes.h) it waits for that. */
#include "tools/adapters/postfix/watcher/queue/retries.h"

/* A line is found by a 64-bit key, which is one of these:
 *
 *     NO_LINE                          the mail waits for nothing
 *     route_line_key()                 a limit
 *     line_key_over_share()            a limit, of which the mail needs more than this host's share
 *     next_hop_id()                    a next hop that fails
 *     line_key_of_deferred_transport() a transport that defer_transports lists
 *     LINE_UNLISTED                    a listing, which shows the message's other transports
 *     line_key_of_error()              the end of an error of the library
 *
 * NO_LINE and the last two are small numbers. The others come from hashes, so a collision is
 * unlikely. */
enum { NO_LINE, LINE_UNLISTED, LINE_DEFERRED_TRANSPORT, LINE_ERRORS };

struct obstacle {
    uint64_t line;             /* NO_LINE: there is no obstacle */
    const struct bound *bound; /* NULL: it is no limit */
    struct ahead ahead;
};

/** Find what keeps a message from its retry. Among several limits, prefer the one in whose line the
 * message stands. */
struct obstacle obstacle_find(const struct place *place, const struct route *route);

/** How long before a rate limit admits it may a retry begin? */
int64_t obstacle_retry_lead_ms(const struct bound *bound);

/** Could this limit only admit a retry in time if this node got a larger share? */
bool obstacle_is_small_share(const struct bound *bound);

/** Show the demand to the bridge without a retry. The share may never come, and each retry would
 * also ask the message's other receivers again. */
void obstacle_request_larger_share(const struct route *route, const struct bound *bound,
                                   unsigned recipients);

/** Is the rest of this rate limit needed for retries whose deliveries have begun? Retries that
 * Postfix ignores are no reason to wait: that mail is stuck. */
bool obstacle_is_kept_for_retries(const struct bound *bound, unsigned recipients,
                                  struct ahead ahead);
