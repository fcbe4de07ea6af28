/* SPDX-License-Identifier: MIT */
/* Retry the mail that slotshare has deferred (backlog.h) as soon as its limits admit it.
 *
 * The mail waits in *lines*, usually one for each limit (lanes.h). Each *pass* visits the lines
 * that are awake, and takes a snapshot of the limits of a line's next message. If nothing
 * refuses the message, Postfix is asked to retry it. Otherwise, its *obstacle* names the line
 * in which it has to wait, and its destination moves there.
 *
 * A retry takes a while to reach smtp(8), so the retries on their way count as if they had used
 * their limits already. A *pace* is a limit that comes from a receiver's refusals. It can pause
 * a *stream*, the mail with the same binding, source address, sender and domain, and then lets one
 * message through as a *probe*.
 *
 * A line records what is known about its next message:
 *
 *   field         set by                                 cleared
 *   refused_at    each refusal                           never
 *   limit         each refusal by a limit                never
 *   hold          a refusal, for the report              after ARRIVAL_MS, or in an empty line
 *   fits_at       a limit's refusal with no retry ahead  by lanes_end_turn(), or in an empty line
 *   passing_size  the same; the search lowers it         by lanes_end_turn()
 *
 * lanes_end_turn() is called whenever a visit retries that message, or moves it to another line. */
#include "base/macros.h"
#include "tools/adapters/lib/service/booking.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/recent.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/queue/backlog.h"
#include "tools/adapters/postfix/watcher/queue/flush.h"
#include "tools/adapters/postfix/watcher/queue/listing.h"

enum {
    ARRIVAL_MS = 5000, /* a retry that has not reached smtp(8) by then is no longer expected */
    RETRIES_MAX = 128, /* on their way at a time */
    PASS_EVERY_MS = 20,
    REST_MS = 125, /* the pause after a whole pass, unless a retry ends or more mail is deferred */

    /* The work of one pass is bounded, so that it does not block the event loop. */
    SNAPSHOTS_MAX = 2 * RETRIES_MAX,
    VISITS_MAX = 1000,

    /* The pause between two searches for smaller messages, which grows with the backlog. */
    SEARCH_EVERY_MS = 1000,
    MESSAGES_PER_SEARCH_MS = 50
};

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

/* The parts of a service's processes that retries may take, as divisors. */
enum {
    ALL_RETRIES_DIVISOR = 2, /* all retries together get half */
    ANY_LINE_DIVISOR = 4,    /* any line may use the first quarter */
    SMALL_LINE_DIVISOR = 8   /* beyond that, only a line whose retries take under an eighth */
};

enum { HAS_BEGUN = 0 }; /* in place of a time: the delivery of a retry has begun */

/* A message that was given back to Postfix, until it has used its limits. */
struct retry {
    uint64_t key;                        /* backlog_delivery_key() */
    uint64_t service;                    /* the hash of its name */
    uint64_t line[SLOTSHARE_LIMITS_MAX]; /* the line for each of its limits */
    unsigned line_count, recipients;
    int64_t expires_at; /* when it is no longer expected, or HAS_BEGUN */
};

static struct retry retries[RETRIES_MAX];
static size_t retry_count;

/* Since the last search, a line's quota has had room for a smaller message than its next one. */
static bool has_spare_quota;

/* ---- retries on their way ---- */

static size_t retries_count(void) {
    return retry_count;
}

static struct retry *find_retry(uint64_t key) {
    for (size_t i = 0; i < retry_count; i++) {
        if (retries[i].key == key) {
            return &retries[i];
        }
    }
    return NULL;
}

static bool retries_contain(const struct deferred *message) {
    return find_retry(message->keyed.key) != NULL;
}

/* Ask Postfix to retry a message, and free its record. The caller has checked that `retries`
 * has room. */
static void retries_start(struct deferred *message, const struct route *route) {
    struct retry *retry = &retries[retry_count];
    retry_count++;

    *retry = (struct retry){.key = message->keyed.key,
                            .service = limits_hash_name(route->service),
                            .line_count = route->limits.count,
                            .recipients = message->recipients,
                            .expires_at = now + ARRIVAL_MS};
    for (unsigned i = 0; i < retry->line_count; i++) {
        retry->line[i] = route_line_key(route, &route->limits.bound[i]);
    }

    flush_message(message->queue_id);
    recent_facts_set(RECENT_RETRIED, message->queue_id, /* is_true = */ true);
    backlog_remove(message);
    backlog_expect_more_deferrals(); /* Postfix ignores the retry of a message in delivery */
}

bool backlog_on_delivery_begin(const char *queue_id, const char *service, const char *domain) {
    struct retry *retry = find_retry(backlog_delivery_key(queue_id, service, domain));

    backlog_note_attempt(queue_id, service, domain);
    if (retry != NULL) {
        retry->expires_at = HAS_BEGUN;
    }
    return retry != NULL;
}

void backlog_on_retry_end(const char *queue_id, const char *service, const char *domain) {
    struct retry *retry = find_retry(backlog_delivery_key(queue_id, service, domain));
    if (retry != NULL && retry->expires_at == HAS_BEGUN) {
        retry_count--;
        *retry = retries[retry_count];
    }
}

/* Forget the retries that have not reached smtp(8) in time. The last entry fills each gap, so
 * this goes backwards. */
static void retries_forget_lost(void) {
    size_t i = retry_count;
    while (i > 0) {
        i--;
        if (retries[i].expires_at != HAS_BEGUN && now >= retries[i].expires_at) {
            retry_count--;
            retries[i] = retries[retry_count];
        }
    }
}

/* The retries that are on their way to one line. */
struct ahead {
    int weight; /* how much of the limit they will use */
    int count;
    int unreserved; /* the weight of those whose delivery has not begun */
};

static struct ahead retries_count_in_line(uint64_t line_key, const struct bound *bound) {
    struct ahead ahead = {0};
    for (const struct retry *retry = retries; retry < retries + retry_count; retry++) {
        for (unsigned i = 0; i < retry->line_count; i++) {
            if (retry->line[i] != line_key) {
                continue;
            }

            const int cost = bound_cost_of_message(bound, retry->recipients);
            ahead.weight += cost;
            if (retry->expires_at != HAS_BEGUN) {
                ahead.unreserved += cost;
            }
            ahead.count++;
        }
    }
    return ahead;
}

static unsigned retries_count_of_service(const char *service) {
    const uint64_t hash = limits_hash_name(service);
    unsigned count = 0;
    for (size_t i = 0; i < retry_count; i++) {
        if (retries[i].service == hash) {
            count++;
        }
    }
    return count;
}

/* Retries may wait even if their service is crowded, so they get at most half of its processes. */
static bool retries_service_has_room(const char *service) {
    const unsigned count = retries_count_of_service(service);
    return count == 0 || count < settings_find_service(service)->processes / ALL_RETRIES_DIVISOR;
}

/* ---- what one limit admits ---- */

/* Does this limit count open connections, and not events in a window? */
static bool limits_slots(const struct bound *bound) {
    return bound->window_ms == 0;
}

/* How long before a rate limit admits it may a retry begin? */
static int64_t obstacle_retry_lead_ms(const struct bound *bound) {
    enum { SHORT_LEAD_MS = 500 };
    const int64_t lead_ms = settings->wait_ms / 2;

    /* A waiting retry can keep a full active queue from moving. And many senders can wait for
     * limits of their own at one destination. */
    if (listing_pressure() != PRESSURE_NONE || bound_is_by_sender(bound)) {
        return MIN(lead_ms, SHORT_LEAD_MS);
    }
    return lead_ms;
}

/* Could this limit only admit a retry in time if this node got a larger share? */
static bool obstacle_is_small_share(const struct bound *bound) {
    if (bound->admits || bound_is_futile_to_wait_for(bound, obstacle_retry_lead_ms(bound))) {
        return false;
    }
    if (limits_slots(bound)) {
        return bound->share == 0;
    }
    return bound->retry_ms > obstacle_retry_lead_ms(bound);
}

/* Show the demand to the bridge without a retry. The share may never come, and each retry would
 * also ask the message's other receivers again. */
static void obstacle_request_larger_share(const struct route *route, const struct bound *bound,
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

struct obstacle {
    uint64_t line;             /* NO_LINE: there is no obstacle */
    const struct bound *bound; /* NULL: it is no limit */
    struct ahead ahead;
};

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

/* Find what keeps a message from its retry. Among several limits, prefer the one in whose line the
 * message stands. */
static struct obstacle obstacle_find(const struct place *place, const struct route *route) {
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

/* ---- a pass ---- */

/* Build the route of a message from a new snapshot. This also updates the priority of its
 * destination, and cuts its recipients to the most that its limits ever admit. */
static void refresh_place_and_route(const struct place *place, struct route *route) {
    struct destination *destination = place->destination;
    struct deferred *message = place->message;

    route_init_and_read_limits(route, destination->service, destination->sender,
                               destination->domain, destination->host, message->recipients);
    if (route_max_recipients(route, message->recipients) < message->recipients) {
        message->recipients = route_max_recipients(route, message->recipients);
        route_refresh_limits(route, message->recipients, /* max_age_ms = */ 0);
    }
    destination->goes_first = route_has_flag(route, SLOTSHARE_DETAIL_GOES_FIRST);

    /* Count the reservations of running jobs only in long windows. A short one opens while a retry
     * may wait, so there the retry stands in line with new mail. */
    for (unsigned i = 0; i < route->limits.count; i++) {
        struct bound *bound = &route->limits.bound[i];
        if (bound->window_ms > obstacle_retry_lead_ms(bound)) {
            booking_add_to_view(bound, message->recipients);
        }
    }
}

/* Is the rest of this rate limit needed for retries whose deliveries have begun? Retries that
 * Postfix ignores are no reason to wait: that mail is stuck. */
static bool obstacle_is_kept_for_retries(const struct bound *bound, unsigned recipients,
                                         struct ahead ahead) {
    return ahead.weight > ahead.unreserved && !limits_slots(bound) &&
           !fits_behind(ahead, bound, recipients);
}

/* Note for the report which limit holds the line's mail. */
static void record_hold(struct line *line, const struct bound *bound, unsigned recipients) {
    /* A quota that waits for the bridge to store more of it is not full, so it is not named. */
    const uint64_t limit = (bound->flags & SLOTSHARE_DETAIL_NOT_STORED) != 0 ? 0 : bound->id;
    line->hold = (struct hold){.at = now,
                               .limit = limit,
                               .until = now + bound->retry_ms,
                               .recipients = recipients,
                               .reserved = bound->reserved};
}

/* If a quota is too small for the line's next message, note how large one may be that passes it.
 * The search only lowers that size. */
static void reset_passing_size(struct line *line, const struct bound *bound, unsigned recipients) {
    const int unused = MAX(bound->share - bound->in_use, bound->limit - bound->cluster_in_use);
    const bool is_too_large =
        bound_counts_accepted(bound) && !bound->is_closed && !bound_has_room(bound, recipients);

    if (is_too_large) {
        const int smaller_cost = bound_cost_of_message(bound, recipients) - 1;
        line->passing_size = MIN(unused, smaller_cost);
    } else {
        line->passing_size = 0;
    }
    has_spare_quota |= line->passing_size > 0;
}

/* Note when the line's next message would fit, for line_saves_capacity(). */
static void update_fit_time(struct line *line, const struct bound *bound, unsigned recipients) {
    if (bound->is_closed ||
        (bound_cost_of_message(bound, recipients) == 1 && bound->reserved == 0)) {
        line->fits_at = 0;
        return;
    }

    const int64_t fits_at = now + bound->retry_ms;
    if (line->fits_at == 0 || fits_at < line->fits_at) {
        line->fits_at = fits_at;
    }
}

/* Update a line whose next message is still refused by what the line waits for. */
static enum visit keep_waiting(struct line *line, const struct route *route, unsigned recipients,
                               struct obstacle obstacle) {
    const struct bound *bound = obstacle.bound;

    line->refused_at = now;
    if (bound == NULL) {
        line->hold = (struct hold){.at = now};
        return VISIT_FULL;
    }

    line->limit = bound->id;
    if (!bound->admits || obstacle_is_kept_for_retries(bound, recipients, obstacle.ahead)) {
        record_hold(line, bound, recipients);
    }
    if (obstacle.ahead.count > 0) {
        return VISIT_BUSY;
    }

    reset_passing_size(line, bound, recipients);

    /* The bridge knows only the size of the last refused message, so do not replace the request of
     * a smaller one at once. */
    if (obstacle_is_small_share(bound) && now - line->passer_asked_at > SEARCH_EVERY_MS / 2) {
        obstacle_request_larger_share(route, bound, recipients);
    }

    update_fit_time(line, bound, recipients);
    return VISIT_FULL;
}

/* The operator has not chosen a pace, so it must not delay an urgent message, such as a password
 * reset, behind a whole campaign.
 * The newest untried message and the oldest take turns. Only a probe that is likely to bounce is
 * always the oldest. */
static bool lets_newest_pass(const struct place *oldest, const struct route *route) {
    if (oldest->destination->was_passed || route->probe_may_bounce) {
        return false;
    }
    return route_find_pace(route) != NULL;
}

/* A destination waits as a whole, so its newest message passes only if it can go now.
 * @param route  that of the oldest; it becomes that of the result */
static const struct place *choose_newest(const struct place *oldest, struct route *route) {
    const struct place *newest = lanes_newest_untried(oldest);
    refresh_place_and_route(newest, route);

    if (newest->destination == oldest->destination &&
        obstacle_find(newest, route).line != NO_LINE) {
        refresh_place_and_route(oldest, route);
        return oldest;
    }
    return newest;
}

/* If another limit refuses the destination, it keeps the turn that it has had in its old line. */
static void move_to_line_of(struct destination *destination, struct obstacle obstacle) {
    destination->kept_turn_in = obstacle.bound != NULL ? destination->line : NO_LINE;
    destination->line = obstacle.line;
    lanes_update(destination);
}

/* Choose between a line's oldest message and its newest, and set `route` to that of the result.
 * @param snapshots  grows by one for each choice, although choose_newest() takes up to two more */
static const struct place *choose_message(const struct place *oldest, struct route *route,
                                          unsigned *snapshots) {
    refresh_place_and_route(oldest, route);
    (*snapshots)++;

    if (lets_newest_pass(oldest, route)) {
        return choose_newest(oldest, route);
    }
    return oldest;
}

/* Retry the chosen message, and note whether it has passed the oldest, whose turn is next then. */
static void retry_chosen_message(const struct place *chosen, const struct place *oldest,
                                 const struct route *route) {
    oldest->destination->was_passed = chosen != oldest;
    retries_start(chosen->message, route);
}

/* The line's turn has led to a retry, so the destination needs to keep no turn in another line. */
static void use_up_kept_turn(struct destination *destination) {
    destination->kept_turn_in = NO_LINE;
}

/* The pass has reached SNAPSHOTS_MAX, and ends. The line goes last, like one that was served. */
#define VISIT_OUT_OF_BUDGET VISIT_SERVED

/* Retry at most one message of the line. Messages before it are dropped if they are on their way
 * already, and move to another line if they wait for something else.
 * @param snapshots  counts the messages that this pass has looked at
 * @return VISIT_SERVED: a retry has started; VISIT_OUT_OF_BUDGET;
 *         VISIT_BUSY: no service has room, or retries are ahead; VISIT_FULL: the line must wait */
static enum visit visit_line(struct line *line, unsigned *snapshots) {
    if (now - line->hold.at > ARRIVAL_MS) {
        line->hold = (struct hold){0}; /* it was kept only while retries could be on their way */
    }

    while (*snapshots < SNAPSHOTS_MAX) {
        const struct place *oldest = line_next_place(line, retries_service_has_room);
        if (oldest == NULL) {
            return VISIT_BUSY;
        }

        struct route route;
        const struct place *chosen = choose_message(oldest, &route, snapshots);
        if (retries_contain(chosen->message)) {
            backlog_remove(chosen->message); /* a listing has shown it on its way */
            continue;
        }

        const struct obstacle obstacle = obstacle_find(chosen, &route);
        if (obstacle.line == line->keyed.key) {
            return keep_waiting(line, &route, chosen->message->recipients, obstacle);
        }

        struct destination *destination = chosen->destination;
        lanes_end_turn(destination);
        if (obstacle.line == NO_LINE) {
            use_up_kept_turn(destination);
            retry_chosen_message(chosen, oldest, &route);
            return VISIT_SERVED;
        }
        move_to_line_of(destination, obstacle);
    }
    return VISIT_OUT_OF_BUDGET;
}

static bool pass_may_continue(unsigned visits, unsigned snapshots) {
    if (visits >= VISITS_MAX || snapshots >= SNAPSHOTS_MAX) {
        return false;
    }
    return retries_count() < RETRIES_MAX && flush_has_room();
}

static void retry_mail_that_limits_admit(void) {
    /* After a whole pass, rest until a time, or until one of these two counts changes. */
    static struct {
        int64_t until;
        size_t retries, messages;
    } rest;
    if (now < rest.until && retries_count() == rest.retries && backlog_count() == rest.messages) {
        return;
    }

    unsigned snapshots = 0;
    struct line *line = lanes_begin_pass();
    if (line == NULL || settings_are_stale()) {
        return;
    }

    for (unsigned visits = 0; line != NULL && pass_may_continue(visits, snapshots); visits++) {
        const enum visit visit = visit_line(line, &snapshots);
        line = lanes_end_visit(line, visit);
    }

    rest.until = line == NULL ? now + REST_MS : 0;
    rest.retries = retries_count();
    rest.messages = backlog_count();
}

static bool can_start_retry(const struct deferred *message, const struct destination *destination) {
    if (message->is_settling || retries_count() == RETRIES_MAX || !flush_has_room()) {
        return false;
    }
    return !retries_contain(message) && retries_service_has_room(destination->service);
}

/* This message cannot pass the larger one, so let the search look only at smaller ones. */
static void look_only_at_smaller_than(const struct deferred *message, struct line *line) {
    line->passing_size = (int)message->recipients - 1;
}

/* A quota may have room for a large message only tomorrow. So a smaller deferred message passes it,
 * as new mail does. That is no turn of the line, which stays with the large message. */
static void pass_larger_message(struct deferred *message) {
    const struct place *place = &message->place[0];
    struct destination *destination = place->destination;
    struct line *line = lanes_find_line(destination->line);
    if (line == NULL || line->passing_size < (int)message->recipients) {
        return;
    }
    if (!can_start_retry(message, destination)) {
        return;
    }

    struct route route;
    refresh_place_and_route(place, &route);
    const struct obstacle obstacle = obstacle_find(place, &route);

    const bool may_pass = !backlog_saves_capacity_of(&route);

    /* No limit refuses the message, but the capacity may be saved for a larger one. */
    if (obstacle.line == NO_LINE) {
        if (may_pass) {
            retries_start(message, &route);
        } else {
            look_only_at_smaller_than(message, line);
        }
        return;
    }

    /* It waits for something else than the limit of its line. */
    if (obstacle.bound == NULL || obstacle.bound->id != line->limit) {
        move_to_line_of(destination, obstacle);
        return;
    }

    /* The line's own limit refuses this message too. */
    look_only_at_smaller_than(message, line);
    if (may_pass && obstacle_is_small_share(obstacle.bound)) {
        obstacle_request_larger_share(&route, obstacle.bound, message->recipients);
        line->passer_asked_at = now;
    }
}

static void search_for_smaller_messages(void) {
    static int64_t due_at;
    if (!has_spare_quota || now < due_at || settings_are_stale()) {
        return;
    }

    has_spare_quota = false;
    backlog_visit(pass_larger_message);
    due_at = now + SEARCH_EVERY_MS + (int64_t)backlog_count() / MESSAGES_PER_SEARCH_MS;
}

bool backlog_tick(void) {
    static int64_t due_at;

    if (now >= due_at) {
        flush_tick();
        retries_forget_lost();
        backlog_settle();
        retry_mail_that_limits_admit();
        search_for_smaller_messages();
        listing_start_if_due();
        due_at = now + PASS_EVERY_MS;
    }
    return backlog_count() > 0;
}
