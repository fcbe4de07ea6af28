/* SPDX-License-Identifier: MIT */
/*
 * Pause the watcher's retries for a next hop that refuses sessions.
 *
 * After a few failures in a row, Postfix suspends a next hop for minimal_backoff_time. But each
 * `postqueue -i` lifts that suspension, for all next hops of its message, so a receiver that has
 * blocked us would get one connection for each waiting message. The watcher therefore counts the
 * same failures, as smtp(8) reports them to the queue manager, and pauses for the same time.
 *
 * Losing an entry costs only a few connections, so a full table drops its oldest one.
 */
#include "tools/lib/service/events.h"
#include "tools/slotshare-watcher/base/settings.h"
#include "tools/slotshare-watcher/queue/queue.h"
#include "tools/slotshare-watcher/queue/table.h"

enum {
    HOPS_MAX = 8192,
    FAILURES_MAX = 5 /* Postfix's default for initial_destination_concurrency */
};

struct failing_hop {
    struct keyed keyed; /* by next_hop_id() */
    unsigned failures;  /* the number of failures in a row */
    int64_t failed_at;  /* when the last one happened */
};
static struct table hops;

uint64_t next_hop_id(const char *service, const char *domain) {
    return limits_hash_name(service) * 3 + limits_hash_name(domain);
}

static void count_failure(uint64_t id) {
    struct failing_hop *hop = table_find_or_add(&hops, id, sizeof *hop);
    if (hop != NULL) {
        hop->failures++;
        hop->failed_at = now;
    }
    if (table_count(&hops) > HOPS_MAX) {
        table_delete(&hops, hops.head);
    }
}

void next_hops_note_outcome(uint64_t id, enum outcome outcome) {
    struct failing_hop *hop = table_find(&hops, id);
    if (outcome == OUTCOME_FAILED) {
        count_failure(id);
    } else if (outcome == OUTCOME_SERVED && hop != NULL) {
        table_delete(&hops, hop);
    }
}

bool next_hop_is_paused(uint64_t id) {
    const struct failing_hop *hop = table_find(&hops, id);
    return hop != NULL && hop->failures >= FAILURES_MAX &&
           now - hop->failed_at < settings->backoff_ms;
}
