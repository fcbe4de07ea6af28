/* SPDX-License-Identifier: MIT */
/*
 * Store the history of limits (history.c) as text, and continue it after a restart. A *series* is
 * the history of one counter. Its hours are stored, but not its latest samples.
 *
 * Each line is a letter and numbers, separated by single spaces. Other lines are ignored.
 *
 *     w FIRST_S LATEST_S                             the times of the samples
 *     c LIMIT TAKES REFUSALS USED_HOUR NAME          a series that has a limit
 *     h PLACE SENT REFUSED LONGEST_WAIT_MS FULL_S    an hour of that series, unless it is empty
 *
 * PLACE is the index of the hour in its ring.
 */
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "bridge/web/history_state.h"

/* Each kind of line: the letter for the parser, and the format for the writer. */
#define TIMES_LINE 'w'
#define TIMES_FORMAT "w %" PRIu64 " %" PRIu64 "\n"
#define SERIES_LINE 'c'
#define SERIES_FORMAT "c %d %" PRIu64 " %" PRIu64 " %" PRIu64 " %s\n"
#define HOUR_LINE 'h'
#define HOUR_FORMAT "h %u %u %u %u %u\n"

/* The positions of the numbers in each kind of line. */
enum { TIMES_FIRST, TIMES_LATEST };
enum { SERIES_LIMIT, SERIES_TAKES, SERIES_REFUSALS, SERIES_USED_HOUR, SERIES_NUMBERS };
enum { HOUR_PLACE, HOUR_SENT, HOUR_REFUSED, HOUR_LONGEST_WAIT, HOUR_FULL, HOUR_NUMBERS };

static void write_series(FILE *out, const struct series *series) {
    fprintf(out, SERIES_FORMAT, series->limit, series->totals.takes, series->totals.refusals,
            series->used_hour, series->name);

    for (unsigned i = 0; i < HISTORY_HOURS; i++) {
        const struct hour *hour = &series->hour[i];
        if (memcmp(hour, &(struct hour){0}, sizeof *hour) != 0) {
            fprintf(out, HOUR_FORMAT, i, hour->sent, hour->refused, hour->longest_wait_ms,
                    hour->full_s);
        }
    }
}

char *history_serialize(struct history *history) {
    char *text = NULL;
    size_t size = 0;
    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        return NULL;
    }

    (void)pthread_mutex_lock(&history->lock);
    fprintf(out, TIMES_FORMAT, history->first_s, history->latest_s);
    for (size_t i = 0; i < history->series_count; i++) {
        if (history->series[i]->limit >= 0) {
            write_series(out, history->series[i]);
        }
    }
    (void)pthread_mutex_unlock(&history->lock);

    if (fclose(out) != 0) {
        free(text);
        return NULL;
    }
    return text;
}

/* Return the most numbers that a line of this kind has. */
static size_t numbers_in_line(const char *line) {
    return *line == HOUR_LINE ? HOUR_NUMBERS : SERIES_NUMBERS;
}

/* Return true if a space, which precedes each number, is at `rest` and before the line's `end`. */
static bool is_at_separator(const char *rest, const char *end) {
    return rest < end && *rest == ' ';
}

/* Copy the name of a "c" line, which is after the space at `rest`, and ends at `end`. */
static void restore_name(struct series *series, const char *rest, const char *end) {
    const int name_length = (int)(end - rest - 1);

    (void)snprintf(series->name, sizeof series->name, "%.*s", name_length, rest + 1);
}

static bool times_are_valid(uint64_t first_s, uint64_t latest_s) {
    return first_s <= latest_s && latest_s <= UINT32_MAX;
}

/* Take a series for a "c" line, which has a name after its numbers if `has_name`.
 * @return NULL: the line is invalid, or the table is full */
static struct series *allocate_stored_series(struct history *history, uint64_t limit,
                                             bool has_name) {
    if (!has_name || limit > INT32_MAX || !history_has_free_series(history)) {
        return NULL;
    }
    return history_take_free_series(history);
}

/* Fill an empty history from stored text, which is not trusted. An invalid line is skipped, and
 * with a series so are its hours. A last line without a newline is ignored. */
static void restore_from_text(struct history *history, const char *text) {
    struct series *series = NULL; /* the one that the following "h" lines belong to */
    const char *line = text;

    while (true) {
        const char *end = strchr(line, '\n');
        if (end == NULL) {
            break;
        }

        /* Read the numbers after the letter that begins the line. Missing ones are 0. */
        uint64_t number[HOUR_NUMBERS] = {0};
        const char *rest = line + 1;
        for (size_t i = 0; i < numbers_in_line(line) && is_at_separator(rest, end); i++) {
            char *after = NULL;
            number[i] = strtoull(rest, &after, 10);
            rest = after;
        }

        /* Store them as the kind of line demands. Of a series, `rest` now has the name. */
        if (*line == TIMES_LINE && times_are_valid(number[TIMES_FIRST], number[TIMES_LATEST])) {
            history->first_s = number[TIMES_FIRST];
            history->latest_s = number[TIMES_LATEST];
        } else if (*line == SERIES_LINE) {
            series =
                allocate_stored_series(history, number[SERIES_LIMIT], /* has_name = */ rest < end);
            if (series != NULL) {
                *series = (struct series){.limit = (int)number[SERIES_LIMIT],
                                          .totals.takes = number[SERIES_TAKES],
                                          .totals.refusals = number[SERIES_REFUSALS],
                                          .used_hour = number[SERIES_USED_HOUR]};
                restore_name(series, rest, end);
            }
        } else if (*line == HOUR_LINE && series != NULL && number[HOUR_PLACE] < HISTORY_HOURS) {
            series->hour[number[HOUR_PLACE]] =
                (struct hour){.sent = (uint32_t)number[HOUR_SENT],
                              .refused = (uint32_t)number[HOUR_REFUSED],
                              .longest_wait_ms = (uint32_t)number[HOUR_LONGEST_WAIT],
                              .full_s = (uint32_t)number[HOUR_FULL]};
        }
        line = end + 1;
    }

    history_sort_series(history);
}

void history_store(struct history *history) {
    if (history == NULL) {
        return;
    }

    (void)pthread_mutex_lock(&history->store_lock);
    char *text = history_serialize(history);
    if (text != NULL) {
        history->storage.store(history->storage.arg, text);
    }
    (void)pthread_mutex_unlock(&history->store_lock);
    free(text);
}

struct history *history_open(struct history_storage storage) {
    struct history *history = calloc(1, sizeof *history);
    if (history == NULL) {
        return NULL;
    }

    (void)pthread_mutex_init(&history->store_lock, NULL);
    (void)pthread_mutex_init(&history->lock, NULL);
    history->storage = storage;
    restore_from_text(history, storage.text != NULL ? storage.text : "");
    return history;
}

void history_close(struct history *history) {
    free(history->seen);
    free(history);
}
