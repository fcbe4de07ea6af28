/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-watcher/queue/census.h"
#include "tools/slotshare-watcher/base/events.h"
#include "tools/slotshare-watcher/base/route.h"
#include "tools/slotshare-watcher/deliveries/connection.h"
#include "tools/slotshare-watcher/deliveries/job.h"

#include <ctype.h>
#include <search.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "shm/util/json_fields.h"

enum {
    CLASSES_MAX = 20000,
    NAMES_MAX = 50000,
    FORGET_MS = 3600 * 1000, /* a class without mail */
    DOMAINS_MAX = 16,        /* of one message */
};

#define ANY "*"

struct census census;
static void *by_key; /* a tree of the classes, for tsearch() */
static size_t class_count;
static int64_t messages_in_listing, messages_in_last_listing;

/* "SENDER_DOMAIN RECIPIENT_DOMAIN", either of which can be ANY: the key of a class; 0: no limits */
static json_t *learned;

/* The messages of this listing that name no route. They are placed at its end, when most is known.
 * "SENDER_DOMAIN RECIPIENT_DOMAIN...": [messages, first arrival, recipients of each domain...] */
static json_t *groups;
enum { GROUP_MESSAGES, GROUP_ARRIVAL, GROUP_RECIPIENTS };

/* The message that is being listed. */
static struct {
    char sender[NAME_BYTES], domain[DOMAINS_MAX][NAME_BYTES];
    int64_t recipients[DOMAINS_MAX];
    size_t domains;
    const struct mail_class *counted[DOMAINS_MAX]; /* the classes that have it already */
    size_t classes;
} current;

/* ---- classes ---- */

static int compare_keys(const void *one, const void *other) {
    const uint64_t a = *(const uint64_t *)one, b = *(const uint64_t *)other;
    return (a > b) - (a < b);
}

/* The key of the limits omits those for senders, but these decide whether mail waits, too. */
static uint64_t class_key(const struct route *route) {
    return route->limits.key + route->limits.message_key;
}

static struct mail_class *find_class(uint64_t key) {
    char **found = tfind(&key, &by_key, compare_keys);
    return found != NULL ? (void *)(*found - offsetof(struct mail_class, key)) : NULL;
}

static struct mail_class *make_class(const struct route *route) {
    struct mail_class *class = class_count < CLASSES_MAX ? calloc(1, sizeof *class) : NULL;
    if (class == NULL) {
        return NULL;
    }
    class->route = *route;
    class->key = class_key(route);
    class->explained_at = now;
    if (tsearch(&class->key, &by_key, compare_keys) == NULL) {
        free(class);
        return NULL;
    }
    LIST_INSERT_HEAD(&census.classes, class, link);
    class_count++;
    return class;
}

struct mail_class *census_class_of(const struct route *route) {
    struct mail_class *class = find_class(class_key(route));
    if (class == NULL && class_key(route) != 0) {
        class = make_class(route);
    }
    if (class != NULL) {
        class->used_at = now;
    }
    return class;
}

static void remove_class(struct mail_class *class) {
    (void)tdelete(&class->key, &by_key, compare_keys);
    LIST_REMOVE(class, link);
    class_count--;
    free(class);
}

/* ---- which class a message will be in ---- */

struct pair {
    char text[2 * NAME_BYTES];
};

static struct pair make_sender_domain_key(const char *sender, const char *domain) {
    struct pair pair;
    (void)snprintf(pair.text, sizeof pair.text, "%.255s %.255s", sender, domain);
    return pair;
}

static void remember_class_of_sender_domain(const char *sender, const char *domain,
                                            const struct route *route) {
    learned = learned != NULL ? learned : json_object();
    if (json_object_size(learned) >= NAMES_MAX) {
        (void)json_object_clear(learned);
    }
    (void)census_class_of(route);
    (void)json_object_set_new_nocheck(learned, make_sender_domain_key(sender, domain).text,
                                      json_integer((json_int_t)class_key(route)));
}

/* A next hop that is not the domain of a recipient is a relay. Postfix tries each next hop soon, so
 * mail for a domain that stays unknown waits for a relay, too. */
static void learn_class_from_listed_message(const struct route *route) {
    for (size_t i = 0; i < current.domains; i++) {
        if (strcmp(current.domain[i], route->domain) == 0) {
            remember_class_of_sender_domain(current.sender, route->domain, route);
            remember_class_of_sender_domain(ANY, route->domain, route);
            return;
        }
    }
    if (current.domains == 1) {
        remember_class_of_sender_domain(current.sender, current.domain[0], route);
    }
    remember_class_of_sender_domain(current.sender, ANY, route);
    remember_class_of_sender_domain(ANY, ANY, route);
}

/* @return the key of a class, as in `learned`; NULL: unknown */
static const json_t *guess_mail_class_key(const char *sender, const char *domain) {
    const char *const order[][2] = {{sender, domain}, {ANY, domain}, {sender, ANY}, {ANY, ANY}};
    const json_t *key = NULL;
    for (size_t i = 0; i < sizeof order / sizeof *order && key == NULL; i++) {
        key = json_object_get(learned, make_sender_domain_key(order[i][0], order[i][1]).text);
    }
    return key;
}

/* ---- mail that leaves ---- */

void census_note_sent(const struct route *route) {
    struct mail_class *class = census_class_of(route);
    census.untried_moved_at = now;
    if (class == NULL) {
        return;
    }
    if (class->meter.sent_at == 0 || now / 1000 != class->meter.sent_at / 1000) {
        remember_class_of_sender_domain(ANY, route->domain, route);
    }
    sent_meter_count(&class->meter, now);
    class->explained_at = now;
    if (class->is_draining && class->queued.messages > 1) {
        class->queued.recipients -= class->queued.recipients / class->queued.messages;
        class->queued.messages--;
    }
}

/* ---- mail that waits ---- */

static void track_oldest_arrival_time(struct tally *sum, int64_t arrival) {
    if (sum->messages == 0 || arrival < sum->first_arrival) {
        sum->first_arrival = arrival;
    }
}

static void count_message_once_per_class(struct mail_class *class, struct tally mail) {
    struct tally *sum = &class->being_listed;
    size_t at = 0;
    while (at < current.classes && current.counted[at] != class) {
        at++;
    }
    track_oldest_arrival_time(sum, mail.first_arrival);
    sum->recipients += mail.recipients;
    if (at == current.classes && at < DOMAINS_MAX) {
        current.counted[current.classes++] = class;
        sum->messages += mail.messages;
    }
}

/* Write the domain of an address as one word in lower case; "-": it has none. */
static void copy_domain(const char *address, char out[NAME_BYTES]) {
    const char *at = strrchr(address, '@');
    (void)snprintf(out, NAME_BYTES, "%s", at != NULL && at[1] != '\0' ? at + 1 : "-");
    for (char *c = out; *c != '\0'; c++) {
        *c = (char)(*c == ' ' ? '_' : tolower((unsigned char)*c));
    }
}

static void read_sender_and_rcpt_domains(const json_t *line) {
    size_t i;
    json_t *recipient;
    current.domains = current.classes = 0;
    copy_domain(field_text(line, "sender"), current.sender);
    json_array_foreach(json_object_get(line, "recipients"), i, recipient) {
        char domain[NAME_BYTES];
        size_t at = 0;
        copy_domain(field_text(recipient, "address"), domain);
        while (at < current.domains && strcmp(current.domain[at], domain) != 0) {
            at++;
        }
        if (at == DOMAINS_MAX) {
            continue;
        }
        if (at == current.domains) {
            memcpy(current.domain[current.domains++], domain, NAME_BYTES);
            current.recipients[at] = 0;
        }
        current.recipients[at]++;
    }
}

static int64_t get_group_counter(const json_t *group, size_t index) {
    return json_integer_value(json_array_get(group, index));
}

static void add_to_group_counter(json_t *group, size_t index, int64_t more) {
    if (index == json_array_size(group)) {
        (void)json_array_append_new(group, json_integer(0));
    }
    (void)json_integer_set(json_array_get(group, index), get_group_counter(group, index) + more);
}

static void add_current_message_to_group(int64_t arrival) {
    char name[(DOMAINS_MAX + 1) * NAME_BYTES];
    char *end = stpcpy(name, current.sender);
    for (size_t i = 0; i < current.domains; i++) {
        *end++ = ' ';
        end = stpcpy(end, current.domain[i]);
    }
    groups = groups != NULL ? groups : json_object();
    if (json_object_get(groups, name) == NULL) {
        (void)json_object_set_new_nocheck(groups, name, json_pack("[iI]", 0, (json_int_t)arrival));
    }
    json_t *group = json_object_get(groups, name);
    add_to_group_counter(group, GROUP_MESSAGES, 1);
    if (arrival < get_group_counter(group, GROUP_ARRIVAL)) {
        (void)json_integer_set(json_array_get(group, GROUP_ARRIVAL), arrival);
    }
    for (size_t i = 0; i < current.domains; i++) {
        add_to_group_counter(group, GROUP_RECIPIENTS + i, current.recipients[i]);
    }
}

/* @return the route on which a job sends or waits; NULL: it has none yet */
static const struct route *route_of_job(const struct job *job) {
    const struct connection *connection = connection_of_job(job);
    if (connection != NULL) {
        return &connection->route;
    }
    return job->candidates > 0 ? &job->candidate[0].route : NULL;
}

static void learn_class_from_running_jobs(const char *queue_id) {
    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        if (strcmp(job->queue_id, queue_id) == 0 && route_of_job(job) != NULL) {
            learn_class_from_listed_message(route_of_job(job));
        }
    }
}

void census_note_message(const struct listed_message *message) {
    const bool has_deferrals = !message->is_active && message->has_route_tag;
    const bool is_deferred = field_equals(message->line, "queue_name", "deferred");
    messages_in_listing++;
    read_sender_and_rcpt_domains(message->line);
    if (message->is_active) {
        learn_class_from_running_jobs(message->queue_id);
    }
    if (!message->is_held && !is_deferred && !has_deferrals) {
        add_current_message_to_group(message->arrival);
    }
}

/* A snapshot for each message would double the cost of a listing, so keep the last few. */
static const struct route *cached_route_with_limits(const struct route *names) {
    enum { KEPT = 64, MAX_AGE_MS = 1000 };
    static struct route kept[KEPT];
    struct route *route = &kept[limits_hash_name(names->domain) % KEPT];
    if (now - route->read_at >= MAX_AGE_MS || strcmp(route->host, names->host) != 0 ||
        strcmp(route->domain, names->domain) != 0 || strcmp(route->service, names->service) != 0 ||
        strcmp(route->sender, names->sender) != 0) {
        route_init_and_read_limits(route, names->service, names->sender, names->domain, names->host,
                                   1);
    }
    return route;
}

void census_note_deferral(const struct route *route, const struct deferral *deferral) {
    route = cached_route_with_limits(route);
    struct mail_class *class = census_class_of(route);
    if (class == NULL) {
        return;
    }
    if (class->being_listed.messages == 0) {
        learn_class_from_listed_message(route);
    }
    count_message_once_per_class(class, (struct tally){1, deferral->recipients, deferral->arrival});
}

static void add_group_to_mail_classes(const char *name, const json_t *group) {
    char words[(DOMAINS_MAX + 1) * NAME_BYTES];
    (void)snprintf(words, sizeof words, "%s", name);
    char *rest = words;
    const char *sender = strsep(&rest, " ");
    bool is_known = false;
    current.classes = 0;
    for (size_t i = GROUP_RECIPIENTS; rest != NULL; i++) {
        const json_t *key = guess_mail_class_key(sender, strsep(&rest, " "));
        struct mail_class *class = find_class((uint64_t)json_integer_value(key));
        is_known |= class != NULL || (key != NULL && json_integer_value(key) == 0);
        if (class != NULL) {
            count_message_once_per_class(class,
                                         (struct tally){get_group_counter(group, GROUP_MESSAGES),
                                                        get_group_counter(group, i),
                                                        get_group_counter(group, GROUP_ARRIVAL)});
        }
    }
    if (!is_known) {
        track_oldest_arrival_time(&census.untried, get_group_counter(group, GROUP_ARRIVAL));
        census.untried.messages += get_group_counter(group, GROUP_MESSAGES);
    }
}

/* A job can have ended, or not begun, when its message was listed. */
static void learn_classes_from_next_hops(void) {
    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        const struct route *route = route_of_job(job);
        if (route != NULL) {
            remember_class_of_sender_domain(ANY, route->domain, route);
        }
    }
}

void census_end_listing(bool succeeded, int64_t began_at) {
    const char *name;
    json_t *group;
    /* Outsiders choose the senders, each of which can have classes of its own. */
    const int64_t forget_ms = class_count < CLASSES_MAX / 2 ? FORGET_MS : 0;
    const struct tally untried = census.untried;
    messages_in_last_listing = messages_in_listing;
    messages_in_listing = 0;
    census.untried = (struct tally){0};
    census.listed_at = succeeded ? began_at : 0;
    for (struct mail_class *class = LIST_FIRST(&census.classes); class != NULL;
         class = LIST_NEXT(class, link)) {
        class->deferred = class->being_listed;
    }
    learn_classes_from_next_hops();
    json_object_foreach(groups, name, group) {
        add_group_to_mail_classes(name, group);
    }
    json_decref(groups);
    groups = NULL;
    if (untried.messages == 0 || census.untried.messages < untried.messages ||
        census.untried.first_arrival != untried.first_arrival || !TAILQ_EMPTY(&jobs)) {
        census.untried_moved_at = now;
    }
    for (struct mail_class *class = LIST_FIRST(&census.classes), *next; class != NULL;
         class = next) {
        next = LIST_NEXT(class, link);
        if (class->queued.messages == 0) {
            class->explained_at = now;
        }
        class->queued = class->being_listed;
        class->is_draining = class->queued.messages <= class->listed_messages;
        class->listed_messages = class->queued.messages;
        class->being_listed = (struct tally){0};
        if (class->queued.messages > 0) {
            class->used_at = now;
        } else if (now - class->used_at > forget_ms) {
            remove_class(class);
        }
    }
}

/* Three processes work on a listing at once, so its duration alone understates its cost. */
int64_t census_max_listing_interval_ms(int64_t took_ms) {
    enum { PAUSE_MS = 10000, MS_PER_MESSAGE = 5, DUTY = 50 };
    const int64_t by_size_ms = messages_in_last_listing * MS_PER_MESSAGE;
    const int64_t pause_ms = by_size_ms > took_ms * DUTY ? by_size_ms : took_ms * DUTY;
    return pause_ms > PAUSE_MS ? pause_ms : PAUSE_MS;
}
