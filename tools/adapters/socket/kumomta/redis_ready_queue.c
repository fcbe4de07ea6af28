/* SPDX-License-Identifier: MIT */
/*
 * Track which domains can have mail in each ready queue of KumoMTA, and decide when to flush a
 * queue. The service cannot look into a queue. It only learns when mail is about to enter one of a
 * site (the mail is "announced"), and when a connection asks to send a message.
 *
 * - A site is a set of MX hosts. It has a list of the domains that have had mail,
 *   and one ready queue for each kumod process and binding.
 * - The connections of a queue take slots for its own domain, and for its "counted" domains: all
 *   others with a limit whose mail the queue can still contain.
 * - A domain's mail has left a queue once its `entered_by` is not after the queue's
 *   `drained_up_to`.
 * - Slots record the queue's `version`, and are stale when that has changed. It changes when a
 *   counted domain is added, and when a flush begins or ends. It stays when a counted domain is
 *   dropped, and when the own domain changes, which affects only slots that are acquired later.
 *
 *     from                to         by                 when
 *     (a new queue)       FLUSH_DUE  find_or_add_queue  it can contain unknown mail; else FLOWING
 *     FLOWING             FLUSH_DUE  plan_flush         a closed domain blocks another one
 *     FLUSH_DUE           FLUSHING   begin_flush        the next message is checked
 *     FLOWING             FLUSHING   begin_flush        stale connections can exceed a limit
 *     FLUSHING            FLOWING    finish_flush       its last connection has ended
 *     any                 FLOWING    set_can_flush      its lease names no idle_timeout
 */
#include "tools/adapters/socket/kumomta/redis_ready_queue.h"

#include <search.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/macros.h"

enum {
    COUNTED_MAX = 32,     /* counted domains of one queue */
    DOMAINS_MAX = 200000, /* remembered domains of all sites together */
    KEEP_MS = 600000,     /* least time for which a domain is remembered after its last mail */
    TICK_MS = 1000,       /* least time between two updates of a domain, or reviews of a queue */
    ENTER_MS = 2000,      /* announced mail is in its queue by then; the module caches for 1 s */
    NOTICE_MS = 3000,     /* the Lua module notices a new service within this time */
    EXHAUSTED_MS = 60000, /* a domain whose rate limit is exhausted for longer counts as closed */
    RESTART_MS = 120000   /* a queue that is older than the service asks within this time */
};

/* A domain that has had mail. It is kept even without a limit, because it can get one at any time.
 */
struct mail_domain {
    const char *name; /* points to `text`; must be first, for compare_names() */
    struct mail_domain *newer, *older;
    uint64_t serial;    /* grows from the oldest domain to the newest */
    int64_t entered_by; /* all of its announced mail has entered a queue by this time, in ms */
    char text[];
};

struct site {
    const char *name;                    /* points into the site's name_entry */
    void *tree;                          /* its domains by name, for tsearch() */
    struct mail_domain *newest, *oldest; /* the same domains, in the order of their last mail */
    struct ready_queue *queues;
    bool is_announced; /* each message is announced, so mail can be kept out of its queues */
};

enum flush_state {
    FLOWING,
    FLUSH_DUE, /* the check before the next message will flush the queue */
    FLUSHING   /* the queue was flushed, but its connections can still hold messages */
};

enum { REVIEW_AT_ONCE = 0 };

/* Times are in ms of service_clock(). */
struct ready_queue {
    struct ready_queue *next; /* of the same site */
    struct site *site;
    pid_t pid; /* of its kumod */
    char binding[SLOTSHARE_BINDING_MAX + 1];
    char domain[HOST_BYTES]; /* its own domain: that of its lease, until that is closed; "": none */
    int64_t capacity;        /* messages that it can hold */
    bool can_flush;          /* its idle_timeout is known */
    enum flush_state state;

    struct site_domain *counted; /* other domains with limits whose mail it can contain */
    bool has_uncounted;          /* such a domain was left out, because of COUNTED_MAX */
    uint64_t version;            /* slots that were acquired for another version are stale */

    /* Under these generations, the site's domains up to this serial were examined for limits. */
    uint64_t examined_serial;
    uint64_t limits_generation, segment_generation;

    int64_t drained_up_to; /* all messages that had entered by this time have left */
    int64_t active_until;  /* without a request until then, it counts as idle */
    int64_t flushed_at;    /* when its last flush began */
    int64_t reviewed_at;   /* the last review_domains(), or REVIEW_AT_ONCE */
    int64_t sent_since;    /* when `sent_count` was last 0 */
    int64_t sent_count;    /* messages that have left it since then */
};

/* Let the next count_newly_limited_domains() examine all domains of the site. */
static void reset_examined_domains(struct ready_queue *queue) {
    queue->examined_serial = 0;
}

static void make_slots_stale(struct service *service, struct ready_queue *queue) {
    queue->version = ++service->last_id;
}

/* ---- the changes of a queue's state ---- */

static void note_drained_up_to(struct ready_queue *queue, int64_t when) {
    queue->drained_up_to = MAX(when, queue->drained_up_to);
}

static bool has_own_domain(const struct ready_queue *queue) {
    return queue->domain[0] != '\0';
}

/* An examination skips the own domain, so the previous one has yet to be examined. */
static void set_own_domain(struct ready_queue *queue, const char *domain) {
    (void)snprintf(queue->domain, sizeof queue->domain, "%s", domain);
    reset_examined_domains(queue);
}

/* Let the next adopt_domain_of_lease() choose the own domain. */
static void clear_own_domain(struct ready_queue *queue) {
    queue->domain[0] = '\0';
}

static void set_can_flush(struct ready_queue *queue, bool can_flush) {
    queue->can_flush = can_flush;
    if (!queue->can_flush) {
        queue->state = FLOWING;
    }
}

static void plan_flush(struct ready_queue *queue) {
    queue->state = FLUSH_DUE;
}

static void begin_flush(struct service *service, struct ready_queue *queue) {
    queue->state = FLUSHING;
    queue->flushed_at = service_clock();
    make_slots_stale(service, queue);
}

static void finish_flush(struct service *service, struct ready_queue *queue) {
    note_drained_up_to(queue, queue->flushed_at);
    queue->state = FLOWING;
    make_slots_stale(service, queue);
    queue->reviewed_at = REVIEW_AT_ONCE;
}

/* ---- the domains of a site ---- */

/* Compare two struct mail_domain by their first member. So the address of a name can be a key. */
static int compare_names(const void *a, const void *b) {
    return strcasecmp(*(const char *const *)a, *(const char *const *)b);
}

/* Return the entry of a site in the table of names, with entry->site set.
 * @return NULL: the name is empty, the table is full, or out of memory */
static struct name_entry *site_domains_find_or_add_entry(struct service *service,
                                                         const char *site_name) {
    static const char prefix[] = INTERNAL_NAME_PREFIX "site ";
    char entry_name[NAME_LENGTH_MAX + 1];
    if (site_name == NULL || site_name[0] == '\0') {
        return NULL;
    }

    (void)snprintf(entry_name, sizeof entry_name, "%s%s", prefix, site_name);
    struct name_entry *entry = names_find_or_add(service, entry_name);
    if (entry == NULL) {
        return NULL;
    }

    if (entry->site == NULL) {
        struct site *added = calloc(1, sizeof *added);
        entry->site = added;
        if (added != NULL) {
            entry->site->name = entry->name + strlen(prefix);
        }
    }
    return entry->site != NULL ? entry : NULL;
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

static void site_domains_forget_oldest(struct service *service, struct site *site) {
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

/* Add a domain to the site's tree. The caller must link it into the list. NULL: out of memory. */
static struct mail_domain *add_domain(struct service *service, struct site *site,
                                      const char *name) {
    if (service->kumomta->domain_count >= DOMAINS_MAX && site->oldest != NULL) {
        names_log_once_a_minute(
            service, INTERNAL_NAME_PREFIX "domains",
            "KumoMTA has mail for more than 200,000 domains, so the oldest are forgotten: a "
            "limit that you add for one of them misses the mail that is in a ready queue");
        site_domains_forget_oldest(service, site);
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

/* Note that mail of a domain enters a queue within `within_ms`. Unless that was known already,
 * the domain becomes the site's newest, so that each queue examines it again. */
static void site_domains_record_mail(struct service *service, struct site *site, const char *name,
                                     int64_t within_ms) {
    if (name == NULL || strlen(name) >= HOST_BYTES) {
        return;
    }

    const int64_t entered_by = service_clock() + within_ms;
    struct mail_domain **found = tfind(&name, &site->tree, compare_names);
    struct mail_domain *domain = found != NULL ? *found : add_domain(service, site, name);
    if (domain == NULL) {
        return;
    }
    if (found != NULL) {
        if (domain->entered_by >= entered_by) {
            return;
        }
        unlink_domain(site, domain);
    }

    /* Add a tick, so that further mail within that time needs no update. */
    domain->entered_by = entered_by + TICK_MS;
    domain->serial = ++service->last_id;
    link_as_newest_domain(site, domain);
}

static bool domain_is_closed_for_queue(slotshare *handle, const struct ready_queue *queue,
                                       const char *domain) {
    return site_all_hosts_are_closed(handle,
                                     &(struct slotshare_connection){.binding = queue->binding,
                                                                    .domain = domain,
                                                                    .host = queue->site->name},
                                     EXHAUSTED_MS);
}

/* Is a domain closed whichever source KumoMTA chooses? A section for a binding or a host can
 * replace that of the domain, so each queue is asked, too. */
static bool domain_is_closed(slotshare *handle, const struct site *site, const char *domain) {
    if (site->queues == NULL) {
        return false;
    }
    if (!site_all_hosts_are_closed(handle, &(struct slotshare_connection){.domain = domain},
                                   EXHAUSTED_MS)) {
        return false;
    }

    for (const struct ready_queue *queue = site->queues; queue != NULL; queue = queue->next) {
        if (!domain_is_closed_for_queue(handle, queue, domain)) {
            return false;
        }
    }
    return true;
}

/* Return the newest domain that is not closed. NULL: there is none, or the search has given up
 * after more than COUNTED_MAX closed ones. */
static const struct mail_domain *find_newest_open_domain(slotshare *handle,
                                                         const struct site *site) {
    int closed_count = 0;

    for (const struct mail_domain *domain = site->newest; domain != NULL; domain = domain->older) {
        if (!domain_is_closed(handle, site, domain->name)) {
            return domain;
        }
        if (closed_count >= COUNTED_MAX) {
            break;
        }
        closed_count++;
    }
    return NULL;
}

void ready_queue_note_domain(struct service *service, const char *site, const char *domain) {
    enum { MEMOIZED_MS = 10000 }; /* the Lua module does not repeat the request for so long */
    const struct name_entry *entry = site_domains_find_or_add_entry(service, site);
    if (entry != NULL) {
        site_domains_record_mail(service, entry->site, domain, MEMOIZED_MS + ENTER_MS);
    }
}

/* The mail of a closed domain is kept out only if the site has an open domain, too. Otherwise it
 * blocks nothing, and waits in the ready queue, where it costs nothing. */
bool ready_queue_try_admit_mail(struct service *service, const char *site, const char *domain) {
    const struct name_entry *entry = site_domains_find_or_add_entry(service, site);
    slotshare *handle = service->segment.handle;
    if (entry == NULL) {
        return true;
    }

    entry->site->is_announced = true;
    if (handle != NULL && domain_is_closed(handle, entry->site, domain) &&
        find_newest_open_domain(handle, entry->site) != NULL) {
        return false;
    }

    site_domains_record_mail(service, entry->site, domain, ENTER_MS);
    return true;
}

/* ---- the domains that a queue counts for ---- */

/* Unlink and free the counted domain that `link` points to. */
static void stop_counting_domain(struct site_domain **link) {
    struct site_domain *domain = *link;
    *link = domain->next;
    free(domain);
}

/* Where a search of a queue's counted domains has ended. */
struct counted_search {
    struct site_domain **link;         /* points to the domain, or is the NULL link at the end */
    struct site_domain **highest_link; /* points to the passed domain with the highest limit */
    unsigned passed;                   /* the number of domains before `link` */
};

static void search_counted_domains(struct ready_queue *queue, const struct mail_domain *wanted,
                                   struct counted_search *out) {
    out->link = &queue->counted;
    out->highest_link = out->link;
    out->passed = 0;

    while (*out->link != NULL && strcasecmp((*out->link)->name, wanted->name) != 0) {
        if ((*out->link)->limit > (*out->highest_link)->limit) {
            out->highest_link = out->link;
        }
        out->passed++;
        out->link = &(*out->link)->next;
    }
}

/* Has the search passed a full list without finding its domain? */
static bool found_list_full(const struct counted_search *search) {
    return search->passed == COUNTED_MAX;
}

/* Add a domain that a search has not found. In a full list, it displaces the domain with the
 * highest limit, if its own is lower. @return NULL: it was not added */
static struct site_domain *add_counted_domain(struct service *service, struct ready_queue *queue,
                                              const struct counted_search *search,
                                              const struct mail_domain *mail, int limit) {
    if (search->passed >= COUNTED_MAX && limit >= (*search->highest_link)->limit) {
        return NULL;
    }
    struct site_domain *added = calloc(1, sizeof *added + strlen(mail->name) + 1);
    if (added == NULL) {
        return NULL;
    }

    memcpy(added->name, mail->name, strlen(mail->name));
    *search->link = added;
    make_slots_stale(service, queue);
    if (found_list_full(search)) {
        stop_counting_domain(search->highest_link);
    }
    return added;
}

/* If a domain has a limit, add it to the counted domains of a queue, or update it there.
 * @param hosts  the hosts of the site, as site_acquire() takes them */
static void count_domain_if_limited(struct service *service, struct ready_queue *queue,
                                    const char *hosts, const struct mail_domain *mail) {
    bool has_rate = false;
    const struct slotshare_connection to = {
        .binding = queue->binding, .domain = mail->name, .host = hosts};
    if (strcasecmp(mail->name, queue->domain) == 0) { /* each connection counts for it anyway */
        return;
    }
    const int limit = site_lowest_domain_limit(service->segment.handle, &to, &has_rate);
    if (limit < 0) { /* SLOTSHARE_UNLIMITED */
        return;
    }

    struct counted_search search;
    search_counted_domains(queue, mail, &search);
    struct site_domain *counted = *search.link;
    if (found_list_full(&search)) {
        queue->has_uncounted = true;
    }

    if (counted == NULL) {
        counted = add_counted_domain(service, queue, &search, mail, limit);
    }
    if (counted == NULL) {
        return;
    }

    counted->limit = limit;
    counted->has_rate = has_rate;
    counted->until = mail->entered_by;
}

/* Examine the domains that have had mail since the last call, and all if limits have changed. */
static void count_newly_limited_domains(struct service *service, struct ready_queue *queue,
                                        const struct lease_name *name) {
    const struct mail_domain *newest = queue->site->newest;
    const uint64_t limits_generation = site_limits_generation(service->segment.handle, &name->to);
    if (limits_generation != queue->limits_generation ||
        service->segment.generation != queue->segment_generation) {
        queue->limits_generation = limits_generation;
        queue->segment_generation = service->segment.generation;
        reset_examined_domains(queue);
    }

    for (const struct mail_domain *mail = newest; mail != NULL; mail = mail->older) {
        if (mail->serial <= queue->examined_serial || mail->entered_by <= queue->drained_up_to) {
            break;
        }
        count_domain_if_limited(service, queue, name->to.host, mail);
    }
    queue->examined_serial = newest != NULL ? newest->serial : 0;
}

/* May the counted domain at `link` be dropped? Its mail must have left the queue. Even then, an
 * open domain stays for KEEP_MS, because adding it again would end all connections. */
static bool may_stop_counting(slotshare *handle, const struct ready_queue *queue,
                              struct site_domain *const *link) {
    if ((*link)->until > queue->drained_up_to) {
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
        if (queue->has_uncounted) { /* a domain that was left out has room now */
            reset_examined_domains(queue);
        }
        queue->has_uncounted = false;
    }
}

static bool any_counted_domain_is_closed(slotshare *handle, const struct site *site,
                                         const struct site_domain *counted) {
    for (const struct site_domain *domain = counted; domain != NULL; domain = domain->next) {
        if (domain_is_closed(handle, site, domain->name)) {
            return true;
        }
    }
    return false;
}

/* Plan a flush if a closed domain blocks the mail of an open one. If the closed one is the queue's
 * own, the open one replaces it. */
static void plan_flush_if_closed_domain_blocks(slotshare *handle, struct ready_queue *queue) {
    const struct site *site = queue->site;
    if (!queue->can_flush || !site->is_announced || queue->state == FLUSHING) {
        return;
    }

    const bool is_own_closed = domain_is_closed(handle, site, queue->domain);
    if (!is_own_closed && !any_counted_domain_is_closed(handle, site, queue->counted)) {
        return;
    }

    const struct mail_domain *open = find_newest_open_domain(handle, site);
    if (open == NULL || open->entered_by <= queue->drained_up_to) {
        return; /* no other mail is in the queue */
    }

    plan_flush(queue);
    if (is_own_closed) {
        set_own_domain(queue, open->name);
    }
}

/* Warn if the limit of one domain holds back the mail of another one. */
static void warn_if_domain_blocks_others(struct name_entry *site_entry,
                                         const struct ready_queue *queue) {
    const struct site_domain *other = queue->counted;
    while (other != NULL && (other->limit == 0 || strcasecmp(other->name, queue->domain) == 0)) {
        other = other->next;
    }

    if (other != NULL && has_own_domain(queue) && service_clock() >= site_entry->quiet_until) {
        site_entry->quiet_until = service_clock() + KEEP_MS;
        service_log(
            "%s and %s have the same MX hosts, and KumoMTA sends their mail through the same "
            "connections. So all connections to %.300s count for the limit of %s; limit "
            "the hosts instead",
            queue->domain, other->name, queue->site->name, other->name);
    }
}

/* ---- queues ---- */

/* Return the note that this kumod has started after the service. NULL: there is none.
 * @param add  add the note if it is missing */
static struct name_entry *find_kumod_start_entry(struct service *service, pid_t pid, bool add) {
    enum { NAME_BYTES = 32 };
    char name[NAME_BYTES];
    (void)snprintf(name, sizeof name, INTERNAL_NAME_PREFIX "start %d", pid);

    if (add) {
        return names_find_or_add(service, name);
    }
    return *names_find_link(service, name);
}

/* The sweep of names keeps every entry until its `quiet_until`. A note logs nothing, so that is its
 * lifetime. */
static void keep_note_until(struct name_entry *note, int64_t until) {
    note->quiet_until = until;
}

void ready_queue_note_kumod_start(struct service *service, pid_t pid) {
    struct name_entry *start = find_kumod_start_entry(service, pid, /* add = */ true);
    if (start != NULL) {
        keep_note_until(start, service->started_at + RESTART_MS);
    }
}

/* Can a queue that is new to this service contain mail that was announced to an earlier one? That
 * matters only if the queue can be flushed. */
static bool may_contain_unknown_mail(struct service *service, pid_t pid,
                                     const struct lease_name *name) {
    return name->idle_s > 0 && service_clock() < service->started_at + RESTART_MS &&
           find_kumod_start_entry(service, pid, /* add = */ false) == NULL;
}

/* Return the queue of this kumod for the lease's binding. A queue counts towards NAMES_MAX.
 * @return NULL: there is no room for another one */
static struct ready_queue *find_or_add_queue(struct service *service, struct site *site, pid_t pid,
                                             const struct lease_name *name) {
    const char *binding = name->to.binding != NULL ? name->to.binding : "";
    for (struct ready_queue *known = site->queues; known != NULL; known = known->next) {
        if (known->pid == pid && strcmp(known->binding, binding) == 0) {
            return known;
        }
    }

    if (service->kumomta->name_entry_count >= NAMES_MAX) {
        return NULL;
    }
    struct ready_queue *queue = calloc(1, sizeof *queue);
    if (queue == NULL) {
        return NULL;
    }

    const bool has_unknown_mail = may_contain_unknown_mail(service, pid, name);
    *queue = (struct ready_queue){.next = site->queues,
                                  .site = site,
                                  .pid = pid,
                                  .state = has_unknown_mail ? FLUSH_DUE : FLOWING,
                                  .drained_up_to = INT64_MIN,
                                  .active_until = INT64_MIN,
                                  .sent_since = service_clock()};
    (void)snprintf(queue->binding, sizeof queue->binding, "%s", binding);
    site->queues = queue;
    service->kumomta->name_entry_count++;
    return queue;
}

static bool is_connection_of_queue(const struct lease *lease, const struct ready_queue *queue) {
    return !lease_is_over(lease) && lease->process->pid == queue->pid;
}

/* @param leases  those with the queue's name, of all kumod processes */
static int count_connections(const struct ready_queue *queue, const struct lease *leases) {
    int count = 0;

    for (const struct lease *lease = leases; lease != NULL; lease = lease->next) {
        if (is_connection_of_queue(lease, queue)) {
            count++;
        }
    }
    return count;
}

/* Count the connections whose slots were acquired for an earlier version of the queue. */
static int count_stale_connections(const struct ready_queue *queue, const struct lease *leases) {
    int count = 0;

    for (const struct lease *lease = leases; lease != NULL; lease = lease->next) {
        if (is_connection_of_queue(lease, queue) && lease->slots.domains != queue->version) {
            count++;
        }
    }
    return count;
}

/* Give the connections of a queue the domain that its lease names. A queue that can be flushed, and
 * whose mail is announced, keeps its domain: only plan_flush_if_closed_domain_blocks() changes
 * that. */
static void adopt_domain_of_lease(struct ready_queue *queue, const struct lease_name *name) {
    if (has_own_domain(queue) && queue->can_flush && queue->site->is_announced) {
        return;
    }

    const char *domain = name->to.domain != NULL ? name->to.domain : "";
    if (strncmp(queue->domain, domain, sizeof queue->domain - 1) != 0) {
        set_own_domain(queue, domain);
    }
}

/* A queue that has been silent is probably empty. But other limits of KumoMTA can stop it, too,
 * so only mail that is older than KEEP_MS is taken to be gone. */
static void reset_if_idle(struct ready_queue *queue, const struct lease *leases, int64_t now) {
    if (now > queue->active_until && count_connections(queue, leases) == 0) {
        note_drained_up_to(queue, now - KEEP_MS);
        clear_own_domain(queue);
    }
}

/* A flush is complete when the last connection has ended, because each can hold messages. */
static bool flush_is_complete(const struct ready_queue *queue, const struct lease *leases) {
    return queue->state == FLUSHING && count_connections(queue, leases) == 0;
}

static bool review_is_due(const struct ready_queue *queue, int64_t now) {
    return queue->reviewed_at == REVIEW_AT_ONCE || now >= queue->reviewed_at + TICK_MS;
}

/* Drop the domains whose mail has left, and act on those that block others. The counted domains
 * must be up to date before the call, and are so after it. */
static void review_domains(struct service *service, slotshare *handle,
                           struct name_entry *site_entry, struct ready_queue *queue,
                           const struct lease_name *name) {
    prune_domains(handle, queue);
    plan_flush_if_closed_domain_blocks(handle, queue);

    /* The first step can make room for a domain, and the second can replace the own domain. */
    count_newly_limited_domains(service, queue, name);
    warn_if_domain_blocks_others(site_entry, queue);
}

struct ready_queue *ready_queue_find_and_update(struct service *service, pid_t pid,
                                                const struct lease_name *name,
                                                const struct lease *leases, int64_t silent_ms) {
    const int64_t now = service_clock();
    slotshare *handle = service->segment.handle;
    struct name_entry *site_entry = site_domains_find_or_add_entry(service, name->site);
    if (site_entry == NULL) {
        return NULL;
    }
    struct ready_queue *queue = find_or_add_queue(service, site_entry->site, pid, name);
    if (queue == NULL) {
        return NULL;
    }

    set_can_flush(queue, name->idle_s > 0);
    queue->capacity = name->capacity;
    reset_if_idle(queue, leases, now);
    queue->active_until = now + silent_ms;

    adopt_domain_of_lease(queue, name);
    if (flush_is_complete(queue, leases)) {
        finish_flush(service, queue);
    }
    if (handle == NULL) {
        return queue;
    }

    count_newly_limited_domains(service, queue, name);
    if (review_is_due(queue, now)) {
        queue->reviewed_at = now;
        review_domains(service, handle, site_entry, queue, name);
    }
    return queue;
}

int ready_queue_acquire_slots(struct service *service, const struct ready_queue *queue,
                              const struct lease_name *name, int wanted, struct site_slots *out) {
    struct slotshare_connection to = name->to;
    if (queue == NULL) {
        return site_acquire(service->segment.handle, &to, name->skip, /* others = */ NULL, wanted,
                            out);
    }

    if (queue->state == FLUSHING) {
        return SLOTSHARE_FULL;
    }
    /* Flush only when the Lua module has noticed this service, and will announce the mail again. */
    if (queue->state == FLUSH_DUE && service_clock() < service->started_at + NOTICE_MS) {
        return SLOTSHARE_FULL;
    }

    to.domain = has_own_domain(queue) ? queue->domain : NULL;
    out->domains = queue->version;

    /* A connection that flushes the queue carries no mail. */
    const struct site_domain *others = queue->state == FLOWING ? queue->counted : NULL;
    return site_acquire(service->segment.handle, &to, name->skip, others, wanted, out);
}

bool ready_queue_is_covered_by_slots(const struct ready_queue *queue,
                                     const struct site_slots *slots) {
    return queue == NULL || (queue->state != FLUSHING && slots->domains == queue->version);
}

/* Can a connection with stale slots break the limit of a counted domain? Refusing to extend its
 * lease is not enough, because an idle connection takes its next message without asking for that.
 */
static bool stale_connections_may_exceed_limit(const struct ready_queue *queue,
                                               const struct lease *leases) {
    if (count_stale_connections(queue, leases) <= 0) {
        return false;
    }

    bool exceeds_limit = false;
    for (const struct site_domain *domain = queue->counted; domain != NULL; domain = domain->next) {
        if (!exceeds_limit) {
            exceeds_limit = domain->has_rate || count_connections(queue, leases) > domain->limit;
        }
    }
    return exceeds_limit;
}

bool ready_queue_flush_if_due(struct service *service, struct ready_queue *queue,
                              const struct lease *leases) {
    if (queue == NULL || !queue->can_flush) {
        return false;
    }

    const bool exceeds_limit = stale_connections_may_exceed_limit(queue, leases);
    if (queue->state == FLUSH_DUE || (queue->state == FLOWING && exceeds_limit)) {
        begin_flush(service, queue);
    }
    return queue->state == FLUSHING;
}

/* If this replaces the own domain, the next ready_queue_find_and_update() examines the old one. */
bool ready_queue_flush_if_due_after_refusal(struct service *service, struct ready_queue *queue,
                                            const struct lease *leases) {
    if (queue != NULL && service->segment.handle != NULL) {
        plan_flush_if_closed_domain_blocks(service->segment.handle, queue);
    }
    return ready_queue_flush_if_due(service, queue, leases);
}

/* When more messages have left than the queue and its connections can hold, all that had entered
 * before the count began are gone. */
void ready_queue_note_sent(struct ready_queue *queue, const struct lease *leases) {
    if (queue == NULL) {
        return;
    }
    queue->sent_count++;
    if (queue->sent_count <= queue->capacity) {
        return;
    }

    if (queue->sent_count > queue->capacity + count_connections(queue, leases)) {
        note_drained_up_to(queue, queue->sent_since);
        queue->sent_since = service_clock();
        queue->sent_count = 0;
    }
}

static void free_queue(struct service *service, struct ready_queue *queue) {
    while (queue->counted != NULL) {
        stop_counting_domain(&queue->counted);
    }
    service->kumomta->name_entry_count--;
    free(queue);
}

void ready_queue_expire_old_entries(struct service *service, struct name_entry *entry) {
    struct site *site = entry->site;
    int64_t forget_up_to = service_clock() - KEEP_MS;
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
                forget_up_to = MIN(queue->drained_up_to, forget_up_to);
            }
            link = &queue->next;
        } else {
            *link = queue->next;
            free_queue(service, queue);
        }
    }

    while (site->oldest != NULL && site->oldest->entered_by <= forget_up_to) {
        site_domains_forget_oldest(service, site);
    }

    if (site->queues == NULL && site->oldest == NULL) {
        free(site);
        entry->site = NULL;
    }
}
