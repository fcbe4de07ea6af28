/* SPDX-License-Identifier: MIT */
/* Retry the messages that slotshare has deferred as soon as their limits admit them, oldest first,
 * with `postqueue -i`. Mail that a receiver has deferred keeps Postfix's own back-off.
 *
 * A message waits in the *lane* of its sender and of the line that has last refused its route. Only
 * the first message of a lane is looked at, and lanes take turns. So the work does not depend on
 * the size of the backlog.
 *
 * The watcher knows the messages that it has refused. But after a few refusals, Postfix suspends
 * the destination and defers further mail for it without asking, for up to minimal_backoff_time. So
 * it also lists the queue in that time, and finds those by the route tag in their reason.
 *
 * An entry is void once its message has been tried again for that next hop, by whomever, because
 * the reason can be another one by then. */
#include <search.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>
#include <time.h>

#include <jansson.h>

#include "conf/base/array.h"
#include "shm/util/json_fields.h"
#include "tools/slotshare-watcher/base/child.h"
#include "tools/slotshare-watcher/base/events.h"
#include "tools/slotshare-watcher/base/problems.h"
#include "tools/slotshare-watcher/base/recent.h"
#include "tools/slotshare-watcher/base/route.h"
#include "tools/slotshare-watcher/base/segment.h"
#include "tools/slotshare-watcher/base/settings.h"
#include "tools/slotshare-watcher/queue/census.h"
#include "tools/slotshare-watcher/queue/queue.h"

enum {
    DEFER_MS =
        700, /* Postfix takes about so long at most to move a message to its deferred queue */
    ARRIVAL_MS = 5000, /* a retry that has not reached smtp(8) by then is no longer expected */
    RETRIES_MAX = 128,
    COMMANDS_MAX = 8, /* of postqueue -i at once */
    FEED_EVERY_MS = 20,
    FULL_PAUSE_MS = 250, /* before a route whose limits are exhausted is looked at again */
    WAITED_MS = 3000, /* a line that deferred mail has waited in counts as not empty for so long */
    SNAPSHOTS_MAX = 100,      /* in one pass, so that 10,000 routes do not block the loop */
    DESTINATIONS_MAX = 50000, /* beyond that, a new one must have no sender */
    SCAN_MIN_MS = 1000,
    SCAN_MAX_MS = 10000,
    SCAN_IDLE_MS = 60000,
    SCAN_DUTY = 10 /* the pause after a listing is so many times as long as the listing */
};

struct lane {
    uint64_t key; /* of the line, the sender and the service */
    uint64_t line;
    TAILQ_ENTRY(lane) link;
    int64_t look_at;           /* none of its mail is retried before this time */
    size_t count, first, last; /* its entries */
};

struct destination {
    struct route route; /* without a snapshot until it is needed */
    LIST_ENTRY(destination) link;
    uint64_t line;            /* that has last refused a retry; 0: none */
    int64_t aborted_at;       /* when it was last refused within a session; 0: never */
    int64_t refused_at;       /* when it was last refused in any way; 0: never */
    struct equal_hosts equal; /* the equal MX hosts at that refusal */
    size_t entries;           /* in all lanes */
};

struct parked {
    char queue_id[QUEUE_ID_BYTES];
    struct destination *destination; /* NULL: it is void */
    int64_t arrival;                 /* when the message came, in seconds since 1970 */
    int64_t noted_at, due_at;
    unsigned recipients;
    unsigned next; /* in its lane */
    bool is_listed;
    bool is_copy; /* for an equal host */
};

/* A message that was given back to Postfix, until it has used its limits. */
static struct retry {
    char queue_id[QUEUE_ID_BYTES];
    struct route route;
    unsigned recipients;
    int64_t expires_at; /* 0: its delivery has begun */
} retries[RETRIES_MAX];
static size_t retry_count;

static LIST_HEAD(, destination) destinations;
static void *by_names; /* a tree of them, for tsearch() */
static int64_t destination_count;
static TAILQ_HEAD(, lane) lanes = TAILQ_HEAD_INITIALIZER(lanes); /* the last one served is last */
static void *by_key;
static int64_t lane_count;
static struct parked *entries;
static size_t entry_count, entry_room;
static json_t *tried; /* "QUEUE_ID DOMAIN": when its last delivery began */
/* Queue ID: the last refusal of that message, and when it was last known to be queued. Its reason
 * lacks the tag after a lost connection, and if Postfix has failed at another next hop afterwards.
 */
static json_t *refused;
static pid_t commands[COMMANDS_MAX];
static int64_t allowed_until; /* a command has lately shown that authorized_flush_users admits us */
static int64_t
    refused_at; /* last; the start counts as one, for the deferrals of an earlier watcher */
static int64_t scan_began_at, scan_ended_at;
static int64_t active;    /* messages in that queue, in the present or last listing */
static int64_t waited_at; /* when mail last waited in an smtp process */
static enum pressure pressure;
static bool is_scanning, is_overflowing;

/* The lines in which deferred mail has lately waited. A direct-mapped cache. */
static struct {
    uint64_t line;
    int64_t at;
} waited[1024];

/* The last message that a limit can never admit, and when it was last known to be queued. */
static struct {
    char queue_id[QUEUE_ID_BYTES];
    int64_t at;
} oversized;

/* ---- entries ---- */

static int compare_by_route(const void *one, const void *other) {
    const struct route *a = one, *b = other;
    int order = strcmp(a->host, b->host);
    order = order != 0 ? order : strcmp(a->domain, b->domain);
    order = order != 0 ? order : strcmp(a->sender, b->sender);
    return order != 0 ? order : strcmp(a->service, b->service);
}

static int compare_by_key(const void *one, const void *other) {
    return memcmp(one, other, sizeof(uint64_t));
}

static void join_lane(size_t index) {
    struct destination *destination = entries[index].destination;
    const uint64_t key = destination->line + 3 * limits_hash_name(destination->route.sender) +
                         5 * limits_hash_name(destination->route.service);
    struct lane **found = tfind(&key, &by_key, compare_by_key);
    struct lane *lane = found != NULL ? *found : malloc(sizeof *lane);
    if (found == NULL && lane != NULL) {
        *lane = (struct lane){.key = key, .line = destination->line};
        (void)tsearch(lane, &by_key, compare_by_key);
        TAILQ_INSERT_TAIL(&lanes, lane, link);
        lane_count++;
    }
    if (lane == NULL) {
        entries[index].destination = NULL; /* the next listing finds it again */
        return;
    }
    if (lane->count++ == 0) {
        lane->first = index;
    } else {
        entries[lane->last].next = (unsigned)index;
    }
    lane->last = index;
    destination->entries++;
}

/* @return the entry that was its first */
static size_t leave_lane(struct lane *lane) {
    const size_t index = lane->first;
    lane->first = entries[index].next;
    lane->count--;
    entries[index].destination->entries--;
    return index;
}

static struct destination *find_destination(const char *service, const char *sender,
                                            const char *domain, const char *host) {
    struct destination *wanted = calloc(1, sizeof *wanted);
    if (wanted == NULL) {
        return NULL;
    }
    (void)snprintf(wanted->route.service, sizeof wanted->route.service, "%s", service);
    (void)snprintf(wanted->route.domain, sizeof wanted->route.domain, "%s", domain);
    (void)snprintf(wanted->route.host, sizeof wanted->route.host, "%s", host);
    (void)snprintf(wanted->route.sender, sizeof wanted->route.sender, "%s", sender);
    const bool has_room = destination_count < DESTINATIONS_MAX || sender[0] == '\0';
    struct destination **found = has_room ? tsearch(wanted, &by_names, compare_by_route)
                                          : tfind(wanted, &by_names, compare_by_route);
    if (found != NULL && *found == wanted) {
        LIST_INSERT_HEAD(&destinations, wanted, link);
        destination_count++;
    } else {
        free(wanted);
    }
    return found != NULL ? *found : NULL;
}

static void append_entry(const char *queue_id, struct parked entry) {
    enum { ENTRIES_MAX = 1000000 };
    const bool fits = entry_count < ENTRIES_MAX && entry.destination != NULL;
    struct parked *added =
        fits ? array_add(&entries, &entry_count, &entry_room, sizeof *entries) : NULL;
    if (added == NULL) {
        is_overflowing = true;
        return;
    }
    *added = entry;
    (void)snprintf(added->queue_id, sizeof added->queue_id, "%s", queue_id);
    join_lane(entry_count - 1);
}

/* The message waits for each equal host, too. The first retry makes its other entries void. */
static void add_deferred_message(const char *queue_id, struct parked entry) {
    const struct destination *refusing = entry.destination;
    append_entry(queue_id, entry);
    entry.is_copy = true;
    for (unsigned i = 0; refusing != NULL && i < refusing->equal.count; i++) {
        entry.destination = find_destination(refusing->route.service, refusing->route.sender,
                                             refusing->route.domain, refusing->equal.name[i]);
        append_entry(queue_id, entry);
    }
}

struct delivery_key {
    char text[QUEUE_ID_BYTES + NAME_BYTES];
};

static struct delivery_key delivery_key(const char *queue_id, const char *domain) {
    struct delivery_key key;
    (void)snprintf(key.text, sizeof key.text, "%s %s", queue_id, domain);
    return key;
}

static void map_put_creating_map(json_t **map, const char *key, json_t *value) {
    *map = *map != NULL ? *map : json_object();
    (void)json_object_set_new_nocheck(*map, key, value);
}

static void forget_old_refusals(int64_t before) {
    const char *queue_id;
    json_t *refusal;
    void *next;
    json_object_foreach_safe(refused, next, queue_id, refusal) {
        if (json_integer_value(json_object_get(refusal, "at")) < before) {
            (void)json_object_del(refused, queue_id);
        }
    }
}

void backlog_expect_more_deferrals(void) {
    refused_at = now;
}

enum pressure active_queue_pressure(void) {
    if (segment_limits_depend_on_sender()) {
        return PRESSURE_NONE;
    }
    waited_at = now;
    return pressure;
}

enum pressure backlog_is_waiting_for_route(const struct route *route) {
    if (pressure == PRESSURE_NONE || segment_limits_depend_on_sender()) {
        return PRESSURE_NONE;
    }
    for (unsigned i = 0; i < route->limits.count; i++) {
        const uint64_t line = route_wait_queue_id(route, &route->limits.bound[i]);
        const size_t row = line % (sizeof waited / sizeof *waited);
        if (waited[row].line == line && now - waited[row].at < WAITED_MS) {
            return pressure;
        }
    }
    return PRESSURE_NONE;
}

bool backlog_has_mail_for(const struct route *route) {
    struct destination *const *found = tfind(route, &by_names, compare_by_route);
    return found != NULL && (*found)->entries > 0;
}

void backlog_add(const char *queue_id, const struct route *route, const struct equal_hosts *equal,
                 unsigned recipients, bool is_aborted) {
    struct destination *destination =
        find_destination(route->service, route->sender, route->domain, route->host);
    backlog_expect_more_deferrals();
    if (destination != NULL) {
        destination->refused_at = now;
        destination->aborted_at = is_aborted ? now : destination->aborted_at;
        destination->equal = *equal;
    }
    if (queue_id[0] == '\0' || destination == NULL) {
        return;
    }
    map_put_creating_map(&refused, queue_id,
                         json_pack("{ss ss ss ss si sI}", "service", route->service, "sender",
                                   route->sender, "domain", route->domain, "host", route->host,
                                   "recipients", (int)recipients, "at", (json_int_t)now));
    add_deferred_message(queue_id, (struct parked){.destination = destination,
                                                   .arrival = time(NULL),
                                                   .noted_at = now,
                                                   .due_at = now + DEFER_MS,
                                                   .recipients = recipients});
}

void backlog_warn_of_oversized_message(const char *queue_id, const char *reason) {
    problem_set(PROBLEM_RECIPIENTS, "%s: %s", queue_id, reason);
    (void)snprintf(oversized.queue_id, sizeof oversized.queue_id, "%s", queue_id);
    oversized.at = now;
}

/* ---- listing the queue ---- */

/* Postfix calls a refusal within a session a lost connection, and copies that reason, too. */
static struct destination *find_destination_refused_in_session(const char *host) {
    struct destination *destination;
    LIST_FOREACH(destination, &destinations, link) {
        if (destination->aborted_at != 0 && strcmp(destination->route.host, host) == 0 &&
            now - destination->aborted_at < settings->backoff_ms + SCAN_MAX_MS) {
            break;
        }
    }
    return destination;
}

/* A refused message stays in the active queue while Postfix tries its other recipients, which can
 * take hours. Only a later listing finds it in the deferred queue. */
static void record_message_in_listing(const struct listed_message *message) {
    json_t *refusal = json_object_get(refused, message->queue_id);
    active += message->is_active;
    if (message->is_active && (refusal != NULL || message->has_route_tag)) {
        (void)json_integer_set(json_object_get(refusal, "at"), now);
        backlog_expect_more_deferrals();
    }
    if (!message->is_held && strcmp(message->queue_id, oversized.queue_id) == 0) {
        oversized.at = now;
    }
    expiry_note_queued_message(message);
    census_note_message(message);
}

static void add_deferral_from_listing(const struct deferral *deferral) {
    json_t *refusal = json_object_get(refused, deferral->queue_id);
    struct parked entry = {
        .arrival = deferral->arrival, .noted_at = scan_began_at, .is_listed = true};
    int64_t recipients = deferral->recipients;
    if (deferral->service[0] != '\0') {
        entry.destination =
            find_destination(deferral->service, deferral->sender, deferral->domain, deferral->host);
    } else if (deferral->host[0] != '\0') {
        if ((entry.destination = find_destination_refused_in_session(deferral->host)) == NULL) {
            return;
        }
    } else if (refusal != NULL) {
        (void)json_integer_set(json_object_get(refusal, "at"), now);
        recipients = json_integer_value(json_object_get(refusal, "recipients"));
        entry.destination =
            find_destination(field_text(refusal, "service"), field_text(refusal, "sender"),
                             field_text(refusal, "domain"), field_text(refusal, "host"));
    } else {
        return;
    }
    const int64_t most = settings->recipient_limit; /* in one delivery */
    entry.recipients = (unsigned)(recipients < most ? recipients : most);
    if (entry.destination != NULL) {
        const struct route *route = &entry.destination->route;
        struct deferral named = *deferral;
        memcpy(named.service, route->service, sizeof named.service);
        memcpy(named.sender, route->sender, sizeof named.sender);
        memcpy(named.domain, route->domain, sizeof named.domain);
        memcpy(named.host, route->host, sizeof named.host);
        census_note_deferral(&named);
    }
    add_deferred_message(deferral->queue_id, entry);
}

static int compare_by_arrival(const void *one, const void *other) {
    const struct parked *a = one, *b = other;
    return a->arrival != b->arrival ? (a->arrival > b->arrival) - (a->arrival < b->arrival)
                                    : b->is_listed - a->is_listed;
}

static void free_unused_destinations(void) {
    for (struct destination *destination = LIST_FIRST(&destinations), *next; destination != NULL;
         destination = next) {
        next = LIST_NEXT(destination, link);
        /* Only a later listing may find the mail that Postfix has suspended after the refusal. */
        const bool is_expected = (destination->aborted_at != 0 || destination->equal.count > 0) &&
                                 now - destination->refused_at <= settings->backoff_ms;
        if (destination->entries == 0 && !is_expected) {
            (void)tdelete(destination, &by_names, compare_by_route);
            LIST_REMOVE(destination, link);
            destination_count--;
            free(destination);
        }
    }
}

static bool deferral_is_stale(const struct parked *entry) {
    return entry->destination == NULL ||
           json_integer_value(json_object_get(
               tried, delivery_key(entry->queue_id, entry->destination->route.domain).text)) >
               entry->noted_at;
}

static int64_t active_queue_high_water_mark(void) {
    return settings->active_limit - settings->active_limit / 4;
}

/* The listing replaces what was known, except for the refusals that it may have missed. */
static void apply_queue_listing(bool succeeded) {
    const int64_t oldest = scan_began_at - ARRIVAL_MS;
    size_t kept = 0;
    int64_t deferred = 0;
    struct lane *lane;
    TAILQ_FOREACH(lane, &lanes, link) {
        while (lane->count > 0) {
            (void)leave_lane(lane);
        }
    }
    for (size_t i = 0; i < entry_count; i++) {
        const struct parked *entry = &entries[i];
        if (!deferral_is_stale(entry) &&
            (!succeeded || entry->noted_at >= (entry->is_listed ? scan_began_at : oldest))) {
            deferred += !entry->is_copy;
            entries[kept++] = *entry;
        }
    }
    entry_count = kept;
    array_sort(entries, entry_count, sizeof *entries, compare_by_arrival);
    for (size_t i = 0; i < entry_count; i++) {
        join_lane(i);
    }
    free_unused_destinations();
    json_object_clear(tried);
    expiry_on_queue_listing_end();
    census_end_listing(succeeded, scan_began_at);
    if (succeeded) {
        forget_old_refusals(oldest - SCAN_IDLE_MS);
        problem_clear(PROBLEM_LISTING);
    } else {
        problem_set(PROBLEM_LISTING,
                    "'postqueue -j' fails for the user slotshare (%s), so some mail that it has "
                    "deferred waits for Postfix's next retry; if that user is not allowed, add it "
                    "to authorized_mailq_users",
                    child_last_error());
    }
    if (succeeded && oversized.at < scan_began_at) {
        problem_clear(PROBLEM_RECIPIENTS);
    }
    if (is_overflowing) {
        problem_set(PROBLEM_LISTING,
                    "there is no memory for more than %zu deferred messages, or for more of their "
                    "senders, so the "
                    "others wait until those have left, or for Postfix's next retry",
                    entry_count);
    }
    pressure = active >= active_queue_high_water_mark()          ? PRESSURE_ACUTE
               : active + deferred >= settings->active_limit / 2 ? PRESSURE_LATENT
                                                                 : PRESSURE_NONE;
    is_scanning = is_overflowing = false;
    scan_ended_at = now;
}

/* Listings slow Postfix down, so there are fewer while its active queue is far from full. */
static int64_t ms_until_active_queue_can_fill(void) {
    enum { MESSAGES_PER_MS = 5 }; /* assumed to be the most that the queue manager reads */
    const int64_t ms = (active_queue_high_water_mark() - active) / MESSAGES_PER_MS;
    return pressure == PRESSURE_NONE && ms > SCAN_MIN_MS ? ms : SCAN_MIN_MS;
}

static void list_mail_queue_if_due(void) {
    static const struct listing_handlers handlers = {record_message_in_listing,
                                                     add_deferral_from_listing};
    const int64_t quiet = now - refused_at;
    /* With senders, Postfix suspends nothing, so the watcher has seen each deferral itself. */
    const bool may_grow =
        !segment_limits_depend_on_sender() && quiet < settings->backoff_ms + SCAN_MAX_MS;
    int64_t pause = may_grow ? SCAN_MIN_MS + quiet / 4 : SCAN_IDLE_MS + 4 * (int64_t)entry_count;
    pause = may_grow && pause > SCAN_MAX_MS ? SCAN_MAX_MS : pause;
    const bool may_clog = pressure == PRESSURE_ACUTE || now - waited_at < SCAN_MIN_MS;
    if (may_clog && ms_until_active_queue_can_fill() < pause) {
        pause = ms_until_active_queue_can_fill();
    }
    /* A large backlog takes seconds to list, so the active queue could fill in the usual pause. */
    const int64_t duty = may_clog && pressure == PRESSURE_LATENT ? 1 : SCAN_DUTY;
    const int64_t took = scan_ended_at - scan_began_at;
    const int64_t rested = now - scan_ended_at;
    const bool is_needed = may_grow || may_clog || entry_count > 0;
    const bool is_due = is_needed && rested >= pause && rested >= duty * took;
    if (is_scanning || (!is_due && rested < census_max_listing_interval_ms(took))) {
        return;
    }
    scan_began_at = now;
    is_scanning = true;
    active = 0;
    if (!queue_scan_start(&handlers, apply_queue_listing)) {
        apply_queue_listing(false);
    }
}

/* ---- retries ---- */

static struct retry *find_running_retry(const char *queue_id, const char *service,
                                        const char *domain) {
    for (size_t i = 0; i < retry_count; i++) {
        if (strcmp(retries[i].queue_id, queue_id) == 0 &&
            strcmp(retries[i].route.service, service) == 0 &&
            strcmp(retries[i].route.domain, domain) == 0) {
            return &retries[i];
        }
    }
    return NULL;
}

bool backlog_on_delivery_begin(const char *queue_id, const char *service, const char *domain) {
    if (entry_count > 0 || is_scanning) {
        map_put_creating_map(&tried, delivery_key(queue_id, domain).text, json_integer(now));
    }
    if (strcmp(field_text(json_object_get(refused, queue_id), "domain"), domain) == 0) {
        (void)json_object_del(refused, queue_id);
    }
    struct retry *retry = find_running_retry(queue_id, service, domain);
    if (retry != NULL) {
        retry->expires_at = 0;
    }
    return retry != NULL;
}

void backlog_on_retry_end(const char *queue_id, const char *service, const char *domain) {
    struct retry *retry = find_running_retry(queue_id, service, domain);
    if (retry != NULL && retry->expires_at == 0) {
        *retry = retries[--retry_count];
    }
}

/* The retries that are on their way to one line. */
struct ahead {
    int weight, count;
};

static struct ahead count_running_retries_for_limit(uint64_t line, const struct bound *bound) {
    struct ahead ahead = {0};
    for (size_t i = 0; i < retry_count; i++) {
        if (route_is_in_wait_queue(&retries[i].route, line)) {
            ahead.weight += bound_cost_of_message(bound, retries[i].recipients);
            ahead.count++;
        }
    }
    return ahead;
}

/* How long before a rate limit admits it may a retry begin? */
static int64_t retry_lead_ms(const struct bound *bound) {
    enum { PRESSED_MS = 500 }; /* a waiting retry can keep a full active queue from moving */
    const int64_t lead_ms = settings->wait_ms / 2;
    /* Many senders can wait for limits of their own at one destination. */
    const bool is_pressed = pressure != PRESSURE_NONE || bound_is_by_sender(bound);
    return is_pressed && lead_ms > PRESSED_MS ? PRESSED_MS : lead_ms;
}

/* Could this limit only admit a retry in time if this node got a larger share? */
static bool retry_needs_larger_share(const struct bound *bound) {
    return !bound->admits && !bound_is_futile_to_wait_for(bound, retry_lead_ms(bound)) &&
           (bound->window_ms == 0 ? bound->share == 0 : bound->retry_ms > retry_lead_ms(bound));
}

/* The share may never come, and each retry also asks the message's other receivers again. So the
 * watcher provokes the refusal from which the bridge learns of the demand.
 *
 * If the call succeeds, a message is counted that is not sent. So it is not made if only the
 * watcher's own claim may stand in the way. That leaves the microseconds since the snapshot, in
 * which the share can have grown. */
static void request_larger_share(const struct route *route, const struct bound *bound,
                                 unsigned recipients) {
    const struct slotshare_connection names = route_connection_names(route);
    slotshare_slot slot;
    if (bound->unit == SLOTSHARE_UNIT_RECIPIENTS && segment_may_hold_our_rate_claim() &&
        bound->in_use + (int)recipients <= bound->share) {
        return;
    }
    const int result = slotshare_acquire_for(segment.handle, &names, recipients, &slot, 0, -1);
    if (segment_note_message_result(result, recipients) == SLOTSHARE_OK) {
        (void)slotshare_release(segment.handle, slot);
    }
}

/* Keep three messages per slot on their way, and what a rate limit admits now. If it admits none,
 * one goes ahead shortly before it does. */
static bool route_admits_retry(const struct bound *bound, unsigned recipients, struct ahead ahead) {
    enum { PER_SLOT = 3 };
    if (bound_is_futile_to_wait_for(bound, retry_lead_ms(bound)) ||
        retry_needs_larger_share(bound) ||
        (settings->wait_ms == 0 && !bound->admits && bound->share >= bound->limit)) {
        return false;
    }
    if (bound->window_ms == 0) {
        return ahead.count < PER_SLOT * (bound->share > 1 ? bound->share : 1);
    }
    return ahead.count == 0 ||
           (bound->admits && ahead.weight + bound_cost_of_message(bound, recipients) <=
                                 bound->share - bound->in_use);
}

/* Retries may wait even if their service is crowded, so they get at most half of its processes. The
 * second quarter is for lines that have few, so that the oldest backlog does not starve the others.
 * A sender's limit is no such line, because all receivers of its campaign share it. */
static bool retry_fits_process_budget(const struct bound *bound, struct ahead ahead,
                                      unsigned processes) {
    return bound_is_by_sender(bound) || retry_count < processes / 4 || ahead.count == 0 ||
           (ahead.count < bound->share && (unsigned)ahead.count < processes / 8);
}

/* The lines that an older message waits in, in this pass. */
static uint64_t full[SNAPSHOTS_MAX];
static size_t full_count;

static bool line_is_full(uint64_t line) {
    for (size_t i = 0; i < full_count; i++) {
        if (full[i] == line) {
            return true;
        }
    }
    return false;
}

static void mark_limit_full(uint64_t line) {
    const size_t row = line % (sizeof waited / sizeof *waited);
    full[full_count++] = waited[row].line = line;
    waited[row].at = now;
}

/* `postqueue -i` overrides defer_transports, for all recipients of the message. Only a listing
 * shows whether it has some on another transport. */
static bool transport_is_deferred(const struct parked *entry) {
    return settings->paused[0] != '\0' &&
           (!entry->is_listed || service_is_in_defer_transports(entry->destination->route.service));
}

/* Return the line that refuses a retry, and that of the lane if several do; 0: none.
 * The pause for an exhausted limit grows by a millisecond for each lane. Otherwise, the snapshots
 * of all passes would go to the first few hundred of them. */
static uint64_t find_refusing_line(struct lane *lane, struct parked *entry, unsigned processes) {
    struct route *route = &entry->destination->route;
    const struct route names = *route;
    const uint64_t next_hop = next_hop_id(route->service, route->domain);
    uint64_t refusing = 0;
    route_init_and_read_limits(route, names.service, names.sender, names.domain, names.host,
                               entry->recipients);
    if (next_hop_is_paused(next_hop) || transport_is_deferred(entry) ||
        (route->result != SLOTSHARE_OK && !segment_is_absent())) {
        lane->look_at = lane->line == next_hop ? now + FULL_PAUSE_MS + lane_count : 0;
        return next_hop;
    }
    if (route_max_recipients(route, entry->recipients) < entry->recipients) {
        entry->recipients = route_max_recipients(route, entry->recipients);
        route_refresh_limits(route, entry->recipients, 0);
    }
    for (unsigned i = 0; i < route->limits.count; i++) {
        const struct bound *bound = &route->limits.bound[i];
        const uint64_t line = route_wait_queue_id(route, bound);
        const struct ahead ahead = count_running_retries_for_limit(line, bound);
        if (!line_is_full(line) && route_admits_retry(bound, entry->recipients, ahead) &&
            retry_fits_process_budget(bound, ahead, processes)) {
            continue;
        }
        refusing = line;
        if (line == lane->line) {
            if (ahead.count == 0 && retry_needs_larger_share(bound)) {
                request_larger_share(route, bound, entry->recipients);
            }
            mark_limit_full(line);
            lane->look_at = now + (ahead.count == 0 ? FULL_PAUSE_MS + lane_count : FEED_EVERY_MS);
            break;
        }
    }
    return refusing;
}

/* @return NULL: too many commands are running */
static pid_t *find_free_postqueue_process_entry(void) {
    pid_t *found = NULL;
    for (size_t i = 0; i < COMMANDS_MAX; i++) {
        bool succeeded = false;
        if (commands[i] < 0 || (commands[i] > 0 && child_has_ended(commands[i], &succeeded))) {
            commands[i] = 0;
            allowed_until = succeeded ? now + SCAN_MAX_MS : 0;
            if (succeeded) {
                problem_clear(PROBLEM_RETRY);
            } else {
                problem_set(PROBLEM_RETRY,
                            "'postqueue -i' fails for the user slotshare (%s), so mail that it has "
                            "deferred waits for Postfix's next retry; if that user is not allowed, "
                            "add it to authorized_flush_users",
                            child_last_error());
            }
        }
        found = commands[i] == 0 ? &commands[i] : found;
    }
    return found;
}

static void start_retry(struct parked *entry, pid_t *command) {
    struct retry *retry = &retries[retry_count++];
    *retry = (struct retry){.route = entry->destination->route,
                            .recipients = entry->recipients,
                            .expires_at = now + ARRIVAL_MS};
    memcpy(retry->queue_id, entry->queue_id, sizeof retry->queue_id);
    if (now >= allowed_until || !flush_request_retry(entry->queue_id)) {
        *command =
            child_start((const char *const[]){"postqueue", "-i", entry->queue_id, NULL}, NULL);
    }
    recent_facts_set(RECENT_RETRIED, entry->queue_id, true);
    entry->destination = NULL;
    backlog_expect_more_deferrals(); /* if Postfix still had it in delivery, only a listing finds it
                                        again */
}

/* @return true: the first message of the lane may be retried now */
static bool advance_lane(struct lane *lane, size_t *snapshots) {
    while (lane->count > 0 && now >= lane->look_at && *snapshots < SNAPSHOTS_MAX &&
           !line_is_full(lane->line)) {
        struct parked *entry = &entries[lane->first];
        struct destination *destination = entry->destination;
        const struct route *route = &destination->route;
        const unsigned processes = settings_find_service(route->service)->processes;
        if (destination->line != lane->line) {
            join_lane(leave_lane(lane));
        } else if (now < entry->due_at || (retry_count > 0 && retry_count >= processes / 2)) {
            break;
        } else if (deferral_is_stale(entry) ||
                   find_running_retry(entry->queue_id, route->service, route->domain) != NULL) {
            entries[leave_lane(lane)].destination = NULL;
        } else {
            const uint64_t line = find_refusing_line(lane, entry, processes);
            ++*snapshots;
            if (line == 0) {
                return true;
            }
            destination->line = line;
        }
    }
    return false;
}

static void retry_mail_that_limits_admit(void) {
    size_t snapshots = 0;
    pid_t *command = find_free_postqueue_process_entry();
    full_count = 0;
    if (entry_count == 0 || settings_are_stale()) {
        return;
    }
    for (struct lane *lane = TAILQ_FIRST(&lanes), *next;
         lane != NULL && command != NULL && retry_count < RETRIES_MAX; lane = next) {
        const bool goes = advance_lane(lane, &snapshots);
        next = TAILQ_NEXT(lane, link);
        if (goes) {
            start_retry(&entries[leave_lane(lane)], command);
            command = find_free_postqueue_process_entry();
            TAILQ_REMOVE(&lanes, lane, link);
            TAILQ_INSERT_TAIL(&lanes, lane, link);
            next = next != NULL ? next : lane;
        } else if (lane->count == 0) {
            (void)tdelete(lane, &by_key, compare_by_key);
            TAILQ_REMOVE(&lanes, lane, link);
            lane_count--;
            free(lane);
        }
    }
}

bool backlog_tick(void) {
    static int64_t next;
    if (refused_at == 0) {
        backlog_expect_more_deferrals();
    }
    if (now >= next) {
        for (size_t i = retry_count; i-- > 0;) {
            if (retries[i].expires_at != 0 && now >= retries[i].expires_at) {
                retries[i] = retries[--retry_count];
            }
        }
        retry_mail_that_limits_admit();
        list_mail_queue_if_due();
        next = now + FEED_EVERY_MS + lane_count / 2000;
    }
    return entry_count > 0;
}
