/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The state of a ready queue of KumoMTA (redis_ready_queue.h), and its changes.
 *
 * - The connections of a queue take slots for its own domain, and for its "counted" domains: all
 *   others with a limit whose mail the queue can still contain.
 * - A domain's mail has left a queue once its `entered_by` is not after the queue's
 *   `drained_up_to`.
 * - Slots record the queue's `version`, and are stale when that has changed. It changes when a
 *   counted domain is added, when the site's hosts get other limits, and when a flush begins or
 *   ends. It stays when a counted domain is dropped, and when the own domain changes, which affects
 *   only slots that are acquired later.
 *
 *     from                to         by                 when
 *     (a new queue)       FLUSH_DUE  find_or_add_queue  it can contain unknown mail; else FLOWING
 *     FLOWING             FLUSH_DUE  plan_flush         a closed domain blocks another one
 *     FLUSH_DUE           FLUSHING   begin_flush        the next message is checked
 *     FLOWING             FLUSHING   begin_flush        stale connections can exceed a limit
 *     FLUSHING            FLOWING    finish_flush       its last connection has ended
 *     any                 FLOWING    set_can_flush      its lease names no idle_timeout
 */
#include <stdio.h>

#include "base/macros.h"
#include "tools/adapters/socket/kumomta/redis_site_domains.h"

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

    uint64_t hosts_hash;    /* from site_hash_limits_of_hosts() */
    uint64_t hosts_version; /* slots of an earlier version were acquired under another hash */

    int64_t drained_up_to; /* all messages that had entered by this time have left */
    int64_t active_until;  /* without a request until then, it counts as idle */
    int64_t flushed_at;    /* when its last flush began */
    int64_t reviewed_at;   /* the last review_domains(), or REVIEW_AT_ONCE */
    int64_t sent_since;    /* when `sent_count` was last 0 */
    int64_t sent_count;    /* messages that have left it since then */
};

/* Let the next count_newly_limited_domains() examine all domains of the site. */
static inline void reset_examined_domains(struct ready_queue *queue) {
    queue->examined_serial = 0;
}

static inline void make_slots_stale(struct service *service, struct ready_queue *queue) {
    queue->version = ++service->last_id;
}

static inline void note_drained_up_to(struct ready_queue *queue, int64_t when) {
    queue->drained_up_to = MAX(when, queue->drained_up_to);
}

static inline bool has_own_domain(const struct ready_queue *queue) {
    return queue->domain[0] != '\0';
}

/* An examination skips the own domain, so the previous one has yet to be examined. */
static inline void set_own_domain(struct ready_queue *queue, const char *domain) {
    (void)snprintf(queue->domain, sizeof queue->domain, "%s", domain);
    reset_examined_domains(queue);
}

/* Let the next adopt_domain_of_lease() choose the own domain. */
static inline void clear_own_domain(struct ready_queue *queue) {
    queue->domain[0] = '\0';
}

static inline void set_can_flush(struct ready_queue *queue, bool can_flush) {
    queue->can_flush = can_flush;
    if (!queue->can_flush) {
        queue->state = FLOWING;
    }
}

static inline void plan_flush(struct ready_queue *queue) {
    queue->state = FLUSH_DUE;
}

static inline void begin_flush(struct service *service, struct ready_queue *queue) {
    queue->state = FLUSHING;
    queue->flushed_at = service_clock();
    make_slots_stale(service, queue);
}

static inline void finish_flush(struct service *service, struct ready_queue *queue) {
    note_drained_up_to(queue, queue->flushed_at);
    queue->state = FLOWING;
    make_slots_stale(service, queue);
    queue->reviewed_at = REVIEW_AT_ONCE;
}
