/* SPDX-License-Identifier: MIT */
/*
 * Pause the watcher's retries for a next hop that refuses sessions.
 *
 * After a few failures in a row, Postfix suspends a next hop for minimal_backoff_time. But each
 * `postqueue -i` lifts that suspension, for all next hops of its message, so a receiver that has
 * blocked us would get one connection for each waiting message. The watcher therefore counts the
 * same failures, as smtp(8) reports them to the queue manager, and pauses for the same time.
 *
 * A receiver that limits the connections in a minute looks the same. So a pause ends early, a
 * minute after the last session that the next hop has accepted. If the next hop fails again after
 * that minute, the pause lasts its whole time.
 *
 * Losing an entry costs only a few connections, so a full table drops its oldest one.
 */
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"
#include "tools/adapters/postfix/watcher/queue/table.h"

enum {
    HOPS_MAX = 8192,
    WINDOW_MS = 60000, /* the default of anvil_rate_time_unit */
    FAILURES_MAX = 5   /* Postfix's default for initial_destination_concurrency */
};

struct hop {
    struct keyed keyed;     /* by next_hop_id() */
    unsigned failures;      /* the number of failures in a row */
    int64_t failed_at;      /* when the last one happened */
    int64_t window_ends_at; /* WINDOW_MS after its last session; 0: it has had none */
};
static struct table hops;

uint64_t next_hop_id(const char *service, const char *domain) {
    /* The factor makes the order of the two hashes matter. */
    return limits_hash_name(service) * 3 + limits_hash_name(domain);
}

void next_hops_note_outcome(uint64_t id, enum outcome outcome) {
    if (outcome != OUTCOME_FAILED && outcome != OUTCOME_SERVED) {
        return; /* the next hop was not tried */
    }

    struct hop *hop = table_find_or_add(&hops, id, sizeof *hop);
    if (hop == NULL) {
        return;
    }

    if (outcome == OUTCOME_SERVED) {
        hop->failures = 0;
        hop->window_ends_at = now + WINDOW_MS;
    } else {
        hop->failures++;
        hop->failed_at = now;
    }

    if (table_count(&hops) > HOPS_MAX) {
        table_delete(&hops, hops.head);
    }
}

bool next_hops_is_paused(uint64_t id) {
    const struct hop *hop = table_find(&hops, id);
    if (hop == NULL || hop->failures < FAILURES_MAX) {
        return false;
    }

    /* Has the receiver's minute ended since the last failure? */
    const bool has_new_window = hop->failed_at < hop->window_ends_at && now >= hop->window_ends_at;
    return !has_new_window && now - hop->failed_at < settings->backoff_ms;
}
