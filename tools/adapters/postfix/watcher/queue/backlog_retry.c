/* SPDX-License-Identifier: MIT */
/* Retry the mail that slotshare has deferred (backlog.h) as soon as its limits admit it.
 *
 * The mail waits in *lines*, usually one for each limit (lanes.h). Each *pass* visits the lines
 * that are awake, and takes a snapshot of the limits of a line's next message. If nothing
 * refuses the message, Postfix is asked to retry it. Otherwise, its *obstacle* (obstacles.h)
 * names the line in which it has to wait, and its destination moves there.
 *
 * A retry takes a while to reach smtp(8), so the retries on their way (retries.h) count as if
 * they had used their limits already. A *pace* is a limit that comes from a receiver's refusals. It
 * can pause a *stream*, the mail with the same binding, source address, sender and domain, and then
 * lets one message through as a *probe*.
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
 * Only a refusal by what the line itself waits for counts here.
 * lanes_end_turn() is called whenever a visit retries that message, or moves it to another line. */
#include "base/macros.h"
#include "tools/adapters/lib/service/booking.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/queue/backlog.h"
#include "tools/adapters/postfix/watcher/queue/flush.h"
#include "tools/adapters/postfix/watcher/queue/listing.h"
#include "tools/adapters/postfix/watcher/queue/obstacles.h"
#include "tools/adapters/postfix/watcher/queue/oversized.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"
#include "tools/adapters/postfix/watcher/queue/retries.h"

enum {
    PASS_EVERY_MS = 20,
    REST_MS = 125, /* the pause after a whole pass, unless a retry ends or more mail is deferred */

    /* The work of one pass is bounded, so that it does not block the event loop. */
    SNAPSHOTS_MAX = 2 * RETRIES_MAX,
    VISITS_MAX = 1000,

    /* The pause between two searches for smaller messages, which grows with the backlog. */
    SEARCH_EVERY_MS = 1000,
    MESSAGES_PER_SEARCH_MS = 50
};

/* Since the last search, a line's quota has had room for a smaller message than its next one. */
static bool has_spare_quota;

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
        causes_log_changes();
        oversized_retry_what_fits();
        listing_start_if_due();
        due_at = now + PASS_EVERY_MS;
    }
    return backlog_count() > 0;
}
