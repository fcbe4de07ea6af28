/* SPDX-License-Identifier: MIT */
#include "tools/adapters/socket/kumomta/redis_ready_queue.h"

#include <search.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum {
    COUNTED_MAX = 32,     /* domains that one connection counts for */
    DOMAINS_MAX = 200000, /* of all sites */
    KEEP_MS = 600000,     /* least time for which a domain is remembered after its last mail */
    TICK_MS = 1000,       /* a domain is noted, and a queue's closed ones are sought, this often */
    ENTER_MS = 2000,      /* announced mail is in its queue by then; the module caches for 1 s */
    UNHEARD_MS = 3000,    /* the Lua module notices a new service within this time */
    EXHAUSTED_MS = 60000, /* a domain whose rate limit is exhausted for longer counts as closed */
    RESTART_MS = 120000   /* a queue that is older than the service asks within this time */
};

/* A domain that has had mail, with or without a limit, because it can get one at any time. */
struct mail_domain {
    const char *name; /* first, for compare_names() */
    struct mail_domain *newer, *older;
    uint64_t number; /* grows from the oldest to the newest */
    int64_t until;   /* its messages have entered before this time, in ms */
    char text[];
};

struct site {
    const char *name;
    void *tree; /* of its domains, for tsearch() */
    struct mail_domain *newest, *oldest;
    struct ready_queue *queues;
    bool is_announced; /* each message is, so mail can be kept out of its queues */
};

struct ready_queue {
    struct ready_queue *next;
    struct site *site;
    pid_t pid;
    char binding[SLOTSHARE_BINDING_MAX + 1];
    char domain[HOST_BYTES]; /* of its connections: that of the lease, until it is closed */
    int64_t capacity;
    bool can_flush;
    enum { FLOWING, TO_FLUSH, FLUSHED /* but its connections can still hold messages */ } state;

    struct site_domain *counted; /* domains with limits whose mail it can contain */
    bool has_dropped;            /* there were more than COUNTED_MAX */
    uint64_t version;            /* changes when older slots do not count for all of them */
    uint64_t seen;               /* number of the newest domain that was examined */
    uint64_t rules, segment;     /* with which that was done */

    /* Times in ms */
    int64_t clean_at;     /* all messages that have entered before are gone */
    int64_t active_until; /* if it is silent for longer, it is empty */
    int64_t flushed_at, checked_at;
    int64_t marked_at, sent; /* messages since that time */
};

/* ---- the domains of a site ---- */

static int compare_names(const void *a, const void *b) {
    return strcasecmp(*(const char *const *)a, *(const char *const *)b);
}

static struct limited *find_site(struct service *service, const char *site) {
    static const char prefix[] = "\nsite ";
    char name[NAME_LENGTH_MAX + 1];
    if (site == NULL || site[0] == '\0') {
        return NULL;
    }
    (void)snprintf(name, sizeof name, "%s%s", prefix, site);
    struct limited *limited = find_or_add_lease_name_entry(service, name);
    if (limited != NULL && limited->site == NULL &&
        (limited->site = calloc(1, sizeof *limited->site)) != NULL) {
        limited->site->name = limited->name + strlen(prefix);
    }
    return limited != NULL && limited->site != NULL ? limited : NULL;
}

static void unlink_domain(struct site *site, const struct mail_domain *domain) {
    *(domain->newer != NULL ? &domain->newer->older : &site->newest) = domain->older;
    *(domain->older != NULL ? &domain->older->newer : &site->oldest) = domain->newer;
}

static void forget_oldest_domain(struct service *service, struct site *site) {
    struct mail_domain *domain = site->oldest;
    site->oldest = domain->newer;
    *(domain->newer != NULL ? &domain->newer->older : &site->newest) = NULL;
    (void)tdelete(domain, &site->tree, compare_names);
    service->kumomta->domain_count--;
    free(domain);
}

static struct mail_domain *add_domain(struct service *service, struct site *site,
                                      const char *name) {
    if (service->kumomta->domain_count >= DOMAINS_MAX && site->oldest != NULL) {
        log_rate_limited_per_name(
            service, "\ndomains",
            "KumoMTA has mail for more than 200,000 domains, so the oldest are forgotten: a "
            "limit that you add for one of them misses the mail that is in a ready queue");
        forget_oldest_domain(service, site);
    }
    struct mail_domain *domain = calloc(1, sizeof *domain + strlen(name) + 1);
    if (domain == NULL) {
        return NULL;
    }
    domain->name = memcpy(domain->text, name, strlen(name) + 1);
    if (tsearch(domain, &site->tree, compare_names) == NULL) {
        free(domain);
        return NULL;
    }
    service->kumomta->domain_count++;
    return domain;
}

/* Note that messages of a domain enter within so many ms. */
static void record_mail_for_domain(struct service *service, struct site *site, const char *name,
                                   int64_t ms) {
    if (name == NULL || strlen(name) >= HOST_BYTES) {
        return;
    }
    const int64_t until = service_clock() + ms;
    struct mail_domain **found = tfind(&name, &site->tree, compare_names);
    struct mail_domain *domain = found != NULL ? *found : add_domain(service, site, name);
    if (domain == NULL || (found != NULL && domain->until >= until)) {
        return;
    }
    if (found != NULL) {
        unlink_domain(site, domain);
    }
    domain->until = until + TICK_MS;
    domain->number = ++service->last_id;
    domain->newer = NULL;
    domain->older = site->newest;
    *(site->newest != NULL ? &site->newest->newer : &site->oldest) = domain;
    site->newest = domain;
}

static bool domain_is_closed_for_queue(slotshare *handle, const struct ready_queue *queue,
                                       const char *domain) {
    return site_all_hosts_are_closed(
        handle, &(struct slotshare_connection){queue->binding, domain, queue->site->name},
        EXHAUSTED_MS);
}

/* Is a domain closed whichever source KumoMTA chooses? A section for a binding or a host can
 * replace that of the domain. */
static bool domain_is_closed(slotshare *handle, const struct site *site, const char *domain) {
    bool closed = site->queues != NULL &&
                  site_all_hosts_are_closed(
                      handle, &(struct slotshare_connection){.domain = domain}, EXHAUSTED_MS);
    for (const struct ready_queue *at = site->queues; at != NULL && closed; at = at->next) {
        closed = domain_is_closed_for_queue(handle, at, domain);
    }
    return closed;
}

/* Return the newest domain that is not closed; NULL: there is none among the last few. */
static const struct mail_domain *find_newest_open_domain(slotshare *handle,
                                                         const struct site *site) {
    const struct mail_domain *domain = site->newest;
    for (int i = 0; domain != NULL && domain_is_closed(handle, site, domain->name); i++) {
        domain = i < COUNTED_MAX ? domain->older : NULL;
    }
    return domain;
}

void ready_queue_note_domain(struct service *service, const char *site, const char *domain) {
    enum { MEMOIZED_MS = 10000 };
    const struct limited *limited = find_site(service, site);
    if (limited != NULL) {
        record_mail_for_domain(service, limited->site, domain, MEMOIZED_MS + ENTER_MS);
    }
}

/* Mail that blocks no other mail waits in the ready queue, where it costs nothing. */
bool ready_queue_admits_domain(struct service *service, const char *site, const char *domain) {
    const struct limited *limited = find_site(service, site);
    slotshare *handle = service->segment.handle;
    if (limited == NULL) {
        return true;
    }
    limited->site->is_announced = true;
    if (handle != NULL && domain_is_closed(handle, limited->site, domain) &&
        find_newest_open_domain(handle, limited->site) != NULL) {
        return false;
    }
    record_mail_for_domain(service, limited->site, domain, ENTER_MS);
    return true;
}

/* ---- the domains that a queue counts for ---- */

static void stop_counting_domain(struct site_domain **link) {
    struct site_domain *domain = *link;
    *link = domain->next;
    free(domain);
}

/* Count for a domain from now on, if it has a limit. Of too many, keep those with the lowest. */
static void apply_domain_limits_to_queue(struct service *service, struct ready_queue *queue,
                                         const char *hosts, const struct mail_domain *mail) {
    bool has_rate = false;
    const struct slotshare_connection to = {queue->binding, mail->name, hosts};
    const int limit = strcasecmp(mail->name, queue->domain) != 0
                          ? site_lowest_domain_limit(service->segment.handle, &to, &has_rate)
                          : SLOTSHARE_UNLIMITED;
    if (limit < 0) {
        return;
    }
    struct site_domain **link = &queue->counted, **highest = link;
    unsigned count = 0;
    for (; *link != NULL && strcasecmp((*link)->name, mail->name) != 0; link = &(*link)->next) {
        highest = (*link)->limit > (*highest)->limit ? link : highest;
        count++;
    }
    struct site_domain *domain = *link;
    queue->has_dropped = queue->has_dropped || count == COUNTED_MAX;
    if (domain == NULL && (count < COUNTED_MAX || limit < (*highest)->limit) &&
        (domain = calloc(1, sizeof *domain + strlen(mail->name) + 1)) != NULL) {
        memcpy(domain->name, mail->name, strlen(mail->name));
        *link = domain;
        queue->version = ++service->last_id;
        if (count == COUNTED_MAX) {
            stop_counting_domain(highest);
        }
    }
    if (domain != NULL) {
        domain->limit = limit;
        domain->has_rate = has_rate;
        domain->until = mail->until;
    }
}

/* Examine the domains that have had mail since the last call, and all if limits have changed. */
static void count_newly_limited_domains(struct service *service, struct ready_queue *queue,
                                        const struct lease_name *name) {
    const struct mail_domain *newest = queue->site->newest;
    const uint64_t rules = site_limits_generation(service->segment.handle, &name->to);
    if (rules != queue->rules || service->segment.generation != queue->segment) {
        queue->rules = rules;
        queue->segment = service->segment.generation;
        queue->seen = 0;
    }
    for (const struct mail_domain *at = newest;
         at != NULL && at->number > queue->seen && at->until > queue->clean_at; at = at->older) {
        apply_domain_limits_to_queue(service, queue, name->to.host, at);
    }
    queue->seen = newest != NULL ? newest->number : 0;
}

/* Stop counting for domains whose mail has left. Those that are not closed stay for a while,
 * because all connections end when one is added again. */
static void prune_domains(slotshare *handle, struct ready_queue *queue) {
    for (struct site_domain **at = &queue->counted; *at != NULL;) {
        if ((*at)->until <= queue->clean_at &&
            ((*at)->until + KEEP_MS <= service_clock() ||
             domain_is_closed_for_queue(handle, queue, (*at)->name))) {
            stop_counting_domain(at);
            queue->seen = queue->has_dropped ? 0 : queue->seen;
            queue->has_dropped = false;
        } else {
            at = &(*at)->next;
        }
    }
}

/* Plan a flush if a closed domain blocks the mail of another one. */
static void flush_if_closed_domain_blocks(slotshare *handle, struct ready_queue *queue) {
    const struct site *site = queue->site;
    if (!queue->can_flush || !site->is_announced || queue->state == FLUSHED) {
        return;
    }
    const bool is_own_closed = domain_is_closed(handle, site, queue->domain);
    bool blocks = is_own_closed;
    for (const struct site_domain *at = queue->counted; at != NULL && !blocks; at = at->next) {
        blocks = domain_is_closed(handle, site, at->name);
    }
    const struct mail_domain *open = blocks ? find_newest_open_domain(handle, site) : NULL;
    if (open != NULL && open->until > queue->clean_at) {
        queue->state = TO_FLUSH;
        if (is_own_closed) { /* it becomes one of the others */
            (void)snprintf(queue->domain, sizeof queue->domain, "%s", open->name);
            queue->seen = 0;
        }
    }
}

/* Warn if the limit of one domain holds back the mail of another one. */
static void warn_if_domain_blocks_others(struct limited *site, const struct ready_queue *queue) {
    const struct site_domain *other = queue->counted;
    while (other != NULL && (other->limit == 0 || strcasecmp(other->name, queue->domain) == 0)) {
        other = other->next;
    }
    if (other != NULL && queue->domain[0] != '\0' && service_clock() >= site->quiet_until) {
        site->quiet_until = service_clock() + KEEP_MS;
        service_log(
            "%s and %s have the same MX hosts, and KumoMTA sends their mail through the same "
            "connections. So all connections to %.300s count for the limit of %s; limit "
            "the hosts instead",
            queue->domain, other->name, queue->site->name, other->name);
    }
}

/* ---- queues ---- */

static struct limited *find_kumod_start_entry(struct service *service, pid_t pid, bool add) {
    char name[32];
    (void)snprintf(name, sizeof name, "\nstart %d", pid);
    return add ? find_or_add_lease_name_entry(service, name)
               : *find_lease_name_entry(service, name);
}

void ready_queue_note_kumod_start(struct service *service, pid_t pid) {
    struct limited *start = find_kumod_start_entry(service, pid, true);
    if (start != NULL) {
        start->quiet_until = service->started_at + RESTART_MS;
    }
}

static struct ready_queue *find_or_add_queue(struct service *service, struct site *site, pid_t pid,
                                             const struct lease_name *name) {
    const char *binding = name->to.binding != NULL ? name->to.binding : "";
    struct ready_queue *queue = site->queues;
    while (queue != NULL && (queue->pid != pid || strcmp(queue->binding, binding) != 0)) {
        queue = queue->next;
    }
    if (queue == NULL && service->kumomta->limited_count < NAMES_MAX &&
        (queue = calloc(1, sizeof *queue)) != NULL) {
        const bool is_unknown = name->idle_s > 0 &&
                                service_clock() < service->started_at + RESTART_MS &&
                                find_kumod_start_entry(service, pid, false) == NULL;
        *queue = (struct ready_queue){.next = site->queues,
                                      .site = site,
                                      .pid = pid,
                                      .state = is_unknown ? TO_FLUSH : FLOWING,
                                      .clean_at = INT64_MIN,
                                      .active_until = INT64_MIN,
                                      .marked_at = service_clock()};
        (void)snprintf(queue->binding, sizeof queue->binding, "%s", binding);
        site->queues = queue;
        service->kumomta->limited_count++;
    }
    return queue;
}

/* Return how many connections a queue has. stale: only those that lack one of its domains */
static int count_connections(const struct ready_queue *queue, const struct lease *leases,
                             bool stale) {
    int count = 0;
    for (const struct lease *at = leases; at != NULL; at = at->next) {
        count += !lease_is_over(at) && at->process->pid == queue->pid &&
                 (!stale || at->slots.domains != queue->version);
    }
    return count;
}

static void note_queue_was_empty(struct ready_queue *queue, int64_t at) {
    queue->clean_at = at > queue->clean_at ? at : queue->clean_at;
}

struct ready_queue *ready_queue_find_and_update(struct service *service, pid_t pid,
                                                const struct lease_name *name,
                                                const struct lease *leases, int64_t silent_ms) {
    const int64_t now = service_clock();
    slotshare *handle = service->segment.handle;
    struct limited *site = find_site(service, name->site);
    struct ready_queue *queue =
        site != NULL ? find_or_add_queue(service, site->site, pid, name) : NULL;
    if (queue == NULL) {
        return NULL;
    }
    queue->can_flush = name->idle_s > 0;
    queue->state = queue->can_flush ? queue->state : FLOWING;
    queue->capacity = name->capacity;
    if (now > queue->active_until && count_connections(queue, leases, false) == 0) {
        note_queue_was_empty(queue,
                             now - KEEP_MS); /* and not now: other limits of KumoMTA can stop it */
        queue->domain[0] = '\0';
    }
    queue->active_until = now + silent_ms;
    if (queue->domain[0] == '\0' || !queue->can_flush || !queue->site->is_announced) {
        const char *domain = name->to.domain != NULL ? name->to.domain : "";
        if (strncmp(queue->domain, domain, sizeof queue->domain - 1) != 0) {
            (void)snprintf(queue->domain, sizeof queue->domain, "%s", domain);
            queue->seen = 0;
        }
    }
    if (queue->state == FLUSHED && count_connections(queue, leases, false) == 0) {
        note_queue_was_empty(queue, queue->flushed_at);
        queue->state = FLOWING;
        queue->version = ++service->last_id;
        queue->checked_at = 0;
    }
    if (handle != NULL) {
        count_newly_limited_domains(service, queue, name);
    }
    if (handle != NULL && (queue->checked_at == 0 || now >= queue->checked_at + TICK_MS)) {
        queue->checked_at = now;
        prune_domains(handle, queue);
        flush_if_closed_domain_blocks(handle, queue);
        count_newly_limited_domains(service, queue, name);
        warn_if_domain_blocks_others(site, queue);
    }
    return queue;
}

int ready_queue_acquire_slots(struct service *service, const struct ready_queue *queue,
                              const struct lease_name *name, int wanted, struct site_slots *out) {
    struct slotshare_connection to = name->to;
    if (queue == NULL) {
        return site_acquire(service->segment.handle, &to, name->skip, NULL, wanted, out);
    }
    if (queue->state == FLUSHED ||
        (queue->state == TO_FLUSH && service_clock() < service->started_at + UNHEARD_MS)) {
        return SLOTSHARE_FULL;
    }
    to.domain = queue->domain[0] != '\0' ? queue->domain : NULL;
    out->domains = queue->version;
    /* A connection that flushes the queue carries no mail. */
    return site_acquire(service->segment.handle, &to, name->skip,
                        queue->state == FLOWING ? queue->counted : NULL, wanted, out);
}

bool slots_cover_ready_queue_domains(const struct ready_queue *queue,
                                     const struct site_slots *slots) {
    return queue == NULL || (queue->state != FLUSHED && slots->domains == queue->version);
}

bool ready_queue_must_flush(struct service *service, struct ready_queue *queue,
                            const struct lease *leases) {
    if (queue == NULL || !queue->can_flush) {
        return false;
    }
    /* An idle connection takes its next message without extending its lease first. */
    const int stale = count_connections(queue, leases, true);
    bool exceeds = false;
    for (const struct site_domain *at = queue->counted; at != NULL && stale > 0; at = at->next) {
        exceeds = exceeds || at->has_rate || count_connections(queue, leases, false) > at->limit;
    }
    if (queue->state == TO_FLUSH || (queue->state == FLOWING && exceeds)) {
        queue->state = FLUSHED;
        queue->flushed_at = service_clock();
        queue->version = ++service->last_id;
    }
    return queue->state == FLUSHED;
}

bool ready_queue_must_flush_after_refusal(struct service *service, struct ready_queue *queue,
                                          const struct lease *leases) {
    if (queue != NULL && service->segment.handle != NULL) {
        flush_if_closed_domain_blocks(service->segment.handle, queue);
    }
    return ready_queue_must_flush(service, queue, leases);
}

void ready_queue_note_sent(struct ready_queue *queue, const struct lease *leases) {
    if (queue != NULL && ++queue->sent > queue->capacity &&
        queue->sent > queue->capacity + count_connections(queue, leases, false)) {
        note_queue_was_empty(queue, queue->marked_at);
        queue->marked_at = service_clock();
        queue->sent = 0;
    }
}

void ready_queue_expire_old_entries(struct service *service, struct limited *limited) {
    struct site *site = limited->site;
    int64_t horizon = service_clock() - KEEP_MS;
    if (site == NULL) {
        return;
    }
    for (struct ready_queue **link = &site->queues; *link != NULL;) {
        struct ready_queue *queue = *link;
        if (queue->active_until + KEEP_MS > service_clock()) {
            const bool is_active = queue->active_until >= service_clock();
            horizon = is_active && queue->clean_at < horizon ? queue->clean_at : horizon;
            link = &queue->next;
            continue;
        }
        *link = queue->next;
        while (queue->counted != NULL) {
            stop_counting_domain(&queue->counted);
        }
        service->kumomta->limited_count--;
        free(queue);
    }
    while (site->oldest != NULL && site->oldest->until <= horizon) {
        forget_oldest_domain(service, site);
    }
    if (site->queues == NULL && site->oldest == NULL) {
        free(site);
        limited->site = NULL;
    }
}
