/* SPDX-License-Identifier: MIT */
/*
 * Remember the messages that a limit has left in Exim's queue, and choose which of them a
 * successful delivery starts, so that free slots need not wait for the next queue run.
 *
 * A *candidate* is such a message. Its *class* is the backlog's record of the mail that has the
 * same limits. A delivery is answered with the IDs of candidates that wait for one of its own
 * limits, and that would get a slot. Each of these becomes a *start*, with these steps:
 *
 *     START_NAMED    its ID is in an answer, but no process has asked about it yet
 *     START_ROUTING  its process has asked before routing
 *     START_ROUTED   its process has asked after routing, and so competes for a slot itself
 */
#include "tools/adapters/exim/service/starts.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "tools/adapters/socket/base/backlog.h"

/* The forms of Exim's message IDs, until 4.96 and since. */
#define SHORT_ID "xxxxxx-xxxxxx-xx"
#define LONG_ID "xxxxxx-xxxxxxxxxxx-xxxx"

enum {
    CANDIDATES = 1 << 16,
    KEPT_MS = 60 * 60 * 1000, /* life of a candidate: a run of a large queue can take so long */
    PER_DELIVERY = 2,         /* starts for one delivery, so that they double each round */
    FULL_CLASSES_MAX = 3,     /* classes without room that a delivery skips; each costs a search */
    WAITERS_MAX = 2,          /* enough to hand a slot on at once; new mail waits behind them */
    STARTS_MAX = 50,          /* as the queue_run_max of `slotshare exim on` */
    UNROUTED_MAX = 8, /* starts before START_ROUTED; each lists the spool, which can be slow */
    /* The most starts for mail without a limit of connections, where nothing says how many the
     * receiver takes. This is Exim's default queue_run_max. */
    UNLIMITED_MAX = 5,
    /* The short retry rule has an interval of one second, but Exim rounds times to seconds. */
    SHORT_RETRY_MS = 2000,
    /* How long a start can take to ask. It never asks if its message is gone or frozen, and on a
     * busy host it asks late. */
    SILENT_MS = 30000
};

/* A message that can be started. */
static struct candidate {
    struct cached cached;              /* the hash of its ID, and since when it is due, in ms */
    const struct backlog_class *class; /* an entry of a cache, which can be replaced */
    uint64_t class_key;                /* `class` is valid while it has this key */
    uint64_t crowded_host; /* the hash of the host that has had too many connections; 0: none */
    pid_t parent;          /* the process that has deferred it */
    unsigned recipients;
    char id[sizeof LONG_ID];
} candidates[CANDIDATES];

static int64_t candidates_until; /* when the one that was added last is forgotten */

/* A message from the answer that names it until its process ends. */
static struct start {
    enum { START_UNUSED, START_NAMED, START_ROUTING, START_ROUTED } step;
    uint64_t message;  /* the hash of its ID */
    uint64_t limit_id; /* the limit for which it has waited */
    int64_t silent_at; /* when START_NAMED ends without a request */
    pid_t parent;      /* its process, from START_ROUTING on */
} starts[STARTS_MAX];

static bool is_running(const struct service *service, pid_t pid) {
    for (const struct process *process = service->processes; process != NULL;
         process = process->next) {
        if (process->pid == pid && process->pidfd >= 0) {
            return true;
        }
    }
    return false;
}

/* The lowest bit keeps a key from being 0, which marks a free entry. */
static uint64_t key_of_message(const struct request *request) {
    return exim_hash(request->message, 0) | 1;
}

/* ---- the started messages ---- */

static bool start_has_ended(const struct service *service, const struct start *start, int64_t now) {
    if (start->step == START_NAMED) {
        return now >= start->silent_at;
    }
    return !is_running(service, start->parent);
}

static void forget_ended_starts(const struct service *service) {
    const int64_t now = service_clock();
    for (struct start *start = starts; start < starts + STARTS_MAX; start++) {
        if (start_has_ended(service, start, now)) {
            *start = (struct start){0};
        }
    }
}

/* @return NULL: too many processes are started */
static struct start *find_unused_start(void) {
    struct start *unused = NULL;
    int unrouted = 0;

    for (struct start *start = starts; start < starts + STARTS_MAX; start++) {
        if (start->step == START_UNUSED) {
            unused = start;
        } else if (start->step != START_ROUTED) {
            unrouted++;
        }
    }
    return unrouted < UNROUTED_MAX ? unused : NULL;
}

/* If the client delivers a started message, record its process and its step.
 * @return false: the client's message was not started */
static bool note_step_of_start(struct service *service, const struct client *client,
                               bool is_routed) {
    const uint64_t message = key_of_message(&client->request);
    for (struct start *start = starts; start < starts + STARTS_MAX; start++) {
        const bool may_be_client = start->step == START_NAMED || start->parent == client->pid;
        if (start->message == message && may_be_client) {
            (void)watch_for_process_exit(service, client->pid);
            start->parent = client->pid;
            start->step = is_routed ? START_ROUTED : START_ROUTING;
            return true;
        }
    }
    return false;
}

/* ---- the candidates ---- */

/* In a form, "-" stands for itself, and anything else for a letter or a digit. */
static bool has_form(const char *id, const char *form) {
    for (; *form != '\0'; id++, form++) {
        const bool fits = *form == '-' ? *id == '-' : isalnum((unsigned char)*id) != 0;
        if (!fits) {
            return false;
        }
    }
    return *id == '\0';
}

/* Remember the client's message, unless `exim -q` cannot start it.
 * @param due_at  when it can be started at the earliest, in ms
 * @param crowded_host  as in struct candidate */
static void add_candidate(struct service *service, const struct client *client, int64_t due_at,
                          uint64_t crowded_host) {
    const struct request *request = &client->request;
    const char *id = empty_if_null(request->message);
    if (!part_of(request)->can_start) {
        return;
    }
    if (!has_form(id, SHORT_ID) && !has_form(id, LONG_ID)) {
        return;
    }
    const struct backlog_class *class = backlog_class_of_request(service, request);
    if (class == NULL) {
        return;
    }

    const uint64_t key = key_of_message(request);
    struct candidate *candidate = CACHE_PLACE(candidates, key);
    *candidate = (struct candidate){.cached = {.key = key, .used_at = due_at},
                                    .class = class,
                                    .class_key = class->cached.key,
                                    .crowded_host = crowded_host,
                                    .parent = client->pid,
                                    .recipients = clamp_recipient_count(count_recipients(request))};
    (void)snprintf(candidate->id, sizeof candidate->id, "%s", id);
    candidates_until = due_at + KEPT_MS;
}

void starts_note_deferral(struct service *service, const struct client *client) {
    add_candidate(service, client, service_clock(), /* crowded_host = */ 0);
}

void starts_note_failure(struct service *service, const struct client *client) {
    const struct request *request = &client->request;
    const char *host = empty_if_null(request->to.host);
    const struct parent *parent = find_parent_delivery_process(service, request);
    if (parent == NULL || !parent_has_name(parent, EXCUSED_HOST, host)) {
        return;
    }

    const bool has_named_limit =
        refused_hosts_find_awaited(&service->reported, request->message, host) != NULL;
    if (has_named_limit) {
        add_candidate(service, client, service_clock() + SHORT_RETRY_MS, exim_hash(host, 0));
    }
}

bool starts_note_attempt(struct service *service, const struct client *client,
                         const struct facts *facts) {
    const uint64_t key = key_of_message(&client->request);
    struct candidate *candidate = CACHE_PLACE(candidates, key);

    /* Another delivery has taken up the message, so it needs no start. */
    if (candidate->cached.key == key && candidate->parent != client->pid) {
        *candidate = (struct candidate){0};
    }

    const bool is_routed = strcmp(facts->event, "routed") == 0;
    return note_step_of_start(service, client, is_routed);
}

/* The choice of what one delivery starts. */
struct search {
    struct limits_view limits; /* of that delivery */
    uint64_t host;             /* the hash of its host */
    const char *domain;
    const struct backlog_class *full[FULL_CLASSES_MAX]; /* classes that have no room */
    int full_count;
};

/* Does the candidate wait for a limit of the delivery, and is there no other reason to skip it? A
 * delivery to a backup host can have passed the limits of any host of its domain. */
static bool is_wanted(const struct search *search, const struct candidate *candidate) {
    if (candidate->crowded_host != 0 && candidate->crowded_host != search->host) {
        return false;
    }
    for (int i = 0; i < search->full_count; i++) {
        if (search->full[i] == candidate->class) {
            return false;
        }
    }

    const struct backlog_class *class = candidate->class;
    if (class->cached.key != candidate->class_key) {
        return false;
    }
    return limits_find(&search->limits, class->holding_id) != NULL ||
           strcmp(class->domain, search->domain) == 0;
}

/* Find mail that waits for a limit of the delivery. The last deferral goes first, because mail that
 * queue runs no longer meet has probably been deleted. A running parent still locks its message. */
static struct candidate *find_candidate(const struct service *service,
                                        const struct search *search) {
    struct candidate *best = NULL;
    const int64_t now = service_clock();
    int64_t best_at = now - KEPT_MS;

    for (struct candidate *candidate = candidates; candidate < candidates + CANDIDATES;
         candidate++) {
        const int64_t due_at = candidate->cached.used_at;
        if (candidate->cached.key == 0 || due_at <= best_at || due_at > now) {
            continue;
        }
        if (is_wanted(search, candidate) && !is_running(service, candidate->parent)) {
            best = candidate;
            best_at = due_at;
        }
    }
    return best;
}

/* ---- room ---- */

/* Return how many messages like this one fit into the unused part of this host's share. */
static int count_fitting_messages(const struct bound *bound, const struct candidate *candidate) {
    const int cost = bound_cost_of_message(bound, candidate->recipients);
    return MAX(bound->share - bound->in_use, 0) / cost;
}

/* Would this message get its slot, after those that wait and those that are on their way?
 * @param settings  has the wait and the waiters of a queue runner */
static bool has_room(struct service *service, const struct candidate *candidate,
                     const struct request *settings) {
    const struct backlog_class *class = candidate->class;
    struct slotshare_connection to = {
        .binding = class->binding, .domain = class->domain, .host = class->host};
    struct slotshare_explanation why;
    struct limits_view limits;
    if (explain_connection(service, &to, candidate->recipients, &why, &limits) != SLOTSHARE_OK) {
        return false;
    }

    /* Count the starts that have waited for one of these limits. Those that are not routed yet are
     * not among a limit's waiters. */
    int started = 0;
    int unrouted = 0;
    for (const struct start *start = starts; start < starts + STARTS_MAX; start++) {
        if (start->step != START_UNUSED && limits_find(&limits, start->limit_id) != NULL) {
            started++;
            if (start->step != START_ROUTED) {
                unrouted++;
            }
        }
    }

    bool limits_connections = false;
    for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count; bound++) {
        /* A receiver that has a pace has refused mail for its speed. */
        if (bound_is_pace(bound) || bound_is_futile_to_wait_for(bound, settings->wait_ms)) {
            return false;
        }

        /* A few messages more than fit may wait, so that a slot is handed on at once. */
        const int fitting = count_fitting_messages(bound, candidate);
        if (bound->waiting + unrouted >= fitting + MIN(settings->waiters, WAITERS_MAX)) {
            return false;
        }
        if (bound->window_ms == 0) { /* only a limit of open connections has no window */
            limits_connections = true;
        }
    }
    return limits_connections || started < UNLIMITED_MAX;
}

/* Did the client's own message come from a local program, or from Exim itself? */
static bool is_local_mail(const struct facts *facts) {
    const char *sender = empty_if_null(facts->request.sender);
    return sender[0] == '\0' || strncmp(sender, USER_PREFIX, strlen(USER_PREFIX)) == 0;
}

/* Does the client deliver for Exim's daemon, or for a queue run? starts.h says why that matters. */
static bool may_start_others(const struct client *client, const struct facts *facts) {
    const bool is_forced = part_of(&client->request)->recipients == 0; /* as by `exim -M` */
    if (!facts->is_runner && (is_forced || is_local_mail(facts))) {
        return false;
    }
    return process_is_beside_daemon(client->pid);
}

void starts_append_ids(struct service *service, struct client *client, const struct facts *facts) {
    struct slotshare_explanation why;
    struct search search = {.host = exim_hash(client->request.to.host, 0),
                            .domain = empty_if_null(client->request.to.domain)};
    if (!facts->can_start || service_clock() >= candidates_until ||
        !may_start_others(client, facts)) {
        return;
    }
    if (read_limits_of_request(service, &client->request, &why, &search.limits) != SLOTSHARE_OK) {
        return;
    }

    forget_ended_starts(service);
    int named = 0;
    while (named < PER_DELIVERY && search.full_count < FULL_CLASSES_MAX) {
        struct start *start = find_unused_start();
        if (start == NULL) {
            return;
        }
        struct candidate *candidate = find_candidate(service, &search);
        if (candidate == NULL) {
            return;
        }
        if (!has_room(service, candidate, &facts->request)) {
            search.full[search.full_count++] = candidate->class;
            continue;
        }

        client_append(client, " %s", candidate->id);
        *start = (struct start){.step = START_NAMED,
                                .message = candidate->cached.key,
                                .limit_id = candidate->class->holding_id,
                                .silent_at = service_clock() + SILENT_MS};
        *candidate = (struct candidate){0};
        named++;
    }
}
