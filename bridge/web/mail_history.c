/* SPDX-License-Identifier: MIT */
/*
 * The last hour of the table of mail, for the charts of the status page (mail_history.h). That
 * table has a row for each limit, with *figures* such as the number of queued messages.
 *
 * Time is divided into numbered intervals. Each has one *point* in a ring: a JSON object that maps
 * the name of each row to its *reading*, an array with the row's figures:
 *
 *     {"NAME": [QUEUED, SENT_PER_MINUTE, DEFERRED_PER_MINUTE, REJECTED_PER_MINUTE], ...}
 */
#include "bridge/web/mail_history.h"

#include "base/macros.h"
#include "conf/base/sender.h"
#include "shm/util/json_fields.h"

/* The fields of a row that are kept. A reading has their values in this order. */
static const char *const figures[] = {"queued", "sent_per_minute", "deferred_per_minute",
                                      "rejected_per_minute"};

/* Keep a row if its queue is known, unless it is that of a single sender. Senders are kept
 * together, as the row MAIL_ROW_OF_SENDERS. */
static bool row_is_kept_in_history(const json_t *row) {
    return json_is_integer(json_object_get(row, "queued")) &&
           !counter_is_of_sender(field_text(row, "name"));
}

/* Return a new array with the figures of a row, and null for each that it lacks. */
static json_t *reading_of_row(const json_t *row) {
    json_t *reading = json_array();

    for (size_t i = 0; i < ARRAY_SIZE(figures); i++) {
        json_t *number = json_object_get(row, figures[i]);
        json_t *value = number != NULL ? json_copy(number) : json_null();
        (void)json_array_append_new(reading, value);
    }
    return reading;
}

/* Empty the places of the intervals since the last point, which still have the points of an hour
 * ago. */
static void clear_intervals_up_to(struct mail_history *history, int64_t interval) {
    for (int64_t i = interval; i > history->last && i > interval - MAIL_HISTORY_POINTS; i--) {
        json_decref(history->point[i % MAIL_HISTORY_POINTS]);
        history->point[i % MAIL_HISTORY_POINTS] = NULL;
    }
}

void mail_history_add(struct mail_history *history, const json_t *table, int64_t now_ms) {
    const int64_t interval = now_ms / MAIL_HISTORY_INTERVAL_MS;
    json_t *point = json_object();
    size_t i;
    json_t *row;

    json_array_foreach(json_object_get(table, "limits"), i, row) {
        if (row_is_kept_in_history(row)) {
            json_t *reading = reading_of_row(row);
            (void)json_object_set_new(point, field_text(row, "name"), reading);
        }
    }

    /* A later point in the same interval replaces the earlier one. */
    clear_intervals_up_to(history, interval);
    json_decref(history->point[interval % MAIL_HISTORY_POINTS]);
    history->point[interval % MAIL_HISTORY_POINTS] = point;
    history->last = interval;
}

/* Return a new array with one figure of a limit over time, from its first reading on. */
static json_t *series_json(const struct mail_history *history, const char *name, size_t figure) {
    json_t *series = json_array();

    /* The oldest point follows the latest one in the ring. */
    for (int64_t i = 1; i <= MAIL_HISTORY_POINTS; i++) {
        const json_t *point = history->point[(history->last + i) % MAIL_HISTORY_POINTS];
        json_t *number = json_array_get(json_object_get(point, name), figure);

        if (number != NULL || json_array_size(series) > 0) {
            (void)json_array_append(series, number != NULL ? number : json_null());
        }
    }
    return series;
}

json_t *mail_history_json(const struct mail_history *history, const json_t *table) {
    json_t *limits = json_array();
    size_t i;
    json_t *row;

    json_array_foreach(json_object_get(table, "limits"), i, row) {
        const char *name = field_text(row, "name");
        if (!row_is_kept_in_history(row)) {
            continue;
        }

        json_t *limit = json_pack("{s:s}", "name", name);
        for (size_t figure = 0; figure < ARRAY_SIZE(figures); figure++) {
            (void)json_object_set_new(limit, figures[figure], series_json(history, name, figure));
        }
        (void)json_array_append_new(limits, limit);
    }
    return json_pack("{s:i, s:o}", "interval_ms", MAIL_HISTORY_INTERVAL_MS, "limits", limits);
}
