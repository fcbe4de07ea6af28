/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The history of each limit, hour by hour for a week: this host's admitted and refused connections,
 * the longest wait, and how long the limit was full or delayed mail on any node that the list of
 * problems names. No limit depends on it.
 *
 * The bridge's sampler adds a sample every few seconds. Memory is bounded: beyond HISTORY_COUNTERS
 * limits, it keeps those that delayed the most mail in the week, and then those with the most
 * connections. Unlimited counters get the remaining places. The history is stored every five
 * minutes, and when the bridge exits. Thread-safe.
 */
#include <jansson.h>
#include <stdint.h>

#include <slotshare/stat.h>

#include "shm/monitor/health/list.h"

enum { HISTORY_HOURS = 168, HISTORY_COUNTERS = 1000, HISTORY_SAMPLE_MS = 5000 };

struct history;

/** How the history is stored across restarts of the bridge. */
struct history_storage {
    /** What was stored last, which is not trusted; NULL: nothing. Only history_open() reads it. */
    const char *text;
    void (*store)(void *arg, const char *text); /**< called on any thread, but on one at a time */
    void *arg;
    /** Besides the totals, keep the history of each sender's counter, although that names a login.
     */
    bool records_senders;
};

/** Continue the stored history. @return NULL: out of memory */
struct history *history_open(struct history_storage storage);

/** Add a sample: begin it, pass each counter of the segment, and end it. Readers wait meanwhile.
 * @param cluster  the problems of all nodes, which say for which limits mail waits elsewhere */
void history_lock_and_begin_sample(struct history *history, const struct problem_list *cluster);
void history_sample_counter(struct history *history, const struct slotshare_counter_stat *stat);
void history_end_sample_and_unlock(struct history *history, slotshare *segment);

/** Store the hours now. NULL: do nothing */
void history_store(struct history *history);

/**
 * Convert the last hours to JSON: {"since": S, "counters": [{"name", "limit", "sent", "refused",
 * "longest_wait_ms", "full_s"}, ...]}, the most refused first. S is the beginning of the first
 * hour, or of the first sample if that is later, in seconds since 1970.
 * @param hours    1 to HISTORY_HOURS, with the current one
 * @param counter  add "hours" to it: an array of the same by hour, the oldest first, with "at"; ""
 *                 or NULL: all counters, without that
 * @return a new object; NULL: out of memory, or `history` is NULL
 */
json_t *history_json(struct history *history, unsigned hours, const char *counter);

/* For history_sample.c, and for tests with a clock of their own. */

void history_close(struct history *history);

/** Write the hours of all limits. @return free() it; NULL: out of memory */
char *history_serialize(struct history *history);

/** Begin a sample. Then call history_add() for each counter. */
void history_begin_sample(struct history *history, uint64_t now_s);
void history_add(struct history *history, const struct slotshare_counter_stat *stat);

/** Add that mail waits on another node, for a limit that has no counter in this segment. */
void history_add_wait(struct history *history, const char *counter, int limit, int64_t longest_ms);
