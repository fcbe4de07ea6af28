/* SPDX-License-Identifier: MIT */
/*
 * Convert the history of limits (history.c) to JSON for the status page, as history.h describes it.
 *
 * A *series* is the history of one counter. It has a ring with the hours of a week, which are
 * numbered from 1970.
 */
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "bridge/web/history_state.h"
#include "shm/util/text.h"

static json_t *hour_json(const struct hour *hour) {
    /* clang-format off */
    return json_pack("{s:I, s:I, s:I, s:I}",
                     "sent", (json_int_t)hour->sent,
                     "refused", (json_int_t)hour->refused,
                     "longest_wait_ms", (json_int_t)hour->longest_wait_ms,
                     "full_s", (json_int_t)hour->full_s);
    /* clang-format on */
}

/* Add up the hours from `first` to `last`.
 * @param by_hour  an array that gets each of them, or NULL */
static struct hour sum_hourly_history(const struct series *series, uint64_t first, uint64_t last,
                                      json_t *by_hour) {
    struct hour sum = {0};

    for (uint64_t i = first; i <= last; i++) {
        const struct hour *hour = &series->hour[i % HISTORY_HOURS];
        sum.sent += hour->sent;
        sum.refused += hour->refused;
        sum.full_s += hour->full_s;
        sum.longest_wait_ms = MAX(hour->longest_wait_ms, sum.longest_wait_ms);

        if (by_hour != NULL) {
            json_t *item = hour_json(hour);
            (void)json_object_set_new(item, "at", json_integer((json_int_t)i * HOUR_S));
            (void)json_array_append_new(by_hour, item);
        }
    }
    return sum;
}

/* A series, and the sum of the hours that were asked for. */
struct series_sum {
    const struct series *series;
    struct hour hour;
};

/* Sort in descending order: by refusals, then by the time at the limit, then by connections. */
static int compare_by_refusals(const void *left, const void *right) {
    const struct hour *a = &((const struct series_sum *)left)->hour;
    const struct hour *b = &((const struct series_sum *)right)->hour;

    if (a->refused != b->refused) {
        return a->refused < b->refused ? 1 : -1;
    }
    if (a->full_s != b->full_s) {
        return a->full_s < b->full_s ? 1 : -1;
    }
    return (a->sent < b->sent) - (a->sent > b->sent);
}

/* Add up the hours from `first` to `last` of each series that has a limit.
 * @param only_name  only of the series with this name; NULL: of all
 * @param by_hour    as in sum_hourly_history()
 * @return the number of entries in `sums` */
static size_t sum_series(const struct history *history, const char *only_name, uint64_t first,
                         uint64_t last, json_t *by_hour, struct series_sum *sums) {
    size_t count = 0;

    for (size_t i = 0; i < history->series_count; i++) {
        if (history->series[i]->limit < 0) {
            continue;
        }
        if (only_name == NULL || strcmp(history->series[i]->name, only_name) == 0) {
            sums[count].series = history->series[i];
            sums[count].hour = sum_hourly_history(history->series[i], first, last, by_hour);
            count++;
        }
    }
    return count;
}

json_t *history_json(struct history *history, unsigned hours, const char *counter) {
    if (history == NULL) {
        return NULL;
    }
    struct series_sum *sums = calloc(HISTORY_COUNTERS, sizeof *sums);
    if (sums == NULL) {
        return NULL;
    }

    const bool is_single = counter != NULL && *counter != '\0';
    json_t *list = json_array();
    json_t *by_hour = is_single ? json_array() : NULL;

    (void)pthread_mutex_lock(&history->lock);
    const uint64_t last = present_hour(history);
    const uint64_t first_wanted = last >= hours ? last - hours + 1 : 0;
    const uint64_t first = MAX(first_wanted, history->first_s / HOUR_S);

    const size_t count =
        sum_series(history, is_single ? counter : NULL, first, last, by_hour, sums);
    qsort(sums, count, sizeof *sums, compare_by_refusals);

    for (size_t i = 0; i < count; i++) {
        json_t *item = hour_json(&sums[i].hour);
        (void)json_object_set_new(item, "name", text_to_json_string(sums[i].series->name));
        (void)json_object_set_new(item, "limit", json_integer(sums[i].series->limit));
        if (is_single) {
            (void)json_object_set(item, "hours", by_hour);
        }
        (void)json_array_append_new(list, item);
    }
    const uint64_t since = MAX(history->first_s, first * HOUR_S);
    (void)pthread_mutex_unlock(&history->lock);

    free(sums);
    json_decref(by_hour);
    return json_pack("{s:I, s:o}", "since", (json_int_t)since, "counters", list);
}
