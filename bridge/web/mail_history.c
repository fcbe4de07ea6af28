/* SPDX-License-Identifier: MIT */
#include "bridge/web/mail_history.h"

#include "base/macros.h"
#include "conf/base/sender.h"
#include "shm/util/json_fields.h"

static const char *const figures[] = {"queued", "sent_per_minute", "deferred_per_minute",
                                      "rejected_per_minute"};

/* Senders are kept together, as the row MAIL_ROW_OF_SENDERS. */
static bool row_is_kept_in_history(const json_t *row) {
    return json_is_integer(json_object_get(row, "queued")) &&
           !counter_is_of_sender(field_text(row, "name"));
}

void mail_history_add(struct mail_history *history, const json_t *table, int64_t now_ms) {
    const int64_t interval = now_ms / MAIL_HISTORY_INTERVAL_MS;
    json_t *point = json_object();
    size_t i;
    json_t *row;
    json_array_foreach(json_object_get(table, "limits"), i, row) {
        if (row_is_kept_in_history(row)) {
            json_t *reading = json_array();
            for (size_t k = 0; k < ARRAY_SIZE(figures); k++) {
                json_t *number = json_object_get(row, figures[k]);
                (void)json_array_append_new(reading,
                                            number != NULL ? json_copy(number) : json_null());
            }
            (void)json_object_set_new(point, field_text(row, "name"), reading);
        }
    }
    for (int64_t at = interval; at > history->last && at > interval - MAIL_HISTORY_POINTS; at--) {
        json_decref(history->point[at % MAIL_HISTORY_POINTS]);
        history->point[at % MAIL_HISTORY_POINTS] = NULL;
    }
    json_decref(history->point[interval % MAIL_HISTORY_POINTS]);
    history->point[interval % MAIL_HISTORY_POINTS] = point;
    history->last = interval;
}

/* It begins with the first reading of this limit. */
static json_t *series_json(const struct mail_history *history, const char *name, size_t figure) {
    json_t *series = json_array();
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
        if (row_is_kept_in_history(row)) {
            json_t *past = json_pack("{s:s}", "name", name);
            for (size_t k = 0; k < ARRAY_SIZE(figures); k++) {
                (void)json_object_set_new(past, figures[k], series_json(history, name, k));
            }
            (void)json_array_append_new(limits, past);
        }
    }
    return json_pack("{s:i, s:o}", "interval_ms", MAIL_HISTORY_INTERVAL_MS, "limits", limits);
}
