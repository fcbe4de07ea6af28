/* SPDX-License-Identifier: MIT */
#pragma once
/** The last hour of the table of mail (shm/monitor/mail/table.h), for the charts of the status
 * page. It is only in memory. Not thread-safe. */
#include <jansson.h>
#include <stdint.h>

enum { MAIL_HISTORY_POINTS = 240, MAIL_HISTORY_INTERVAL_MS = 15000 };

/** Zero it before its first use. */
struct mail_history {
    json_t *point[MAIL_HISTORY_POINTS]; /**< a ring of {LIMIT: [FIGURE...]}; NULL: no reading */
    int64_t last;                       /**< the number of the latest interval */
};

/** Store a table as the reading of the present interval. now_ms: of a monotonic clock */
void mail_history_add(struct mail_history *history, const json_t *table, int64_t now_ms);

/**
 * Convert the readings of the limits of a table: {"interval_ms": N, "limits": [{"name",
 * "queued": [...], "sent_per_minute": [...], "deferred_per_minute": [...],
 * "rejected_per_minute": [...]}]}. They start with the oldest; null: none.
 * @return a new object, which can lack parts if memory is short; NULL: out of memory
 */
json_t *mail_history_json(const struct mail_history *history, const json_t *table);
