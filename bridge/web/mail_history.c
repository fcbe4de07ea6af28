/* SPDX-License-Identifier: MIT */
#include "bridge/web/mail_history.h"

#include "conf/base/sender.h"
#include "shm/util/json_fields.h"

enum figure { QUEUED, SENT, DEFERRED };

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
            (void)json_object_set_new(
                point, field_text(row, "name"),
                json_pack("[IIo?]", (json_int_t)field_number(row, "queued"),
                          (json_int_t)field_number(row, "sent_per_minute"),
                          json_deep_copy(json_object_get(row, "deferred_per_minute"))));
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
static json_t *series_json(const struct mail_history *history, const char *name,
                           enum figure figure) {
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
            (void)json_array_append_new(
                limits, json_pack("{s:s, s:o, s:o, s:o}", "name", name, "queued",
                                  series_json(history, name, QUEUED), "sent_per_minute",
                                  series_json(history, name, SENT), "deferred_per_minute",
                                  series_json(history, name, DEFERRED)));
        }
    }
    return json_pack("{s:i, s:o}", "interval_ms", MAIL_HISTORY_INTERVAL_MS, "limits", limits);
}
