/* SPDX-License-Identifier: MIT */
/* Answer the requests that KumoMTA sends to a Redis server (README.md). KumoMTA acquires a lease
 * before it connects, and chooses the lease's name and id. */
#include <hiredis.h>
#include <limits.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "shm/system/clock.h"
#include "tools/lib/key_value.h"
#include "tools/lib/safe_call.h"
#include "tools/slotshare-socket/kumomta/lease_name.h"
#include "tools/slotshare-socket/service.h"

enum { TURN_MS = 5000, WORDS_MAX = 8, NAMES_MAX = 100000 };

/* Something that KumoMTA limits by this name: leases, or a rate limit. Or a site, or a queue. */
struct limited {
    struct limited *next; /* with the same hash */
    struct lease *leases;
    double whole_at;             /* when the rate limit's whole burst is available again, in ms */
    int64_t quiet_until;         /* earliest time to log about it again, in ms */
    int64_t refused_at;          /* since when its messages are refused, in ms; 0: they are not */
    int64_t shared_until;        /* its slots move between nodes, until then, in ms */
    struct site_domain *domains; /* of a site */
    uint64_t added;              /* changes when a domain is added to them */
    int64_t slow_until;          /* a queue gets connections slowly until then, in ms */
    double most;                 /* connections that it can have just after its last refusal */
    bool was_refused;            /* since `most` was last compared with its leases */
    char name[];
};

static double now(void) {
    return (double)service_clock();
}

/* ---- names ---- */

/* Return the link to this name; it leads to NULL if there is none. */
static struct limited **find_name(struct service *service, const char *name) {
    struct limited **link = &service->limited[XXH3_64bits(name, strlen(name)) % NAME_HASHES];
    while (*link != NULL && strcmp((*link)->name, name) != 0) {
        link = &(*link)->next;
    }
    return link;
}

/* @return NULL: out of memory, too many names, or the name is too long. */
static struct limited *find_or_add_name(struct service *service, const char *name) {
    struct limited **link = find_name(service, name);
    const size_t length = strlen(name);
    if (*link == NULL && service->limited_count < NAMES_MAX && length <= NAME_LENGTH_MAX &&
        (*link = calloc(1, sizeof **link + length + 1)) != NULL) {
        memcpy((*link)->name, name, length);
        service->limited_count++;
    }
    return *link;
}

/* Log why mail waits, because KumoMTA does not. Each name is logged once a minute at most. */
static void log_reason(struct service *service, const char *name, const char *reason) {
    enum { QUIET_MS = 60000 };
    struct limited *limited = find_or_add_name(service, name);
    if (limited != NULL && service_clock() >= limited->quiet_until) {
        limited->quiet_until = service_clock() + QUIET_MS;
        service_log("mail of KumoMTA waits for \"%.300s\": %s", name, reason);
    }
}

/* ---- domains that share a site ---- */

/* KumoMTA sends mail for all domains of a site through the same connections, and names only one of
 * them in its leases. So each connection counts for the domains that have recently had mail. */
enum { DOMAINS_MAX = 32, DOMAIN_MS = 600000 };

/* @return NULL: it is not known, or cannot be added */
static struct limited *find_site(struct service *service, const char *site, bool add) {
    char name[NAME_LENGTH_MAX + 1];
    (void)snprintf(name, sizeof name, "\nsite %s", site != NULL ? site : "");
    return site == NULL || site[0] == '\0' ? NULL
           : add                           ? find_or_add_name(service, name)
                                           : *find_name(service, name);
}

static void forget_domain(struct site_domain **link) {
    struct site_domain *domain = *link;
    *link = domain->next;
    free(domain);
}

/* Note that a domain has mail for a site, if the domain has a limit. Of too many, keep those with
 * the lowest limits. */
static void note_domain(struct service *service, const char *site_name, const char *name) {
    const int limit = service->segment.handle != NULL && name != NULL
                          ? site_domain_limit(service->segment.handle, name)
                          : SLOTSHARE_UNLIMITED;
    struct limited *site = limit >= 0 ? find_site(service, site_name, true) : NULL;
    if (site == NULL) {
        return;
    }
    struct site_domain **link = &site->domains, **highest = link;
    unsigned count = 0;
    for (; *link != NULL && strcasecmp((*link)->name, name) != 0; link = &(*link)->next, count++) {
        highest = (*link)->limit > (*highest)->limit ? link : highest;
    }
    struct site_domain *domain = *link;
    if (domain == NULL && (count < DOMAINS_MAX || limit < (*highest)->limit) &&
        (domain = calloc(1, sizeof *domain + strlen(name) + 1)) != NULL) {
        memcpy(domain->name, name, strlen(name));
        *link = domain;
        site->added = ++service->last_id;
        if (count == DOMAINS_MAX) {
            forget_domain(highest);
        }
    }
    if (domain != NULL) {
        domain->limit = limit;
        domain->until = service_clock() + DOMAIN_MS;
    }
}

/* Warn if the limit of one domain holds back the mail of another one. */
static void warn_of_domains(struct limited *site, const struct lease_name *name) {
    const struct site_domain *other = site->domains;
    while (other != NULL && name->to.domain != NULL &&
           strcasecmp(other->name, name->to.domain) == 0) {
        other = other->next;
    }
    if (other != NULL && name->to.domain != NULL && service_clock() >= site->quiet_until) {
        site->quiet_until = service_clock() + DOMAIN_MS;
        service_log(
            "%s and %s have the same MX hosts, and KumoMTA sends their mail through the same "
            "connections. So all connections to %.300s count for the limit of %s; limit "
            "the hosts instead",
            name->to.domain, other->name, name->site, other->name);
    }
}

/* ---- queues whose connections are refused ---- */

/* KumoMTA puts off the message of a refused connection, by default for 20 minutes, and connects
 * again at once. A lowered limit can still be too high for minutes. Meanwhile, the slots that the
 * receiver does not accept would use up the whole queue within seconds. So after each refusal, a
 * queue gets one connection less. It gets one more after 1 s, three after 2 s, and so on. */
enum { SLOW_MS = 20000 };

/* @return NULL: it is not known, or cannot be added */
static struct limited *find_queue(struct service *service, const char *binding, const char *site,
                                  bool add) {
    char name[NAME_LENGTH_MAX + 1];
    (void)snprintf(name, sizeof name, "\nqueue %s %s", binding != NULL ? binding : "",
                   site != NULL ? site : "");
    return add ? find_or_add_name(service, name) : *find_name(service, name);
}

/* Return how many connections a queue can have now. */
static double count_allowed(const struct limited *queue) {
    const int64_t left_ms = queue->slow_until - service_clock();
    return left_ms > 0 ? queue->most + floor(exp2((double)(SLOW_MS - left_ms) / 1000)) - 1
                       : INFINITY;
}

static void limit_queue_leases(struct limited *queue) {
    if (queue != NULL) {
        queue->most = fmax(count_allowed(queue) - 1, 0);
        queue->slow_until = service_clock() + SLOW_MS;
        queue->was_refused = true;
    }
}

/* Must a further lease of this name wait? */
static bool queue_is_limited(struct service *service, const char *text,
                             const struct lease_name *name) {
    struct limited *queue = find_queue(service, name->to.binding, name->site, false);
    if (queue == NULL || queue->slow_until <= service_clock()) {
        return false;
    }
    const struct limited *limited = *find_name(service, text);
    double open = 0;
    for (const struct lease *at = limited != NULL ? limited->leases : NULL; at != NULL;
         at = at->next) {
        open += !at->over;
    }
    queue->most = queue->was_refused ? fmin(queue->most, open) : queue->most;
    queue->was_refused = false;
    if (open < count_allowed(queue)) {
        return false;
    }
    log_reason(service, text, "the receiver refuses connections, so further ones begin slowly");
    return true;
}

void redis_sweep(struct service *service) {
    for (struct limited **hash = service->limited; hash < service->limited + NAME_HASHES; hash++) {
        for (struct limited **link = hash; *link != NULL;) {
            struct limited *limited = *link;
            for (struct site_domain **at = &limited->domains; *at != NULL;) {
                if ((*at)->until > service_clock()) {
                    at = &(*at)->next;
                } else {
                    forget_domain(at);
                }
            }
            if (lease_sweep(service, &limited->leases) > 0 || limited->whole_at > now() ||
                limited->shared_until > service_clock() || limited->domains != NULL ||
                limited->quiet_until > service_clock() || limited->slow_until > service_clock()) {
                link = &limited->next;
                continue;
            }
            *link = limited->next;
            service->limited_count--;
            free(limited);
        }
    }
}

/* ---- requests ---- */

static void append_number(struct client *client, double value) {
    client_append(client, ":%.0f\r\n", value);
}

static void append_error(struct client *client, const char *text) {
    client_append(client, "-ERR %s\r\n", text);
}

/* Read a name into `text`, which has NAME_LENGTH_MAX + 1 bytes. */
static enum name_kind read_name(struct lease_name *out, char *text, const char *name) {
    (void)snprintf(text, NAME_LENGTH_MAX + 1, "%s", name);
    return kumomta_read_name(out, text);
}

static int acquire_for_site(struct service *service, const char *text, int wanted,
                            struct site_slots *slots) {
    char line[NAME_LENGTH_MAX + 1];
    struct lease_name name;
    int result = SLOTSHARE_EGONE;
    (void)read_name(&name, line, text);
    if (queue_is_limited(service, text, &name)) {
        return SLOTSHARE_FULL;
    }
    struct limited *site = find_site(service, name.site, false);
    if (site != NULL) {
        warn_of_domains(site, &name);
    }
    for (int tries = 0; result == SLOTSHARE_EGONE && tries < 2; tries++) {
        result = service_segment(service);
        if (result == SLOTSHARE_OK) {
            result = site_acquire(service->segment.handle, &name.to,
                                  site != NULL ? site->domains : NULL, wanted, slots);
        }
        service_handle_error(service, result);
    }
    slots->domains = site != NULL ? site->added : 0;
    return result;
}

/* Has the site of these slots got another domain, for which they do not count? */
static bool lacks_domain(struct service *service, const char *text,
                         const struct site_slots *slots) {
    char line[NAME_LENGTH_MAX + 1];
    struct lease_name name;
    (void)read_name(&name, line, text);
    const struct limited *site = find_site(service, name.site, false);
    return site != NULL && site->added != slots->domains;
}

/* Describe why there is no slot, or no room for a message. The text can be in *why. */
static const char *explain_refusal(struct service *service, int result,
                                   struct slotshare_explanation *why) {
    if (result == SLOTSHARE_FULL && service->segment.handle != NULL &&
        slotshare_refused(service->segment.handle, why) == SLOTSHARE_OK && !why->would_admit) {
        return why->reason;
    }
    return result == SLOTSHARE_EINVAL ? "too many hosts or limits for one site"
                                      : service_reason(service, result);
}

/* Give a lease with these slots; KumoMTA's own limits have none. */
static void give_lease(struct service *service, struct client *client, const char *name,
                       const char *id, int64_t lasts, struct site_slots *slots) {
    struct limited *limited = find_or_add_name(service, name);
    struct lease *lease =
        limited != NULL ? lease_add(service, &limited->leases, client, true) : NULL;
    if (lease == NULL) {
        append_error(client,
                     "too many names, out of memory, or the client's process is not visible here");
        return;
    }
    if (slots->count > 0) {
        lease_fill(service, lease, slots);
        slots->count = 0;
    }
    memcpy(lease->id, id, sizeof lease->id);
    lease->used_at = service_clock();
    lease->until = lease->used_at + lasts;
    lease->turn_until = lease->since < limited->shared_until ? lease->since + TURN_MS : 0;
    client_append(client, "+OK\r\n");
}

/* ---- slots that KumoMTA waits for ---- */

/* KumoMTA asks for one slot after another, and again 3 s after a refusal. The cluster gives slots
 * only to nodes that want them. So answer late, and go on trying after a refusal. */
enum {
    WAIT_MS = 30000,    /* longest time until the answer */
    IMPATIENT_MS = 200, /* the same, if KumoMTA does not wait */
    AGAIN_MS = 4000,    /* after a refusal, KumoMTA asks again within this time */
    TRY_MS = 50,        /* slots can come from other processes and nodes, too */
    HOUR_MS = 60 * 60000
};

/* A request for a slot. */
struct pending_lease {
    struct pending_lease *next;
    struct client *client; /* gets the answer; NULL: it was refused, and will ask again */
    pid_t pid;
    int64_t since; /* when the client has asked */
    int64_t until; /* then the client is refused, or the pending lease is over */
    int64_t lasts; /* the lease, in ms */
    char id[sizeof((struct lease *)0)->id];
    uint64_t segment;        /* of the slots */
    struct site_slots slots; /* for the next request */
    char name[];
};

/* Can another client of this process wait? KumoMTA has few connections to this service, 4 on two
 * CPUs, and each carries one request at a time. So half of them stay free. */
static bool may_wait(const struct service *service, pid_t pid) {
    unsigned open = 0, waiting = 0;
    for (const struct client *client = service->clients; client != NULL; client = client->next) {
        const bool own = client->reader != NULL && client->pid == pid;
        open += own;
        waiting += own && client->waits;
    }
    return waiting == 0 || 2 * (waiting + 1) <= open;
}

/* Return the link to the pending lease of a client that was refused, or to NULL at the end. */
static struct pending_lease **find_pending_lease(struct service *service, const char *name,
                                                 pid_t pid) {
    struct pending_lease **link = &service->pending_leases;
    while (*link != NULL &&
           ((*link)->client != NULL || (*link)->pid != pid || strcmp((*link)->name, name) != 0)) {
        link = &(*link)->next;
    }
    return link;
}

static void forget_pending_lease(struct service *service, struct pending_lease **link) {
    struct pending_lease *pending_lease = *link;
    *link = pending_lease->next;
    if (pending_lease->segment == service->segment.generation && service->segment.handle != NULL) {
        site_release(service->segment.handle, &pending_lease->slots);
    }
    free(pending_lease);
}

static int acquire_for_pending_lease(struct service *service, struct pending_lease *pending_lease,
                                     int wanted) {
    if (service->end_at != 0) {
        return SLOTSHARE_FULL;
    }
    if (pending_lease->slots.count > 0 && pending_lease->segment == service->segment.generation &&
        service->segment.handle != NULL) {
        return SLOTSHARE_OK;
    }
    pending_lease->slots.count = 0;
    const int result =
        acquire_for_site(service, pending_lease->name, wanted, &pending_lease->slots);
    pending_lease->segment = service->segment.generation;
    return result;
}

/* KumoMTA leaves a queue alone for a minute after an error, but only for 3 s after a refusal. So
 * refuse if the problem can be over soon, such as a segment that does not exist yet. */
static bool is_refusal(int result) {
    return result == SLOTSHARE_FULL ||
           (result < SLOTSHARE_OK && result != SLOTSHARE_EINVAL && !slotshare_is_full(result));
}

/* Answer the client of a pending lease. */
static void answer_pending_lease(struct service *service, struct pending_lease *pending_lease,
                                 int result) {
    /* KumoMTA extends a lease before it connects. If it does not, it did not wait for the answer.
     */
    enum { USED_MS = 10000 };
    struct client *client = pending_lease->client;
    const bool late = client->waits;
    pending_lease->client = NULL;
    client->waits = false;
    if (result == SLOTSHARE_OK) {
        const int64_t lasts =
            late && pending_lease->lasts > USED_MS ? USED_MS : pending_lease->lasts;
        give_lease(service, client, pending_lease->name, pending_lease->id, lasts,
                   &pending_lease->slots);
    } else if (is_refusal(result)) {
        append_number(client, 1); /* KumoMTA retries after 3 s, whatever the number is */
    } else {
        struct slotshare_explanation why;
        client_append(client, "-ERR slotshare: %s\r\n", explain_refusal(service, result, &why));
    }
    if (late) {
        client_watch(service, client);
    }
}

/* Return how many leases have this name, but at most MOST. */
static int count_leases(struct service *service, const char *name) {
    enum { MOST = 32 };
    const struct limited *limited = *find_name(service, name);
    const struct lease *lease = limited != NULL ? limited->leases : NULL;
    int count = 0;
    for (; lease != NULL && count < MOST; lease = lease->next) {
        count++;
    }
    return count;
}

/* Try to get the slots of a pending lease. KumoMTA usually wants more than the one that it has
 * asked for, so ask the cluster for as many as it has.
 * @return false: it is over */
static bool try_pending_lease(struct service *service, struct pending_lease *pending_lease) {
    const int result = acquire_for_pending_lease(service, pending_lease,
                                                 1 + count_leases(service, pending_lease->name));
    const int64_t now = service_clock();
    if (pending_lease->client != NULL &&
        (result != SLOTSHARE_FULL || now >= pending_lease->until)) {
        struct slotshare_explanation why;
        if (result != SLOTSHARE_OK && service->end_at == 0) {
            log_reason(service, pending_lease->name, explain_refusal(service, result, &why));
        }
        answer_pending_lease(service, pending_lease, result);
        pending_lease->until = now + (result == SLOTSHARE_FULL ? AGAIN_MS : 0);
    }
    return now < pending_lease->until;
}

int redis_try(struct service *service) {
    const int64_t now = service_clock();
    if (service->pending_leases == NULL) {
        return INT_MAX;
    }
    if (now >= service->try_at) {
        for (struct pending_lease **link = &service->pending_leases; *link != NULL;) {
            if (try_pending_lease(service, *link)) {
                link = &(*link)->next;
            } else {
                forget_pending_lease(service, link);
            }
        }
        service->try_at = now + TRY_MS;
    }
    return (int)(service->try_at - now);
}

void redis_forget(struct service *service, struct client *client, bool impatient) {
    const int64_t now = service_clock();
    struct pending_lease **link = &service->pending_leases;
    while ((*link)->client != client) {
        link = &(*link)->next;
    }
    if (impatient) { /* response_timeout, which is an error for KumoMTA, so answer earlier */
        const int64_t half = (now - (*link)->since) / 2;
        service->wait_ms = half > IMPATIENT_MS ? half : IMPATIENT_MS;
        service->patient_at = now + HOUR_MS;
    }
    answer_pending_lease(service, *link, SLOTSHARE_FULL);
    forget_pending_lease(service, link);
}

bool redis_end(struct service *service) {
    enum { END_MS = 10000 };
    bool found = false;
    const int64_t now = service_clock();
    if (service->end_at == 0) {
        service->end_at = now + END_MS;
        service->try_at = 0;
        for (struct pending_lease *pending_lease = service->pending_leases; pending_lease != NULL;
             pending_lease = pending_lease->next) {
            pending_lease->until = now;
        }
    }
    for (size_t i = 0; i < NAME_HASHES && !found; i++) {
        for (const struct limited *at = service->limited[i]; at != NULL && !found; at = at->next) {
            found = at->leases != NULL && at->leases->segment != 0;
        }
    }
    return found && now < service->end_at;
}

/* Acquire slots for a lease. The client waits if there are none. */
static void acquire_slots(struct service *service, struct client *client, const char *name,
                          const char *id, int64_t lasts) {
    struct pending_lease **link = find_pending_lease(service, name, client->pid);
    if (*link == NULL && (*link = calloc(1, sizeof **link + strlen(name) + 1)) != NULL) {
        memcpy((*link)->name, name, strlen(name));
    }
    struct pending_lease *pending_lease = *link;
    if (pending_lease == NULL) {
        append_error(client, "out of memory");
        return;
    }
    pending_lease->client = client;
    pending_lease->pid = client->pid;
    pending_lease->since = service_clock();
    service->wait_ms = pending_lease->since < service->patient_at ? service->wait_ms : WAIT_MS;
    pending_lease->until =
        pending_lease->since + (may_wait(service, client->pid) ? service->wait_ms : 0);
    pending_lease->lasts = lasts;
    memcpy(pending_lease->id, id, sizeof pending_lease->id);
    if (!try_pending_lease(service, pending_lease)) {
        forget_pending_lease(service, link);
    } else {
        client->waits = pending_lease->client != NULL;
    }
}

/* ---- leases ---- */

/* Answer EVALSHA SCRIPT 1 NAME NOW EXPIRES LIMIT ID: give a lease if there are fewer than LIMIT.
 * The script differs between versions of KumoMTA, but its arguments do not. */
static void answer_acquire(struct service *service, struct client *client, char **word) {
    const char *name = word[3], *id = word[7];
    double start = 0, expires = 0, limit = 0;
    if (strcmp(word[2], "1") != 0 || strlen(id) != sizeof((struct lease *)0)->id - 1 ||
        strlen(name) > NAME_LENGTH_MAX || !number_read(word[4], 0, 1e12, &start) ||
        !number_read(word[5], 0, 1e12, &expires) || !number_read(word[6], 0, 1e18, &limit)) {
        append_error(client, "not a lease of KumoMTA");
        return;
    }
    struct lease_name parts;
    char line[NAME_LENGTH_MAX + 1];
    const int64_t lasts = (int64_t)((expires - start) * 1000);
    const enum name_kind kind = read_name(&parts, line, name);
    struct limited *limited = *find_name(service, name);
    if (kind == NAME_INVALID) {
        static const char advice[] = "write the name as: slotshare binding=B domain=D host=SITE";
        log_reason(service, name, advice);
        append_error(client, advice);
    } else if ((limited != NULL && lease_sweep(service, &limited->leases) >= limit) ||
               (kind == NAME_SLOT && service->end_at != 0)) {
        append_number(client, 1);
    } else if (kind == NAME_SLOT) {
        note_domain(service, parts.site, parts.to.domain);
        acquire_slots(service, client, name, id, lasts);
    } else {
        give_lease(service, client, name, id, lasts, &(struct site_slots){0});
    }
}

/* Find the lease if its slots are still valid. NULL: there is none. */
static struct lease *find_lease(struct service *service, const char *name, const char *id) {
    struct limited *limited = *find_name(service, name);
    if (limited == NULL || id[0] == '\0') {
        return NULL;
    }
    (void)lease_sweep(service, &limited->leases);
    struct lease *lease = limited->leases;
    while (lease != NULL &&
           (lease->over || strcmp(lease->id, id) != 0 ||
            (lease->segment != 0 && lease->segment != service->segment.generation))) {
        lease = lease->next;
    }
    return lease;
}

/* Must its connection end, because more slots are in use than this node may have, or because this
 * program ends? A node that begins to send gets a slot at once. But a slot that moves back and
 * forth would spend its time on greetings. So then a connection has a turn, which ends early enough
 * for its last message to end before the deadline. */
static bool is_in_excess(const struct service *service, struct limited *limited,
                         struct lease *lease) {
    enum { SHARED_MS = 60000 };
    const int64_t now = service_clock();
    bool excess = service->end_at != 0 && lease->slots.count > 0;
    for (unsigned i = 0; i < lease->slots.count && !excess; i++) {
        uint64_t deadline = UINT64_MAX;
        excess = slotshare_excess(service->segment.handle, lease->slots.slot[i], &deadline) ==
                 SLOTSHARE_EXCESS;
        if (excess && deadline != UINT64_MAX) {
            const int64_t latest = now + ((int64_t)deadline - clock_of(CLOCK_BOOTTIME)) / 3;
            lease->turn_until = latest < lease->turn_until ? latest : lease->turn_until;
            limited->shared_until = now + SHARED_MS;
            excess = now >= lease->turn_until;
        }
    }
    return excess;
}

/* Answer ZADD NAME XX CH EXPIRES ID: extend a lease. KumoMTA does that before it connects, and
 * before each message. If it cannot, it ends the connection. */
static void answer_extend(struct service *service, struct client *client, char **word) {
    struct lease *lease = find_lease(service, word[1], word[5]);
    double expires = 0;
    if (!number_read(word[4], 0, 1e12, &expires)) {
        append_error(client, "not a time");
        return;
    }
    struct limited *limited = *find_name(service, word[1]);
    if (lease != NULL) {
        for (struct lease *other = limited->leases; other != NULL; other = other->next) {
            if (other->over) {
                candidates_note_extension(&other->candidates, service_clock());
            }
        }
        lease->used_at = service_clock();
        lease->until = lease->used_at + (int64_t)(expires * 1000) - clock_of(CLOCK_REALTIME);
        lease->search = lease->segment == 0                         ? CANDIDATES_NONE
                        : lease->same_netns && lease->slots.limited ? CANDIDATES_LATER
                                                                    : CANDIDATES_FOUND;
    }
    append_number(client, lease != NULL && !is_in_excess(service, limited, lease) &&
                              !lacks_domain(service, word[1], &lease->slots));
}

/* Answer ZREM NAME ID: release a lease. KumoMTA does that just after it has closed the connection,
 * or before it sends QUIT. So look at the connections before the answer. */
static void answer_release(struct service *service, struct client *client, char **word) {
    struct lease *lease = find_lease(service, word[1], word[2]);
    if (lease != NULL) {
        lease_end(lease);
        service->outgoing_table.at = 0; /* read them again, even in the same millisecond */
        (void)lease_sweep(service, &(*find_name(service, word[1]))->leases);
    }
    append_number(client, lease != NULL);
}

static void append_throttle(struct client *client, bool throttled, double most, double left,
                            double retry_s, double whole_s) {
    client_append(client, "*5\r\n:%d\r\n:%.0f\r\n:%.0f\r\n:%.0f\r\n:%.0f\r\n", throttled, most,
                  left, retry_s, whole_s);
}

/* Return the seconds after which KumoMTA should ask again for a message, at least 1, because it
 * takes 0 as permission. It puts off the whole queue for this time, unless that is less than its
 * idle_timeout. retry_ms is when this host's own messages make room. Other hosts can give room
 * earlier, and limits can change. */
static double choose_delay(const struct limited *limited, const struct slotshare_limit *limit,
                           uint64_t retry_ms) {
    enum { SOON_S = 1, LATER_S = 5, LATEST_S = 60 };
    const bool room = limit == NULL || limit->cluster_in_use < limit->limit;
    const bool recent = service_clock() - limited->refused_at < INT64_C(1000) * LATER_S;
    return fmin(fmax(ceil((double)retry_ms / 1000), 1), !room    ? LATEST_S
                                                        : recent ? SOON_S
                                                                 : LATER_S);
}

/* KumoMTA asks this before each message, if the name is that of a slot. It appends the rate limit
 * to the name. All slots of this name have the same limits for messages.
 * @return false: it is another name */
static bool count_messages(struct service *service, struct client *client, const char *asked,
                           double quantity) {
    enum { AWAY_S = 5, QUANTITY_MAX = 1000 /* each is one call, and KumoMTA asks for 1 */ };
    char name[NAME_LENGTH_MAX + 1], line[NAME_LENGTH_MAX + 1];
    struct slotshare_explanation why = {0};
    struct lease_name parts;
    uint64_t retry_ms = UINT64_MAX;
    (void)snprintf(name, sizeof name, "%s", asked);
    for (int i = 0; i < 3 && strrchr(name, ':') != NULL; i++) {
        *strrchr(name, ':') = '\0';
    }
    if (read_name(&parts, line, name) == NAME_OWN) {
        return false;
    }
    if (quantity > QUANTITY_MAX) {
        append_error(client, "at most 1000 messages can be counted in one request");
        return true;
    }
    struct limited *limited = *find_name(service, name);
    const struct lease *lease = limited != NULL ? limited->leases : NULL;
    while (lease != NULL && lease->segment != service->segment.generation) {
        lease = lease->next;
    }
    /* Answer no errors from here on, because KumoMTA would count a failed delivery. */
    if (service->segment.handle == NULL) {
        append_throttle(client, true, 1, 0, AWAY_S, AWAY_S);
        return true;
    }
    int result = lease != NULL ? SLOTSHARE_OK : SLOTSHARE_ESTALE;
    for (double i = 0; i < quantity && result == SLOTSHARE_OK; i++) {
        result = slotshare_message(service->segment.handle, lease->slots.slot[0], &retry_ms);
    }
    if (result == SLOTSHARE_OK) {
        limited->refused_at = 0;
        append_throttle(client, false, 1, 0, -1, 0);
        return true;
    }
    service_handle_error(service, result);
    const char *reason = lease != NULL ? explain_refusal(service, result, &why)
                                       : "no slot has this name: unless this service has just "
                                         "started, use it in additional_connection_limits, too";
    log_reason(service, name, reason);
    if (result != SLOTSHARE_FULL) {
        append_throttle(client, true, 1, 0, AWAY_S, AWAY_S);
        return true;
    }
    limited->refused_at = limited->refused_at != 0 ? limited->refused_at : service_clock();
    const double wait_s = choose_delay(limited, why.count > 0 ? why.counter : NULL, retry_ms);
    append_throttle(client, true, 1, 0, wait_s, wait_s);
    return true;
}

/* Answer CL.THROTTLE NAME BURST COUNT SECONDS QUANTITY: allow COUNT in SECONDS, and BURST + 1 at
 * once. This is the generic cell rate limit algorithm: each unit delays the time when the whole
 * burst is available again. */
static void answer_cl_throttle(struct service *service, struct client *client, char **word) {
    double burst = 0, count = 0, seconds = 0, quantity = 0;
    if (!number_read(word[2], 0, 1e9, &burst) || !number_read(word[3], 1, 1e9, &count) ||
        !number_read(word[4], 1, 1e9, &seconds) || !number_read(word[5], 0, 1e9, &quantity)) {
        append_error(client, "not a rate");
        return;
    }
    if (count_messages(service, client, word[1], quantity)) {
        return;
    }
    const double each = seconds * 1000 / count;
    if ((burst + 1) * each > 1e15) {
        append_error(client, "not a rate: too slow");
        return;
    }
    struct limited *limited = find_or_add_name(service, word[1]);
    if (limited == NULL) {
        append_error(client, "too many names, or out of memory");
        return;
    }
    const double used = fmax(limited->whole_at - now(), 0) / each;
    const double left = burst + 1 - used - quantity;
    /* Allow for rounding errors. */
    const bool throttled = left < -1e-6;
    if (!throttled) {
        limited->whole_at = now() + (used + quantity) * each;
    }
    append_throttle(client, throttled, burst + 1,
                    floor(fmax(throttled ? left + quantity : left, 0) + 1e-6),
                    throttled ? ceil(-left * each / 1000) : -1.0,
                    ceil(fmax(limited->whole_at - now(), 0) / 1000));
}

/* Answer DOMAIN SITE DOMAIN: KumoMTA has mail for this domain, which belongs to the site. */
static void add_domain(struct service *service, struct client *client, char **word) {
    note_domain(service, word[1], kumomta_read_domain(word[2]));
    client_append(client, "+OK\r\n");
}

/* Have replies lowered a limit of this connection? They do not with `back_off = no`, or if the
 * limit is only observed. */
static bool is_throttled_by_reply(struct service *service, const struct slotshare_connection *to) {
    struct slotshare_explanation why;
    const bool known = slotshare_explain(service->segment.handle, to, &why) == SLOTSHARE_OK;
    for (uint32_t i = 0; known && i < why.count; i++) {
        if (limit_detail(service->segment.handle, &why.counter[i], NULL).cause ==
            SLOTSHARE_CAUSE_REPLY) {
            return true;
        }
    }
    return false;
}

/* Answer REPORT SITE QUEUE PEER RESPONSE, which are fields of a log record, with the number of
 * receivers' replies in it. The record names no peer if all hosts have refused the connection. */
static void answer_report(struct service *service, struct client *client, char **word) {
    struct slotshare_connection to;
    char host[HOST_BYTES], reply[REASON_BYTES];
    const char *rest = word[4];
    int count = 0;
    if (service->segment.handle != NULL && kumomta_read_record(&to, word[1], word[2])) {
        const struct slotshare_connection queue = to;
        const bool has_peer = word[3][0] != '\0';
        bool refused = false;
        to.host = has_peer ? word[3] : to.host;
        site_choose_host(service->segment.handle, &to, host);
        to.host = host;
        while (omit_invalid_name(service->segment.handle, &to)) {
        }
        while (kumomta_next_reply(&rest, reply, sizeof reply)) {
            const int meaning = slotshare_report_closed(service->segment.handle, &to, reply);
            count += meaning >= 0;
            refused = refused || meaning == SLOTSHARE_REPLY_TOO_MANY ||
                      (meaning == SLOTSHARE_REPLY_TOO_FAST && !has_peer);
        }
        if (refused && is_throttled_by_reply(service, &to)) {
            limit_queue_leases(find_queue(service, queue.binding, queue.host, true));
        }
    }
    append_number(client, count);
}

/* Answer HELLO [2|3 [AUTH USER PASSWORD] [SETNAME NAME]]. The other answers are the same in both
 * versions of the protocol. */
static void answer_hello(struct service *service, struct client *client, char **word) {
    const char *version = word[1] != NULL ? word[1] : "2";
    (void)service;
    if (strcmp(version, "2") != 0 && strcmp(version, "3") != 0) {
        client_append(client, "-NOPROTO unsupported protocol version\r\n");
        return;
    }
    client_append(client, version[0] == '3' ? "%%7\r\n" : "*14\r\n");
    client_append(client,
                  "$6\r\nserver\r\n$9\r\nslotshare\r\n$7\r\nversion\r\n$%zu\r\n%s\r\n"
                  "$5\r\nproto\r\n:%s\r\n$2\r\nid\r\n:1\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n"
                  "$4\r\nrole\r\n$6\r\nmaster\r\n$7\r\nmodules\r\n*0\r\n",
                  strlen(slotshare_version()), slotshare_version(), version);
}

/* Answer COMMAND INFO CL.THROTTLE. Without an answer KumoMTA would send a script for it. */
static void answer_command_info(struct service *service, struct client *client, char **word) {
    (void)service;
    client_append(client, strcasecmp(word[2], "CL.THROTTLE") == 0
                              ? "*1\r\n*1\r\n$11\r\ncl.throttle\r\n"
                              : "*1\r\n*-1\r\n");
}

/* AUTH, SELECT and CLIENT come first if the URL has a password or a database. The permissions of
 * the socket decide who can connect, and there is only one database. */
static const struct {
    const char *verb;
    size_t least, most; /* words */
    void (*answer)(struct service *, struct client *, char **word);
    const char *text; /* instead of `answer` */
} requests[] = {{"EVALSHA", 8, 8, answer_acquire, NULL},
                {"ZADD", 6, 6, answer_extend, NULL},
                {"ZREM", 3, 3, answer_release, NULL},
                {"CL.THROTTLE", 6, 6, answer_cl_throttle, NULL},
                {"COMMAND", 3, 3, answer_command_info, NULL},
                {"HELLO", 1, 7, answer_hello, NULL},
                {"PING", 1, 1, NULL, "+PONG\r\n"},
                {"AUTH", 2, 3, NULL, "+OK\r\n"},
                {"SELECT", 2, 2, NULL, "+OK\r\n"},
                {"CLIENT", 2, 4, NULL, "+OK\r\n"},
                {"DOMAIN", 3, 3, add_domain, NULL},
                {"REPORT", 5, 5, answer_report, NULL}};

void redis_answer(struct service *service, struct client *client, const struct redisReply *reply) {
    char *words[WORDS_MAX + 1] = {0}; /* ends with NULL */
    bool good =
        reply->type == REDIS_REPLY_ARRAY && reply->elements > 0 && reply->elements <= WORDS_MAX;
    for (size_t i = 0; good && i < reply->elements; i++) {
        const struct redisReply *word = reply->element[i];
        good = word->type == REDIS_REPLY_STRING && strlen(word->str) == (size_t)word->len;
        words[i] = word->str;
    }
    for (size_t i = 0; good && i < sizeof requests / sizeof *requests; i++) {
        if (reply->elements < requests[i].least || reply->elements > requests[i].most ||
            strcasecmp(words[0], requests[i].verb) != 0) {
            continue;
        }
        if (requests[i].text != NULL) {
            client_append(client, "%s", requests[i].text);
        } else {
            requests[i].answer(service, client, words);
        }
        return;
    }
    append_error(client, "unknown command: this is slotshare-socket, and answers KumoMTA only");
}
