/* SPDX-License-Identifier: MIT */
/* Count the mail in Postfix's queue by *class*, the mail under one set of limits, for the
 * watcher's report. The counts come from *listings*, which are runs of `postqueue -j`.
 *
 * During a listing, each message becomes `current`. If slotshare has deferred it, its reason
 * names its route, and it is counted in that class at once. Mail that Postfix has not tried yet
 * is collected in *groups* with the same domains of sender and recipients. When the listing
 * ends, the class of each group is guessed from where mail with those domains was last seen
 * (census_guess.c).
 *
 * A route's class follows from a *snapshot*, which is a reading of its limits from the library
 * (route.h). */
#include "tools/adapters/postfix/watcher/queue/census.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "shm/monitor/mail/rows.h"
#include "shm/util/json_fields.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/connection.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"
#include "tools/adapters/postfix/watcher/queue/census_parts.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

enum {
    FORGET_MS = 3600 * MS_PER_S, /* how long a class without mail is kept */
    DOMAINS_MAX = 16,            /* further recipient domains of one message are not counted */
};

static int64_t messages_in_listing, messages_in_last_listing;

static struct table listed_routes; /* by the names of a route, during one listing */

/* Messages of this listing that name no route, and have the same domains. They are placed at its
 * end, when most is known. */
struct group {
    struct keyed keyed;
    struct tally mail;
    uint64_t sender; /* the hash of its domain */
    size_t domain_count;
    struct {
        uint64_t hash;
        int64_t recipients;
    } domain[];
};
static struct table groups;

/* The message that is being listed. */
static struct {
    char sender[NAME_BYTES], domain[DOMAINS_MAX][NAME_BYTES];
    int64_t recipients[DOMAINS_MAX]; /* how many it has at each of those domains */
    size_t domain_count;
    /* The classes that have counted it already. At the end of a listing, no message is current, and
     * each group uses this set in turn. clear_counted_classes() begins a new set. */
    const struct mail_class *counted[DOMAINS_MAX];
    size_t class_count;
} current;

/* ---- which class a message will be in ---- */

/* Learn from the current message, which takes this route. A next hop that is not the domain of
 * a recipient is a relay. Postfix tries each next hop soon, so mail for a domain that stays
 * unknown is taken to wait for a relay, too. */
static void learn_class_from_current_message(const struct route *route) {
    for (size_t i = 0; i < current.domain_count; i++) {
        if (strcmp(current.domain[i], route->domain) == 0) {
            census_learn_class_of_domains(current.sender, route->domain, route);
            census_learn_class_of_domains(ANY, route->domain, route);
            return;
        }
    }

    if (current.domain_count == 1) {
        census_learn_class_of_domains(current.sender, current.domain[0], route);
    }
    census_learn_class_of_domains(current.sender, ANY, route);
    census_learn_class_of_domains(ANY, ANY, route);
}

/* ---- mail that leaves ---- */

void census_note_sent(const struct route *route) {
    struct mail_class *class = census_class_of(route);
    if (class == NULL) {
        return;
    }

    /* Learn from the first message of each second. */
    if (class->meter.sent_at == 0 || now / MS_PER_S != class->meter.sent_at / MS_PER_S) {
        census_learn_class_of_domains(ANY, route->domain, route);
    }

    /* Until the next listing, assume that a message of average size has left the queue. */
    if (class->is_draining && class->queued.messages > 1) {
        class->queued.recipients -= class->queued.recipients / class->queued.messages;
        class->queued.messages--;
    }
}

/* ---- mail that waits ---- */

/* Keep the earliest arrival of a tally. Call this before its messages are increased. */
static void note_arrival(struct tally *sum, int64_t arrival) {
    if (sum->messages == 0 || arrival < sum->first_arrival) {
        sum->first_arrival = arrival;
    }
}

static void clear_counted_classes(void) {
    current.class_count = 0;
}

/* Return the index of a class in current.counted, or current.class_count if it is not there.
 * @param is_repeated  set to whether a class before that index has the same holding limit */
static size_t find_counted_class(const struct mail_class *class, bool *is_repeated) {
    size_t index = 0;

    *is_repeated = false;
    while (index < current.class_count && current.counted[index] != class) {
        *is_repeated |= current.counted[index]->holding_id == class->holding_id;
        index++;
    }
    return index;
}

/* Add a part of a message or group to a class. The recipients always count, but the messages only
 * for the first part in each class since clear_counted_classes(). If another class has them under
 * the same holding limit, they are also noted as repeated, so that a sum can count them once. */
static void add_to_class(struct mail_class *class, struct tally mail) {
    struct tally *sum = &class->being_listed;
    bool is_repeated;
    const size_t index = find_counted_class(class, &is_repeated);

    note_arrival(sum, mail.first_arrival);
    sum->recipients += mail.recipients;

    const bool is_new_class = index == current.class_count;
    if (is_new_class && index < DOMAINS_MAX) {
        current.counted[current.class_count++] = class;
        sum->messages += mail.messages;
        if (is_repeated) {
            sum->repeated += mail.messages;
        }
    }
}

/* Write the domain of an address in lower case; "-": it has none. */
static void copy_domain(const char *address, char out[NAME_BYTES]) {
    const char *at = strrchr(address, '@');
    const bool has_domain = at != NULL && at[1] != '\0';

    (void)snprintf(out, NAME_BYTES, "%s", has_domain ? at + 1 : "-");
    for (char *c = out; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
}

/* Count a recipient of the current message under its domain. */
static void count_recipient(const char domain[NAME_BYTES]) {
    size_t index = 0;
    while (index < current.domain_count && strcmp(current.domain[index], domain) != 0) {
        index++;
    }
    if (index == DOMAINS_MAX) {
        return;
    }

    if (index == current.domain_count) {
        memcpy(current.domain[current.domain_count++], domain, NAME_BYTES);
        current.recipients[index] = 0;
    }
    current.recipients[index]++;
}

/* Make this line of the listing the current message. */
static void set_current_message(const json_t *line) {
    clear_counted_classes();
    current.domain_count = 0;
    copy_domain(field_text(line, "sender"), current.sender);

    size_t i;
    json_t *recipient;
    json_array_foreach(json_object_get(line, "recipients"), i, recipient) {
        char domain[NAME_BYTES];
        copy_domain(field_text(recipient, "address"), domain);
        count_recipient(domain);
    }
}

static void add_current_message_to_group(int64_t arrival) {
    uint64_t key = table_key(0, current.sender);
    for (size_t i = 0; i < current.domain_count; i++) {
        key = table_key(key, current.domain[i]);
    }

    struct group *group = table_find_or_add(
        &groups, key, sizeof *group + current.domain_count * sizeof *group->domain);
    if (group == NULL) {
        return;
    }
    if (group->mail.messages == 0) {
        group->sender = limits_hash_name(current.sender);
        group->domain_count = current.domain_count;
    }

    note_arrival(&group->mail, arrival);
    group->mail.messages++;
    for (size_t i = 0; i < group->domain_count; i++) {
        group->domain[i].hash = limits_hash_name(current.domain[i]);
        group->domain[i].recipients += current.recipients[i];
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
            learn_class_from_current_message(route_of_job(job));
        }
    }
}

void census_note_message(const struct listed_message *message) {
    const bool names_its_route = !message->is_active && message->has_route_tag;
    const bool is_in_deferred_queue = field_equals(message->line, "queue_name", "deferred");

    messages_in_listing++;
    census_note_listed_retry(message);
    set_current_message(message->line);

    if (message->is_active) {
        learn_class_from_running_jobs(message->queue_id);
    }

    /* A message that names its route is counted by census_note_deferral(). Other mail in the
     * deferred queue, and mail in the hold queue, is left out of the groups. */
    if (!message->is_held && !is_in_deferred_queue && !names_its_route) {
        add_current_message_to_group(message->arrival);
    }
}

static uint64_t key_of_route_names(const struct deferral *deferral) {
    const uint64_t origin = table_key(table_key(0, deferral->service), deferral->sender);
    return table_key(table_key(origin, deferral->domain), deferral->host);
}

static bool has_mail_in_this_listing(const struct mail_class *class) {
    return class->being_listed.messages != 0;
}

/* A pace or a failing next hop holds only some routes of a class. The class takes the first route
 * of each listing, and then further ones until it has one whose mail is held. */
static void choose_route_of_class(struct mail_class *class, const struct route *route) {
    if (!has_mail_in_this_listing(class) || backlog_find_hold(&class->route).at == 0) {
        class->route = *route;
    }
}

/* Take the snapshot of a route that this listing shows for the first time, and pass it on to all
 * that depend on it. Call this before the deferral is counted.
 * @return the route's class; NULL: it has no limits, or there is no room for a class */
static struct mail_class *register_listed_route(const struct deferral *deferral, uint64_t key) {
    struct route route;
    route_init_and_read_limits(&route, deferral->service, deferral->sender, deferral->domain,
                               deferral->host, /* recipients = */ 1);
    census_remember_class(&listed_routes, key, &route);

    /* The snapshot also shows whether a reload has removed the limit that the mail waits for. */
    backlog_leave_former_limit(&route);

    struct mail_class *class = census_class_of(&route);
    if (class == NULL) {
        return NULL;
    }

    /* The first message of a class shows where untried mail with the same domains will go. */
    if (!has_mail_in_this_listing(class)) {
        learn_class_from_current_message(&route);
    }
    choose_route_of_class(class, &route);
    return class;
}

/* A snapshot for each message would double the cost of a listing, so each route gets only one. */
static struct mail_class *learn_route_once_per_listing(const struct deferral *deferral) {
    const uint64_t key = key_of_route_names(deferral);
    const struct known_class *known = table_find(&listed_routes, key);
    if (known != NULL) {
        return census_find_class(known->class_key);
    }
    return register_listed_route(deferral, key);
}

void census_note_deferral(const struct deferral *deferral) {
    census_forget_retry(deferral->queue_id);

    struct mail_class *class = learn_route_once_per_listing(deferral);
    if (class == NULL) {
        return;
    }

    add_to_class(class, (struct tally){.messages = 1,
                                       .recipients = deferral->recipients,
                                       .first_arrival = deferral->arrival});
}

/* Count a group in the guessed class of each of its domains, or else as untried mail. */
static void add_group_to_classes(const struct group *group) {
    struct tally mail = group->mail;
    bool is_known = false;

    clear_counted_classes();
    for (size_t i = 0; i < group->domain_count; i++) {
        const struct known_class *known = census_guess_class(group->sender, group->domain[i].hash);
        if (known == NULL) {
            continue;
        }

        struct mail_class *class = census_find_class(known->class_key);
        if (class != NULL) {
            is_known = true;
            mail.recipients = group->domain[i].recipients;
            add_to_class(class, mail);
        } else if (known->class_key == 0) { /* this mail has no limits */
            is_known = true;
        }
    }

    if (!is_known) {
        note_arrival(&census.untried, mail.first_arrival);
        census.untried.messages += mail.messages;
    }
}

/* A job can have ended, or not begun, when its message was listed. */
static void learn_classes_from_next_hops(void) {
    const struct job *job;
    TAILQ_FOREACH(job, &jobs, link) {
        const struct route *route = route_of_job(job);
        if (route != NULL) {
            census_learn_class_of_domains(ANY, route->domain, route);
        }
    }
}

/* Has some of the untried mail left since the last listing? */
static bool untried_mail_has_moved(const struct tally *last) {
    return census.untried.messages < last->messages ||
           census.untried.first_arrival != last->first_arrival;
}

/* Add the groups to their guessed classes, or else to census.untried, and free them. */
static void count_mail_with_guessed_routes(void) {
    learn_classes_from_next_hops();
    TABLE_FOREACH(struct group, group, &groups) {
        add_group_to_classes(group);
    }
    table_clear(&groups);
}

/* Make a class's count in this listing its present one. */
static void publish_count(struct mail_class *class) {
    class->queued = class->being_listed;
    class->is_draining = class->queued.messages <= class->listed_messages;
    class->listed_messages = class->queued.messages;
}

/* Keep a class that has mail, and free one that has had none for longer than forget_ms. */
static void keep_or_forget_class(struct mail_class *class, int64_t forget_ms) {
    if (class->queued.messages > 0) {
        class->used_at = now;
    } else if (now - class->used_at > forget_ms) {
        table_delete(&census.classes, class);
    }
}

/* The counts of a failed listing are published too, although they can be too low. census.listed_at
 * is then 0, from which the report marks the queue as not listed. */
void census_end_listing(bool succeeded, int64_t began_at) {
    /* Outsiders choose the senders, each of which can have classes of its own. So unused classes
     * are forgotten at once when the table is half full. */
    const int64_t forget_ms = table_count(&census.classes) < CLASSES_MAX / 2 ? FORGET_MS : 0;
    const struct tally last_untried = census.untried;

    messages_in_last_listing = messages_in_listing;
    messages_in_listing = 0;
    census.untried = (struct tally){0};
    census.listed_at = succeeded ? began_at : 0;

    /* This must come before the groups are added. So far, the classes have only the mail that names
     * its route, which is what `deferred` holds. */
    TABLE_FOREACH(struct mail_class, class, &census.classes) {
        class->deferred = class->being_listed;
        class->retrying = (struct tally){0};
    }
    census_count_retries(census.listed_at);

    count_mail_with_guessed_routes();
    table_clear(&listed_routes);

    if (last_untried.messages == 0 || untried_mail_has_moved(&last_untried)) {
        census.untried_since = now;
    }

    /* The counts are now complete. */
    TABLE_FOREACH(struct mail_class, class, &census.classes) {
        publish_count(class);
        class->being_listed = (struct tally){0};
        keep_or_forget_class(class, forget_ms);
    }
}

/* Three processes work on a listing at once, so its duration alone understates its cost. */
int64_t census_max_listing_interval_ms(int64_t took_ms) {
    enum { MIN_PAUSE_MS = 10000, MS_PER_MESSAGE = 5, PAUSE_PER_WORK = 50 };
    const int64_t by_size_ms = messages_in_last_listing * MS_PER_MESSAGE;
    const int64_t by_duration_ms = took_ms * PAUSE_PER_WORK;

    const int64_t pause_ms = MAX(by_size_ms, by_duration_ms);
    return MAX(pause_ms, MIN_PAUSE_MS);
}
