/* SPDX-License-Identifier: MIT */
/* Decide whether deferred mail (backlog.h) may be retried now. If not, its *obstacle* names the
 * *line* in which it has to wait, usually that of a limit (lanes.h).
 *
 * A `struct bound` is a snapshot of one limit. The retries that are on their way to it (retries.h)
 * are *ahead* of a message, and count as if they had used the limit already. A *pace* is a limit
 * that comes from a receiver's refusals. It can pause a *stream*, the mail with the same binding,
 * source address, sender and domain, and then lets one message through. */
#include "tools/adapters/postfix/watcher/queue/obstacles.h"
#include "base/macros.h"
#include "tools/adapters/lib/service/booking.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/queue/backlog.h"
#include "tools/adapters/postfix/watcher/queue/listing.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"
#include "tools/adapters/postfix/watcher/queue/retries.h"

static uint64_t line_key_over_share(uint64_t key_of_limit) {
    return key_of_limit + 1;
}

static uint64_t line_key_of_deferred_transport(const char *service) {
    return table_key(LINE_DEFERRED_TRANSPORT, service);
}

/* The errors of the library are negative, so their keys follow LINE_ERRORS. */
static uint64_t line_key_of_error(int error) {
    return (uint64_t)(LINE_ERRORS - error);
}

/* ---- what one limit admits ---- */

/* Does this limit count open connections, and not events in a window? */
static bool limits_slots(const struct bound *bound) {
    return bound->window_ms == 0;
}

int64_t obstacle_retry_lead_ms(const struct bound *bound) {
    enum { SHORT_LEAD_MS = 500 };
    const int64_t lead_ms = settings->wait_ms / 2;

    /* A waiting retry can keep a full active queue from moving. And many senders can wait for
     * limits of their own at one destination. */
    if (listing_pressure() != PRESSURE_NONE || bound_is_by_sender(bound)) {
        return MIN(lead_ms, SHORT_LEAD_MS);
    }
    return lead_ms;
}

bool obstacle_is_small_share(const struct bound *bound) {
    if (bound->admits || bound_is_futile_to_wait_for(bound, obstacle_retry_lead_ms(bound))) {
        return false;
    }
    if (limits_slots(bound)) {
        return bound->share == 0;
    }
    return bound->retry_ms > obstacle_retry_lead_ms(bound);
}

void obstacle_request_larger_share(const struct route *route, const struct bound *bound,
                                   unsigned recipients) {
    if (bound->reserved == 0 && !bound_is_claimed(bound, recipients)) {
        route_provoke_refusal(route, recipients);
    }
}

/* Has this host's share room for the message, after the retries ahead of it? A retry that has begun
 * usually has a reservation, and must not count twice. */
static bool fits_behind(struct ahead ahead, const struct bound *bound, unsigned recipients) {
    const int taken = MAX(ahead.weight, booking_reserved_in(bound) + ahead.unreserved);
    return taken + bound_cost_of_message(bound, recipients) <= bound->share - bound->in_use;
}

bool obstacle_is_kept_for_retries(const struct bound *bound, unsigned recipients,
                                  struct ahead ahead) {
    return ahead.weight > ahead.unreserved && !limits_slots(bound) &&
           !fits_behind(ahead, bound, recipients);
}

/* May another retry be on its way to this limit? A limit for slots gets three messages per
 * slot. A rate limit gets what it admits now, or else one message shortly before it admits
 * that. A pace gets the mail for its next few seconds. */
static bool limit_admits_retry(const struct bound *bound, unsigned recipients, struct ahead ahead) {
    enum { RETRIES_PER_SLOT = 3, PACED_MS = 5000 };

    if (bound_is_futile_to_wait_for(bound, obstacle_retry_lead_ms(bound)) ||
        obstacle_is_small_share(bound)) {
        return false;
    }
    const bool may_wait = settings->wait_ms != 0;
    if (!may_wait && !bound->admits && bound->share >= bound->limit) {
        return false;
    }

    if (limits_slots(bound)) {
        return ahead.count < RETRIES_PER_SLOT * MAX(bound->share, 1);
    }
    if (bound_is_pace(bound)) {
        const int64_t span_ms = MIN(obstacle_retry_lead_ms(bound), PACED_MS);
        return ahead.count == 0 || ahead.count < bound->limit * span_ms / bound->window_ms;
    }
    return ahead.count == 0 || (bound->admits && fits_behind(ahead, bound, recipients));
}

/* A paused stream gets one message, when its pause is about to end. */
static bool pause_admits_retry(const struct route *route, const struct bound *bound,
                               struct ahead ahead) {
    enum { LEAD_MS = 1000 };

    if (!route->is_paused || !bound_is_pace(bound)) {
        return true;
    }
    return ahead.count == 0 && bound->retry_ms <= LEAD_MS;
}

/* Retries get up to half of a service's processes. Any line may use the first quarter. The second
 * is for lines with few retries, so that the largest backlog does not starve the others. */
static bool retry_fits_process_budget(const struct route *route, const struct bound *bound,
                                      struct ahead ahead) {
    const unsigned processes = settings_find_service(route->service)->processes;

    /* A sender's limit is exempt, because all receivers of the sender's campaign share its line. */
    if (bound_is_by_sender(bound) || ahead.count == 0) {
        return true;
    }
    if (retries_count_of_service(route->service) < processes / ANY_LINE_DIVISOR) {
        return true;
    }
    return ahead.count < bound->share && (unsigned)ahead.count < processes / SMALL_LINE_DIVISOR;
}

/* ---- mail outside a line ---- */

static const struct line *find_line_of(const struct route *route, const struct bound *bound) {
    return lanes_find_line(route_line_key(route, bound));
}

/* Small messages may pass a large one until it would have fitted without them. From then on, the
 * capacity is saved for it. shm/wait/rate_claim.h has the same rule for callers that wait. */
static bool line_saves_capacity(const struct line *line, const struct bound *bound) {
    return line->fits_at != 0 && now > line->fits_at &&
           (bound->flags & SLOTSHARE_DETAIL_GOES_FIRST) == 0;
}

bool backlog_saves_capacity_of(const struct route *route) {
    for (unsigned i = 0; i < route->limits.count; i++) {
        const struct bound *bound = &route->limits.bound[i];
        const struct line *line = find_line_of(route, bound);
        if (line != NULL && line_saves_capacity(line, bound)) {
            return true;
        }
    }
    return false;
}

enum pressure backlog_pressure_on_route(const struct route *route) {
    if (listing_pressure() == PRESSURE_NONE || segment_limits_depend_on_sender()) {
        return PRESSURE_NONE;
    }

    for (unsigned i = 0; i < route->limits.count; i++) {
        const struct line *line = find_line_of(route, &route->limits.bound[i]);
        if (line != NULL && line_was_full_lately(line)) {
            return listing_pressure();
        }
    }
    return PRESSURE_NONE;
}

/* Must a destination stand behind the mail in this line, even if the limit admits it? */
static bool must_join_line(const struct destination *destination, uint64_t key,
                           const struct bound *bound) {
    if (key == destination->line) {
        return false;
    }

    const struct line *line = lanes_find_line(key);
    if (line == NULL || line_is_empty(line)) {
        return false;
    }
    return destination->line == NO_LINE || line_saves_capacity(line, bound);
}

/* ---- what keeps a message from its retry ---- */

/* Return the line for a message that something else than a limit holds: defer_transports, an
 * error of the library, or a failing next hop. NO_LINE means that none of these does. */
static uint64_t find_line_without_limit(const struct deferred *message, const struct route *route) {
    const uint64_t next_hop = next_hop_id(route->service, route->domain);

    /* A retry overrides defer_transports, for all recipients of the message. Only a listing shows
     * whether it has some on another transport. */
    if (settings_transport_is_deferred(route->service)) {
        return line_key_of_deferred_transport(route->service);
    }
    if (settings->defer_transports[0] != '\0' && !message->is_listed) {
        return LINE_UNLISTED;
    }

    if (route->result != SLOTSHARE_OK && !segment_is_absent()) {
        return line_key_of_error(route->result);
    }
    return next_hops_is_paused(next_hop) ? next_hop : NO_LINE;
}

/* Return the obstacle that this limit is to a message; its line is NO_LINE if the limit admits a
 * retry. */
static struct obstacle obstacle_at_limit(const struct place *place, const struct route *route,
                                         const struct bound *bound) {
    const unsigned recipients = place->message->recipients;
    const uint64_t line_key = route_line_key(route, bound);

    /* A message keeps its turn for a slot while it waits for another limit. Otherwise, it could go
     * back and forth between two busy lines for ever. */
    const bool has_turn = limits_slots(bound) && line_key == place->destination->kept_turn_in;
    const struct ahead ahead =
        has_turn ? (struct ahead){0} : retries_count_in_line(line_key, bound);

    const bool has_capacity =
        limit_admits_retry(bound, recipients, ahead) && pause_admits_retry(route, bound, ahead);
    if (has_capacity && retry_fits_process_budget(route, bound, ahead) &&
        !must_join_line(place->destination, line_key, bound)) {
        return (struct obstacle){0};
    }

    /* The share may never grow, so mail that exceeds it has a line of its own. */
    const bool exceeds_share = bound_cost_of_message(bound, recipients) > MAX(bound->share, 1);
    return (struct obstacle){.line = exceeds_share ? line_key_over_share(line_key) : line_key,
                             .bound = bound,
                             .ahead = ahead};
}

struct obstacle obstacle_find(const struct place *place, const struct route *route) {
    struct obstacle found = {.line = find_line_without_limit(place->message, route)};
    if (found.line != NO_LINE) {
        return found;
    }

    for (unsigned i = 0; i < route->limits.count; i++) {
        const struct obstacle next = obstacle_at_limit(place, route, &route->limits.bound[i]);
        if (next.line != NO_LINE &&
            (found.line == NO_LINE || found.line != place->destination->line)) {
            found = next;
        }
    }
    return found;
}
