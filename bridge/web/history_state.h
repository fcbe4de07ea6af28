/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The state of the history of limits, which history.c, history_text.c and history_json.c share. A
 * *series* is the history of one counter. history.c explains samples and scores.
 */
#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/time_units.h"
#include "bridge/web/history.h"

enum { NEVER_USED = 0 }; /* in series.used_hour: before any real hour */

/* The running totals of a counter, or their increase. */
struct totals {
    uint64_t takes, refusals;
};

/* What one limit did in one hour. */
struct hour {
    uint32_t sent, refused; /* connections of this host */
    uint32_t longest_wait_ms;
    uint32_t full_s; /* for how long the limit was full, or delayed mail */
};

/* The history of one counter, or the total of a limit on senders. */
struct series {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    int limit;            /* the counter's limit; negative: it never had one */
    struct totals totals; /* of its counter at the last sample, for a restart of the bridge */
    uint64_t used_hour;   /* when it was last used or full under a limit, or NEVER_USED */
    uint64_t score;       /* retention_score() of the whole week */
    uint64_t prior_score; /* retention_score() of its counter's totals when it was added */
    uint64_t added_hour;
    bool is_total;        /* it has got the counter of a sender since the bridge has started */
    uint32_t full_sample; /* the last sample that has counted it as full */
    struct hour hour[HISTORY_HOURS]; /* by the number of the hour % HISTORY_HOURS */
};

struct history {
    struct history_storage storage;
    /* Held while the text is made and stored, so that an older text cannot replace a newer one. */
    pthread_mutex_t store_lock;
    pthread_mutex_t lock; /* guards what follows */

    uint64_t first_s, latest_s; /* the times of the first and the latest sample; 0: there is none */
    uint64_t step_s;       /* between the last two samples; 0: they did not follow each other */
    struct series *victim; /* the series to replace next; NULL: not known */
    uint32_t samples;      /* since the bridge has started */

    /* The longest waits on any node, for counters that the present sample has not reached yet. */
    struct cluster_wait {
        char counter[SLOTSHARE_COUNTER_MAX + 1];
        int64_t longest_ms;
    } wait[PROBLEMS_MAX];
    size_t waits;

    size_t series_count;
    struct series *series[HISTORY_COUNTERS]; /* sorted by name; they point into `pool` */
    struct series pool[HISTORY_COUNTERS];    /* the system provides only the memory that is used */

    /* The totals of all counters at the last sample, by their index in the segment. */
    struct seen {
        uint32_t name_hash;
        struct totals totals;
    } * seen;
    size_t seen_count;
};

static inline uint64_t present_hour(const struct history *history) {
    return history->latest_s / HOUR_S;
}

/** Return the series of a counter, or NULL. */
struct series *history_find_series(const struct history *history, const char *name);

/** Add an empty series, if one is free. Name it, and sort the series before the next search. */
bool history_has_free_series(const struct history *history);
struct series *history_take_free_series(struct history *history);
void history_sort_series(struct history *history);
