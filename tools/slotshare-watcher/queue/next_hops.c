/* SPDX-License-Identifier: MIT */
/*
 * Pause the watcher's retries for a next hop that refuses sessions.
 *
 * After a few failures in a row, Postfix suspends a next hop for minimal_backoff_time. But each
 * `postqueue -i` lifts that suspension, for all next hops of its message, so a receiver that has
 * blocked us would get one connection for each waiting message. The watcher therefore counts the
 * same failures, as smtp(8) reports them to the queue manager, and pauses for the same time.
 *
 * Losing an entry costs only a few connections, so the table is direct-mapped.
 */
#include "tools/slotshare-watcher/base/events.h"
#include "tools/slotshare-watcher/base/settings.h"
#include "tools/slotshare-watcher/queue/queue.h"

enum {
    ROWS = 8192,
    FAILURES_MAX = 5 /* Postfix's default for initial_destination_concurrency */
};

static struct failing_hop {
    uint64_t id;
    unsigned failures; /* the number of failures in a row */
    int64_t failed_at; /* when the last one happened */
} rows[ROWS];

uint64_t next_hop_id(const char *service, const char *domain) {
    return limits_hash_name(service) * 3 + limits_hash_name(domain);
}

void next_hops_note_outcome(uint64_t id, enum outcome outcome) {
    struct failing_hop *row = &rows[id % ROWS];
    if (outcome == OUTCOME_FAILED) {
        *row = (struct failing_hop){id, row->id == id ? row->failures + 1 : 1, now};
    } else if (outcome == OUTCOME_SERVED && row->id == id) {
        row->failures = 0;
    }
}

bool next_hop_is_paused(uint64_t id) {
    const struct failing_hop *row = &rows[id % ROWS];
    return row->id == id && row->failures >= FAILURES_MAX &&
           now - row->failed_at < settings->backoff_ms;
}
