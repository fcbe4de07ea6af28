/* SPDX-License-Identifier: MIT */
/* A retry of deferred mail (backlog.h) takes a while to reach smtp(8), so the retries on their way
 * count as if they had used their limits already. Each limit has a *line* of waiting mail
 * (lanes.h).
 *
 * An entry is made when Postfix is asked to retry the message. It expires after ARRIVAL_MS, unless
 * its delivery begins. Then it lasts until the message is counted, or that delivery ends. */
#include "tools/adapters/postfix/watcher/queue/retries.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/recent.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/queue/backlog.h"
#include "tools/adapters/postfix/watcher/queue/flush.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

enum { HAS_BEGUN = 0 }; /* in place of a time: the delivery of a retry has begun */

/* A message that was given back to Postfix, until it has used its limits. */
struct retry {
    uint64_t key;                        /* backlog_delivery_key() */
    uint64_t service;                    /* the hash of its name */
    uint64_t line[SLOTSHARE_LIMITS_MAX]; /* the line for each of its limits */
    unsigned line_count, recipients;
    int64_t expires_at; /* when it is no longer expected, or HAS_BEGUN */
};

static struct retry retries[RETRIES_MAX];
static size_t retry_count;

size_t retries_count(void) {
    return retry_count;
}

static struct retry *find_retry(uint64_t key) {
    for (size_t i = 0; i < retry_count; i++) {
        if (retries[i].key == key) {
            return &retries[i];
        }
    }
    return NULL;
}

bool retries_contain(const struct deferred *message) {
    return find_retry(message->keyed.key) != NULL;
}

void retries_start(struct deferred *message, const struct route *route) {
    struct retry *retry = &retries[retry_count];
    retry_count++;

    *retry = (struct retry){.key = message->keyed.key,
                            .service = limits_hash_name(route->service),
                            .line_count = route->limits.count,
                            .recipients = message->recipients,
                            .expires_at = now + ARRIVAL_MS};
    for (unsigned i = 0; i < retry->line_count; i++) {
        retry->line[i] = route_line_key(route, &route->limits.bound[i]);
    }

    flush_message(message->queue_id);
    recent_facts_set(RECENT_RETRIED, message->queue_id, /* is_true = */ true);
    backlog_remove(message);
    backlog_expect_more_deferrals(); /* Postfix ignores the retry of a message in delivery */
}

bool backlog_on_delivery_begin(const char *queue_id, const char *service, const char *domain) {
    struct retry *retry = find_retry(backlog_delivery_key(queue_id, service, domain));

    backlog_note_attempt(queue_id, service, domain);
    if (retry != NULL) {
        retry->expires_at = HAS_BEGUN;
    }
    return retry != NULL;
}

void backlog_on_retry_end(const char *queue_id, const char *service, const char *domain) {
    struct retry *retry = find_retry(backlog_delivery_key(queue_id, service, domain));
    if (retry != NULL && retry->expires_at == HAS_BEGUN) {
        retry_count--;
        *retry = retries[retry_count];
    }
}

void retries_forget_lost(void) {
    /* The last entry fills each gap, so go backwards. */
    size_t i = retry_count;
    while (i > 0) {
        i--;
        if (retries[i].expires_at != HAS_BEGUN && now >= retries[i].expires_at) {
            retry_count--;
            retries[i] = retries[retry_count];
        }
    }
}

struct ahead retries_count_in_line(uint64_t line_key, const struct bound *bound) {
    struct ahead ahead = {0};
    for (const struct retry *retry = retries; retry < retries + retry_count; retry++) {
        for (unsigned i = 0; i < retry->line_count; i++) {
            if (retry->line[i] != line_key) {
                continue;
            }

            const int cost = bound_cost_of_message(bound, retry->recipients);
            ahead.weight += cost;
            if (retry->expires_at != HAS_BEGUN) {
                ahead.unreserved += cost;
            }
            ahead.count++;
        }
    }
    return ahead;
}

unsigned retries_count_of_service(const char *service) {
    const uint64_t hash = limits_hash_name(service);
    unsigned count = 0;
    for (size_t i = 0; i < retry_count; i++) {
        if (retries[i].service == hash) {
            count++;
        }
    }
    return count;
}

bool retries_service_has_room(const char *service) {
    const unsigned count = retries_count_of_service(service);
    return count == 0 || count < settings_find_service(service)->processes / ALL_RETRIES_DIVISOR;
}
