/* SPDX-License-Identifier: MIT */
/*
 * Track which domains can have mail in each ready queue of KumoMTA, and decide when to flush a
 * queue. The service cannot look into a queue. It only learns when mail is about to enter one of a
 * site (the mail is "announced"), and when a connection asks to send a message.
 *
 * This file keeps one ready queue for each kumod process, site and binding, and answers for its
 * connections. A site is a set of MX hosts, and has a list of the domains that have had mail
 * (redis_site_domains.c). A queue chooses from these the domains for which its connections take
 * slots (redis_queue_domains.c). redis_queue_state.h has the states of a queue.
 */
#include "tools/adapters/socket/kumomta/redis_ready_queue.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "tools/adapters/socket/kumomta/redis_queue_domains.h"

enum {
    NOTICE_MS = 3000,   /* the Lua module notices a new service within this time */
    RESTART_MS = 120000 /* a queue that is older than the service asks within this time */
};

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

    notice_new_limits(service, queue, name);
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

/* Can a connection with stale slots break the limit of a host or of a counted domain? Refusing to
 * extend its lease is not enough, because an idle connection takes its next message without asking
 * for that. */
static bool stale_connections_may_exceed_limit(const struct ready_queue *queue,
                                               const struct lease *leases) {
    if (count_stale_connections(queue, leases) <= 0) {
        return false;
    }
    for (const struct lease *lease = leases; lease != NULL; lease = lease->next) {
        if (is_connection_of_queue(lease, queue) && lease->slots.domains < queue->hosts_version) {
            return true;
        }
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
