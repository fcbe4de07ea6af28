/* SPDX-License-Identifier: MIT */
/* Keep the record of the mail that slotshare has deferred. It has two sources: the watcher's
 * own refusals, and *listings*, which are runs of `postqueue -j`. backlog_retry.c retries the
 * mail.
 *
 * - A *message* (struct deferred) is the recipients of one queue file for one next hop.
 * - A *destination* is a service, sender, domain and MX host. All its mail has the same limits.
 * - A message has one *place* at the destination that has refused it, and one at each *equal*
 *   MX host that Postfix can choose instead. lanes.h puts the places in order, in a *line* for
 *   each limit.
 * - A new message is *settling* until Postfix has had the time to move it to its deferred
 *   queue.
 * - The *route tag* in the reason of a deferral names its destination. Where a reason lacks the
 *   tag, the destination comes from `refusals` or `aborts`. */
#include "tools/adapters/postfix/watcher/queue/backlog.h"

#include <stdio.h>
#include <string.h>

#include "base/macros.h"
#include "include/private/pauses.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/recent.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"

enum {
    MESSAGES_MAX = 1000000,
    DESTINATIONS_MAX = 2 * MESSAGES_MAX, /* some have no mail any more */

    /* About the longest that Postfix takes to move a message to its deferred queue. */
    SETTLE_MS = 700,
    /* A listing can miss a message that was refused up to this long before it began. */
    MISSED_MS = 5000,
    /* How long the refusal of a message is kept if no listing shows the message. */
    KEPT_MS = 65000,
    /* How long after minimal_backoff_time a listing may need to show suspended mail. */
    SUSPENDED_MS = 10000
};

/* Added to the serial of a message that no receiver has deferred, so that it sorts after those that
 * arrived in the same second and have had an attempt. */
#define UNTRIED_SERIAL_OFFSET (UINT64_MAX / 2)

/* A refusal that Postfix's reason may not name. */
struct refusal {
    struct keyed keyed;
    uint64_t destination_key;
    int64_t noted_at;
    unsigned recipients;
};

static struct table messages, destinations;

/* The messages that Postfix may still have in its active queue, oldest first. */
static TAILQ_HEAD(, deferred) settling = TAILQ_HEAD_INITIALIZER(settling);

/* The last refusal of each queue ID. The reason lacks the tag after a lost connection, and if
 * Postfix has failed at another next hop afterwards. Listings of the message renew its time. */
static struct table refusals;

/* The last refusal within a session for each host. Postfix calls that a lost connection, and copies
 * this reason to the mail that it suspends. */
static struct table aborts;

/* The deliveries that have begun during the present listing, which can be out of date for them. */
static struct table attempts;

static int64_t listing_began_at; /* 0: none is under way */
static int64_t expected_more_at;
static bool has_overflowed; /* since the last listing began */

size_t backlog_count(void) {
    return table_count(&messages);
}

void backlog_expect_more_deferrals(void) {
    expected_more_at = now;
}

int64_t backlog_expected_more_at(void) {
    return expected_more_at;
}

static void warn_of_overflow(void) {
    has_overflowed = true;
    problem_set(PROBLEM_LISTING,
                "slotshare retries at most %d deferred messages, and has room for no more than the "
                "present %zu, so the others wait for Postfix's own retries: raise their limit, or "
                "hold mail with 'postsuper -h ALL deferred'",
                MESSAGES_MAX, backlog_count());
}

/* ---- destinations ---- */

struct route_names {
    const char *service, *sender, *domain, *host;
};

static struct route_names names_of_route(const struct route *route) {
    return (struct route_names){.service = route->service,
                                .sender = route->sender,
                                .domain = route->domain,
                                .host = route->host};
}

static uint64_t destination_key(struct route_names names) {
    const uint64_t origin = table_key(table_key(0, names.service), names.sender);
    return table_key(table_key(origin, names.domain), names.host);
}

/* Find a destination, and mark it as used so that it is not forgotten soon. @return NULL: none */
static struct destination *use_destination(uint64_t key) {
    struct destination *destination = table_find(&destinations, key);
    if (destination != NULL) {
        destination->used_at = now;
    }
    return destination;
}

/* Copy a name to *end, and move *end behind its NUL. @return the copy */
static const char *append_name(char **end, const char *name) {
    const char *copy = *end;
    *end = stpcpy(*end, name) + 1;
    return copy;
}

/* @return NULL: there is no room */
static struct destination *find_or_add_destination(struct route_names names) {
    const uint64_t key = destination_key(names);
    struct destination *destination = use_destination(key);
    if (destination != NULL || table_count(&destinations) >= DESTINATIONS_MAX) {
        return destination;
    }

    enum { NAMES = 4 }; /* each ends with a NUL */
    const size_t size = strlen(names.service) + strlen(names.sender) + strlen(names.domain) +
                        strlen(names.host) + NAMES;
    destination = table_find_or_add(&destinations, key, sizeof *destination + size);
    if (destination == NULL) {
        return NULL;
    }

    char *end = destination->names;
    destination->service = append_name(&end, names.service);
    destination->sender = append_name(&end, names.sender);
    destination->domain = append_name(&end, names.domain);
    destination->host = append_name(&end, names.host);
    destination->used_at = now;
    return destination;
}

static void set_equal_hosts(struct destination *destination, struct route_names names,
                            const struct equal_hosts *equal) {
    destination->equal_count = 0;
    for (unsigned i = 0; i < equal->count; i++) {
        names.host = equal->name[i];
        const struct destination *other = find_or_add_destination(names);
        if (other != NULL) {
            destination->equal[destination->equal_count++] = other->keyed.key;
        }
    }
}

static struct destination *destination_of(const struct route *route) {
    return table_find(&destinations, destination_key(names_of_route(route)));
}

bool backlog_has_mail_for(const struct route *route) {
    const struct destination *destination = destination_of(route);
    return destination != NULL && destination->messages > 0;
}

/* destination: can be NULL. @return NULL: it waits in no line */
static const struct line *line_of(const struct destination *destination) {
    if (destination == NULL) {
        return NULL;
    }
    return lanes_find_line(destination->line);
}

struct hold backlog_find_hold(const struct route *route) {
    const struct line *line = line_of(destination_of(route));
    return line != NULL ? line->hold : (struct hold){0};
}

void backlog_leave_former_limit(const struct route *route) {
    struct destination *destination = destination_of(route);
    const struct line *line = line_of(destination);

    if (line != NULL && line->limit != 0 && limits_find(&route->limits, line->limit) == NULL) {
        destination->line = 0;
        lanes_update(destination);
    }
}

/* ---- messages ---- */

uint64_t backlog_delivery_key(const char *queue_id, const char *service, const char *domain) {
    return table_key(next_hop_id(service, domain), queue_id);
}

void backlog_remove(struct deferred *message) {
    if (message->is_settling) {
        TAILQ_REMOVE(&settling, message, link);
    } else {
        causes_unwatch(message);
    }
    for (unsigned i = 0; i < message->place_count; i++) {
        message->place[i].destination->messages--;
        if (!message->is_settling) {
            lanes_remove(&message->place[i]);
        }
    }
    table_delete(&messages, message);
}

void backlog_visit(void (*visit)(struct deferred *message)) {
    TABLE_FOREACH(struct deferred, message, &messages) {
        visit(message);
    }
}

static void forget_message(uint64_t key) {
    struct deferred *message = table_find(&messages, key);
    if (message != NULL) {
        backlog_remove(message);
    }
}

/* Give a message a place at a destination. NULL, for a destination that is gone, is ignored. */
static void add_place(struct deferred *message, struct destination *destination, struct age age) {
    if (destination == NULL) {
        return;
    }

    /* Of the messages of one second, those that had an attempt count as older. Otherwise a receiver
     * that greylists would get only untried messages as probes, and refuse them all. */
    const bool is_untried = !recent_facts_contain(RECENT_DEFERRED, message->queue_id);
    if (is_untried) {
        age.serial += UNTRIED_SERIAL_OFFSET;
    }

    message->place[message->place_count++] = (struct place){
        .node.age = age, .destination = destination, .message = message, .is_untried = is_untried};
    destination->messages++;
}

/* Replace what is known of a message by one that is settling. @return NULL: there is no room */
static struct deferred *add_message(const char *queue_id, struct destination *destination,
                                    int64_t arrival) {
    static uint64_t serial;
    const uint64_t key = backlog_delivery_key(queue_id, destination->service, destination->domain);
    const size_t size =
        sizeof(struct deferred) + (1 + destination->equal_count) * sizeof(struct place);

    forget_message(key);
    struct deferred *message = NULL;
    if (backlog_count() < MESSAGES_MAX) {
        message = table_find_or_add(&messages, key, size);
    }
    if (message == NULL) {
        warn_of_overflow();
        return NULL;
    }

    (void)snprintf(message->queue_id, sizeof message->queue_id, "%s", queue_id);
    message->noted_at = now;
    message->logged.cause = destination->cause;
    message->is_under_address =
        slotshare_private_address_pause_ms(segment.handle, destination->sender) > 0;
    message->is_settling = true;
    TAILQ_INSERT_TAIL(&settling, message, link);

    const struct age age = {.arrival = arrival, .serial = serial++};
    add_place(message, destination, age);
    for (unsigned i = 0; i < destination->equal_count; i++) {
        add_place(message, use_destination(destination->equal[i]), age);
    }
    return message;
}

static void settle_message(struct deferred *message) {
    TAILQ_REMOVE(&settling, message, link);
    message->is_settling = false;
    causes_watch(message);
    for (unsigned i = 0; i < message->place_count; i++) {
        lanes_add(&message->place[i]);
    }
}

void backlog_settle(void) {
    while (!TAILQ_EMPTY(&settling) && now - TAILQ_FIRST(&settling)->noted_at >= SETTLE_MS) {
        settle_message(TAILQ_FIRST(&settling));
    }
}

/* ---- what deliveries show ---- */

/* Record a refusal in `refusals` under a queue ID, or in `aborts` under a host. */
static void note_refusal(struct table *table, const char *name,
                         const struct destination *destination, unsigned recipients) {
    struct refusal *refusal = table_find_or_add(table, table_key(0, name), sizeof *refusal);
    if (refusal != NULL) {
        refusal->destination_key = destination->keyed.key;
        refusal->recipients = recipients;
        refusal->noted_at = now;
    }
}

void backlog_add(const char *queue_id, int64_t born_at, const struct route *route,
                 const struct equal_hosts *equal, unsigned recipients, bool is_aborted) {
    backlog_expect_more_deferrals();

    struct destination *destination = find_or_add_destination(names_of_route(route));
    if (destination == NULL) {
        warn_of_overflow();
        return;
    }

    destination->goes_first = route_has_flag(route, SLOTSHARE_DETAIL_GOES_FIRST);
    destination->cause = is_aborted ? 0 : route->cause;
    set_equal_hosts(destination, names_of_route(route), equal);
    if (is_aborted) {
        note_refusal(&aborts, route->host, destination, recipients);
    }

    if (queue_id[0] == '\0') {
        return;
    }

    struct deferred *message = add_message(queue_id, destination, born_at);
    if (message != NULL) {
        message->recipients = recipients;
        note_refusal(&refusals, queue_id, destination, recipients);
    }
}

void backlog_note_attempt(const char *queue_id, const char *service, const char *domain) {
    const uint64_t key = backlog_delivery_key(queue_id, service, domain);
    forget_message(key);
    if (listing_began_at != 0) {
        (void)table_find_or_add(&attempts, key, sizeof(struct keyed));
    }

    struct refusal *refusal = table_find(&refusals, table_key(0, queue_id));
    if (refusal == NULL) {
        return;
    }

    /* The refusal is out of date only if this attempt is for the same domain. The services are not
     * compared. */
    const struct destination *refused = use_destination(refusal->destination_key);
    if (refused != NULL && strcmp(refused->domain, domain) == 0) {
        table_delete(&refusals, refusal);
    }
}

/* ---- what listings show ---- */

void backlog_begin_listing(void) {
    listing_began_at = now;
    has_overflowed = false;
}

/* Find a message's last refusal, and keep it and its destination for longer. @return NULL: none */
static const struct refusal *renew_refusal(const char *queue_id) {
    struct refusal *refusal = table_find(&refusals, table_key(0, queue_id));
    if (refusal != NULL) {
        refusal->noted_at = now;
        (void)use_destination(refusal->destination_key);
    }
    return refusal;
}

/* A refused message stays in the active queue while Postfix tries its other recipients, which can
 * take hours. Only a later listing finds it in the deferred queue. */
void backlog_note_message(const struct listed_message *message) {
    if (!message->is_active) {
        return;
    }

    const struct refusal *refusal = renew_refusal(message->queue_id);
    if (refusal != NULL || message->has_route_tag) {
        backlog_expect_more_deferrals();
    }
}

bool backlog_complete_deferral(struct deferral *deferral) {
    /* A reason without a tag names a host only if Postfix has copied it from a lost connection. */
    const bool is_suspended = deferral->host[0] != '\0';
    const struct refusal *refusal;
    if (is_suspended) {
        refusal = table_find(&aborts, table_key(0, deferral->host));
    } else {
        refusal = renew_refusal(deferral->queue_id);
    }
    if (refusal == NULL) {
        return false;
    }

    const struct destination *destination = use_destination(refusal->destination_key);
    if (destination == NULL) {
        return false;
    }

    (void)snprintf(deferral->service, sizeof deferral->service, "%s", destination->service);
    (void)snprintf(deferral->sender, sizeof deferral->sender, "%s", destination->sender);
    (void)snprintf(deferral->domain, sizeof deferral->domain, "%s", destination->domain);
    (void)snprintf(deferral->host, sizeof deferral->host, "%s", destination->host);
    if (!is_suspended) {
        deferral->recipients = refusal->recipients;
    }
    return true;
}

/* Does the message have the places that this destination and its equal hosts would give it? */
static bool is_placed_at(const struct deferred *message, const struct destination *destination) {
    return message->place[0].destination == destination &&
           message->place_count == 1 + destination->equal_count;
}

void backlog_note_deferral(const struct deferral *deferral) {
    const uint64_t key =
        backlog_delivery_key(deferral->queue_id, deferral->service, deferral->domain);
    if (table_find(&attempts, key) != NULL) {
        return;
    }

    struct destination *destination =
        find_or_add_destination((struct route_names){.service = deferral->service,
                                                     .sender = deferral->sender,
                                                     .domain = deferral->domain,
                                                     .host = deferral->host});
    if (destination == NULL) {
        warn_of_overflow();
        return;
    }

    struct deferred *message = table_find(&messages, key);
    if (message == NULL || !is_placed_at(message, destination)) {
        message = add_message(deferral->queue_id, destination, deferral->arrival);
    }
    if (message == NULL) {
        return;
    }

    message->recipients = (unsigned)MIN((int64_t)deferral->recipients, settings->recipient_limit);
    message->noted_at = now;
    message->is_listed = true;
    if (message->is_settling) {
        settle_message(message);
    }
}

static void forget_unlisted_messages(void) {
    TABLE_FOREACH(struct deferred, message, &messages) {
        const int64_t grace_ms = message->is_listed ? 0 : MISSED_MS;
        if (message->noted_at < listing_began_at - grace_ms) {
            backlog_remove(message);
        }
    }
}

static void forget_refusals(struct table *table, int64_t noted_before) {
    TABLE_FOREACH(struct refusal, refusal, table) {
        if (refusal->noted_at < noted_before) {
            table_delete(table, refusal);
        }
    }
}

/* A destination outlasts the refusals that name it, and the suspension that can follow them. */
static void forget_unused_destinations(void) {
    const int64_t before = listing_began_at - KEPT_MS - settings->backoff_ms;
    TABLE_FOREACH(struct destination, destination, &destinations) {
        if (destination->messages == 0 && destination->used_at < before) {
            table_delete(&destinations, destination);
        }
    }
}

void backlog_end_listing(bool succeeded) {
    if (succeeded) {
        forget_unlisted_messages();
        forget_refusals(&refusals, listing_began_at - KEPT_MS);
    }
    forget_refusals(&aborts, now - settings->backoff_ms - SUSPENDED_MS);
    forget_unused_destinations();
    table_clear(&attempts);
    listing_began_at = 0;

    if (succeeded && !has_overflowed) {
        problem_clear(PROBLEM_LISTING);
    }
}
