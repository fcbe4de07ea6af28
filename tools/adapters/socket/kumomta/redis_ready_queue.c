/* SPDX-License-Identifier: MIT */
/* Track which domains can have mail in each ready queue of KumoMTA, and decide when to flush a
 * queue. redis_ready_queue.h explains the method. */
#include "tools/adapters/socket/kumomta/redis_ready_queue.h"

#include <search.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/macros.h"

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
    bool is_announced; /* each message is announced, so mail can be kept out of its queues */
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
    uint64_t rules, segment;     /* the generations of both at that time */

    /* Times in ms */
    int64_t clean_at;     /* all messages that have entered before are gone */
    int64_t active_until; /* if it is silent for longer, it is empty */
    int64_t flushed_at, checked_at;
    int64_t marked_at, sent; /* `sent` counts the messages that have left since `marked_at` */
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
    if (limited == NULL) {
        return NULL;
    }

    if (limited->site == NULL) {
        struct site *added = calloc(1, sizeof *added);
        limited->site = added;
        if (added != NULL) {
            limited->site->name = limited->name + strlen(prefix);
        }
    }
    return limited->site != NULL ? limited : NULL;
}

static void unlink_domain(struct site *site, const struct mail_domain *domain) {
    if (domain->newer != NULL) {
        domain->newer->older = domain->older;
    } else {
        site->newest = domain->older;
    }
    if (domain->older != NULL) {
        domain->older->newer = domain->newer;
    } else {
        site->oldest = domain->newer;
    }
}

static void link_as_newest_domain(struct site *site, struct mail_domain *domain) {
    domain->newer = NULL;
    domain->older = site->newest;
    if (site->newest != NULL) {
        site->newest->newer = domain;
    } else {
        site->oldest = domain;
    }
    site->newest = domain;
}

static void forget_oldest_domain(struct service *service, struct site *site) {
    struct mail_domain *domain = site->oldest;

    site->oldest = domain->newer;
    if (domain->newer != NULL) {
        domain->newer->older = NULL;
    } else {
        site->newest = NULL;
    }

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
                                   int64_t within_ms) {
    if (name == NULL || strlen(name) >= HOST_BYTES) {
        return;
    }

    const int64_t until = service_clock() + within_ms;
    struct mail_domain **found = tfind(&name, &site->tree, compare_names);
    struct mail_domain *domain = found != NULL ? *found : add_domain(service, site, name);
    if (domain == NULL) {
        return;
    }
    if (found != NULL) {
        if (domain->until >= until) {
            return;
        }
        unlink_domain(site, domain);
    }

    /* Add a tick, so that further mail within that time needs no update. */
    domain->until = until + TICK_MS;
    domain->number = ++service->last_id;
    link_as_newest_domain(site, domain);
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

    for (const struct ready_queue *queue = site->queues; queue != NULL && closed;
         queue = queue->next) {
        closed = domain_is_closed_for_queue(handle, queue, domain);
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
    if (strcasecmp(mail->name, queue->domain) == 0) { /* each connection counts for it anyway */
        return;
    }
    const int limit = site_lowest_domain_limit(service->segment.handle, &to, &has_rate);
    if (limit < 0) {
        return;
    }

    /* Search the list for the domain, and on the way for the one with the highest limit. */
    struct site_domain **link = &queue->counted;
    struct site_domain **highest = link;
    unsigned count = 0;
    while (*link != NULL && strcasecmp((*link)->name, mail->name) != 0) {
        if ((*link)->limit > (*highest)->limit) {
            highest = link;
        }
        count++;
        link = &(*link)->next;
    }
    struct site_domain *domain = *link;
    if (count == COUNTED_MAX) {
        queue->has_dropped = true;
    }

    if (domain == NULL) {
        if (count >= COUNTED_MAX && limit >= (*highest)->limit) {
            return;
        }
        domain = calloc(1, sizeof *domain + strlen(mail->name) + 1);
        if (domain == NULL) {
            return;
        }

        memcpy(domain->name, mail->name, strlen(mail->name));
        *link = domain;
        queue->version = ++service->last_id;
        if (count == COUNTED_MAX) {
            stop_counting_domain(highest);
        }
    }

    domain->limit = limit;
    domain->has_rate = has_rate;
    domain->until = mail->until;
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

    for (const struct mail_domain *mail = newest; mail != NULL; mail = mail->older) {
        if (mail->number <= queue->seen || mail->until <= queue->clean_at) {
            break;
        }
        apply_domain_limits_to_queue(service, queue, name->to.host, mail);
    }
    queue->seen = newest != NULL ? newest->number : 0;
}

/* Has the mail of this domain left? One that is not closed still stays for a while, because all
 * connections end when it is added again. */
static bool may_stop_counting(slotshare *handle, const struct ready_queue *queue,
                              struct site_domain *const *link) {
    if ((*link)->until > queue->clean_at) {
        return false;
    }
    return (*link)->until + KEEP_MS <= service_clock() ||
           domain_is_closed_for_queue(handle, queue, (*link)->name);
}

/* Stop counting for domains whose mail has left. */
static void prune_domains(slotshare *handle, struct ready_queue *queue) {
    struct site_domain **link = &queue->counted;

    while (*link != NULL) {
        if (!may_stop_counting(handle, queue, link)) {
            link = &(*link)->next;
            continue;
        }

        stop_counting_domain(link);
        if (queue->has_dropped) { /* there is room for one of those now, so examine all again */
            queue->seen = 0;
        }
        queue->has_dropped = false;
    }
}

/* Plan a flush if a closed domain blocks the mail of another one. */
static void flush_if_closed_domain_blocks(slotshare *handle, struct ready_queue *queue) {
    const struct site *site = queue->site;
    if (!queue->can_flush || !site->is_announced || queue->state == FLUSHED) {
        return;
    }

    const bool is_own_closed = domain_is_closed(handle, site, queue->domain);
    bool has_closed = is_own_closed;
    for (const struct site_domain *domain = queue->counted; domain != NULL && !has_closed;
         domain = domain->next) {
        has_closed = domain_is_closed(handle, site, domain->name);
    }
    if (!has_closed) {
        return;
    }

    const struct mail_domain *open = find_newest_open_domain(handle, site);
    if (open == NULL || open->until <= queue->clean_at) {
        return; /* no other mail is in the queue */
    }

    queue->state = TO_FLUSH;

    /* The open domain replaces the queue's own. That becomes one of the others, so examine all
     * again. */
    if (is_own_closed) {
        (void)snprintf(queue->domain, sizeof queue->domain, "%s", open->name);
        queue->seen = 0;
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

    if (add) {
        return find_or_add_lease_name_entry(service, name);
    }
    return *find_lease_name_entry(service, name);
}

void ready_queue_note_kumod_start(struct service *service, pid_t pid) {
    struct limited *start = find_kumod_start_entry(service, pid, true);
    if (start != NULL) {
        start->quiet_until = service->started_at + RESTART_MS;
    }
}

/* Can a queue that is new to this service contain mail that was announced to an earlier one? That
 * matters only if the queue can be flushed. */
static bool may_contain_unknown_mail(struct service *service, pid_t pid,
                                     const struct lease_name *name) {
    return name->idle_s > 0 && service_clock() < service->started_at + RESTART_MS &&
           find_kumod_start_entry(service, pid, false) == NULL;
}

static struct ready_queue *find_or_add_queue(struct service *service, struct site *site, pid_t pid,
                                             const struct lease_name *name) {
    const char *binding = name->to.binding != NULL ? name->to.binding : "";
    for (struct ready_queue *known = site->queues; known != NULL; known = known->next) {
        if (known->pid == pid && strcmp(known->binding, binding) == 0) {
            return known;
        }
    }

    if (service->kumomta->limited_count >= NAMES_MAX) {
        return NULL;
    }
    struct ready_queue *queue = calloc(1, sizeof *queue);
    if (queue == NULL) {
        return NULL;
    }

    const bool is_unknown = may_contain_unknown_mail(service, pid, name);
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
    return queue;
}

/* Return how many connections a queue has.
 * @param only_stale  count only those whose slots lack one of its domains */
static int count_connections(const struct ready_queue *queue, const struct lease *leases,
                             bool only_stale) {
    int count = 0;

    for (const struct lease *lease = leases; lease != NULL; lease = lease->next) {
        if (lease_is_over(lease) || lease->process->pid != queue->pid) {
            continue;
        }
        if (!only_stale || lease->slots.domains != queue->version) {
            count++;
        }
    }
    return count;
}

static void note_queue_was_empty(struct ready_queue *queue, int64_t when) {
    queue->clean_at = MAX(when, queue->clean_at);
}

/* Give the connections of a queue the domain that its lease names. A queue that can be flushed, and
 * whose mail is announced, keeps its domain: only flush_if_closed_domain_blocks() changes that. */
static void adopt_domain_of_lease(struct ready_queue *queue, const struct lease_name *name) {
    if (queue->domain[0] != '\0' && queue->can_flush && queue->site->is_announced) {
        return;
    }

    const char *domain = name->to.domain != NULL ? name->to.domain : "";
    if (strncmp(queue->domain, domain, sizeof queue->domain - 1) != 0) {
        (void)snprintf(queue->domain, sizeof queue->domain, "%s", domain);
        queue->seen = 0;
    }
}

/* A flush is complete when the last connection has ended, because each can hold messages. */
static void finish_flush_if_complete(struct service *service, struct ready_queue *queue,
                                     const struct lease *leases) {
    if (queue->state == FLUSHED && count_connections(queue, leases, false) == 0) {
        note_queue_was_empty(queue, queue->flushed_at);
        queue->state = FLOWING;
        queue->version = ++service->last_id;
        queue->checked_at = 0;
    }
}

struct ready_queue *ready_queue_find_and_update(struct service *service, pid_t pid,
                                                const struct lease_name *name,
                                                const struct lease *leases, int64_t silent_ms) {
    const int64_t now = service_clock();
    slotshare *handle = service->segment.handle;
    struct limited *site = find_site(service, name->site);
    if (site == NULL) {
        return NULL;
    }
    struct ready_queue *queue = find_or_add_queue(service, site->site, pid, name);
    if (queue == NULL) {
        return NULL;
    }

    queue->can_flush = name->idle_s > 0;
    if (!queue->can_flush) {
        queue->state = FLOWING;
    }
    queue->capacity = name->capacity;

    /* A queue that has been silent is probably empty. But other limits of KumoMTA can stop it, too,
     * so only mail that is older than KEEP_MS is taken to be gone. */
    if (now > queue->active_until && count_connections(queue, leases, false) == 0) {
        note_queue_was_empty(queue, now - KEEP_MS);
        queue->domain[0] = '\0';
    }
    queue->active_until = now + silent_ms;

    adopt_domain_of_lease(queue, name);
    finish_flush_if_complete(service, queue, leases);
    if (handle == NULL) {
        return queue;
    }

    count_newly_limited_domains(service, queue, name);
    if (queue->checked_at == 0 || now >= queue->checked_at + TICK_MS) {
        queue->checked_at = now;
        prune_domains(handle, queue);
        flush_if_closed_domain_blocks(handle, queue);
        count_newly_limited_domains(service, queue, name); /* both can have reset `seen` */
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

    if (queue->state == FLUSHED) {
        return SLOTSHARE_FULL;
    }
    /* Flush only when the Lua module has noticed this service, and will announce the mail again. */
    if (queue->state == TO_FLUSH && service_clock() < service->started_at + UNHEARD_MS) {
        return SLOTSHARE_FULL;
    }

    to.domain = queue->domain[0] != '\0' ? queue->domain : NULL;
    out->domains = queue->version;

    /* A connection that flushes the queue carries no mail. */
    const struct site_domain *others = queue->state == FLOWING ? queue->counted : NULL;
    return site_acquire(service->segment.handle, &to, name->skip, others, wanted, out);
}

bool ready_queue_is_covered_by_slots(const struct ready_queue *queue,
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
    bool exceeds_limit = false;
    for (const struct site_domain *domain = queue->counted; domain != NULL && stale > 0;
         domain = domain->next) {
        if (!exceeds_limit) {
            exceeds_limit =
                domain->has_rate || count_connections(queue, leases, false) > domain->limit;
        }
    }

    if (queue->state == TO_FLUSH || (queue->state == FLOWING && exceeds_limit)) {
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

/* When more messages have left than the queue and its connections can hold, all that had entered
 * before the count began are gone. */
void ready_queue_note_sent(struct ready_queue *queue, const struct lease *leases) {
    if (queue == NULL) {
        return;
    }
    queue->sent++;
    if (queue->sent <= queue->capacity) {
        return;
    }

    if (queue->sent > queue->capacity + count_connections(queue, leases, false)) {
        note_queue_was_empty(queue, queue->marked_at);
        queue->marked_at = service_clock();
        queue->sent = 0;
    }
}

static void free_queue(struct service *service, struct ready_queue *queue) {
    while (queue->counted != NULL) {
        stop_counting_domain(&queue->counted);
    }
    service->kumomta->limited_count--;
    free(queue);
}

void ready_queue_expire_old_entries(struct service *service, struct limited *limited) {
    struct site *site = limited->site;
    int64_t horizon = service_clock() - KEEP_MS;
    if (site == NULL) {
        return;
    }

    /* Forget the queues that have long been silent. Keep the domains whose mail an active one can
     * still contain. */
    for (struct ready_queue **link = &site->queues; *link != NULL;) {
        struct ready_queue *queue = *link;
        if (queue->active_until + KEEP_MS > service_clock()) {
            const bool is_active = queue->active_until >= service_clock();
            if (is_active) {
                horizon = MIN(queue->clean_at, horizon);
            }
            link = &queue->next;
        } else {
            *link = queue->next;
            free_queue(service, queue);
        }
    }

    while (site->oldest != NULL && site->oldest->until <= horizon) {
        forget_oldest_domain(service, site);
    }

    if (site->queues == NULL && site->oldest == NULL) {
        free(site);
        limited->site = NULL;
    }
}
