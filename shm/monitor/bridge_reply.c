/* SPDX-License-Identifier: MIT */
#include "shm/monitor/bridge_reply.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "conf/base/array.h"

/* Make a table of the rows in an array of the answer. */
static bool index_json_rows(const json_t *answer, const char *key, json_t ***rows, size_t *count) {
    const json_t *array = json_object_get(answer, key);
    json_t **row = calloc(json_array_size(array) + 1, sizeof(json_t *));

    free(*rows);
    *rows = row;
    for (*count = 0; row != NULL && *count < json_array_size(array); ++*count) {
        row[*count] = json_array_get(array, *count);
    }
    return row != NULL;
}

static int compare_by_name(const void *a, const void *b) {
    return strcmp(field_text(*(json_t *const *)a, "name"), field_text(*(json_t *const *)b, "name"));
}

bool snapshot_add_bridge_reply(struct snapshot *snapshot, json_t *answer, bool debug) {
    size_t kept = 0;

    if (snapshot->answer == NULL) {
        snapshot->answer = answer;
    } else {
        (void)json_object_update_new(snapshot->answer, answer);
    }
    snapshot->answered =
        answer != NULL &&
        index_json_rows(snapshot->answer, "nodes", &snapshot->node, &snapshot->nodes) &&
        index_json_rows(snapshot->answer, "waits", &snapshot->wait, &snapshot->waits) &&
        index_json_rows(snapshot->answer, "events", &snapshot->event, &snapshot->events);
    for (size_t i = 0; i < snapshot->nodes; i++) {
        if (field_number(snapshot->node[i], "oldest_ms") <= 0) { /* it holds none */
            (void)json_object_set_new(snapshot->node[i], "oldest_ms", json_integer(-1));
        }
    }
    if (snapshot->answered) {
        qsort(snapshot->node, snapshot->nodes, sizeof(json_t *), compare_by_name);
    }
    for (size_t i = 0; i < snapshot->events; i++) {
        if (debug || !field_equals(snapshot->event[i], "level", "debug")) {
            snapshot->event[kept++] = snapshot->event[i];
        }
    }
    snapshot->events = kept;
    return snapshot->answered;
}

/* ---- counters of another node ---- */

static int compare_by_counter_name(const void *a, const void *b) {
    return strcmp(((const struct counter_row *)a)->stat.name,
                  ((const struct counter_row *)b)->stat.name);
}

static int read_count_field(const json_t *object, const char *key) {
    const int64_t number = field_number(object, key);
    return number < 0 || number >= INT32_MAX ? -1 : (int)number;
}

/* Set what a report says of a counter. here: the counter on this host, whose limit is the same */
static void fill_remote_counter(struct counter_row *row, const json_t *item,
                                const struct counter_row *here) {
    const int in_use = read_count_field(item, "in_use");
    const int wants = read_count_field(item, "wants");
    const int share = read_count_field(item, "share");
    const bool is_above = !here->stat.observed && share >= 0 && in_use > share;

    *row = *here;
    (void)snprintf(row->stat.name, sizeof row->stat.name, "%s", field_text(item, "name"));
    row->stat.in_use = in_use;
    row->stat.share = share;
    row->stat.waiting = wants > in_use ? wants - in_use : 0;
    row->stat.excess = is_above ? in_use - share : 0;
    row->stat.excess_left_ms = 0;
    row->stat.lowered = 0;
    row->stat.reserve = row->stat.peak = -1;
    row->stat.longest_wait_ms = -1;
    row->stat.takes = row->stat.refusals = row->stat.would_refuse = UINT64_MAX;
    row->takes_rate = row->refusals_rate = row->would_refuse_rate = SNAPSHOT_UNKNOWN;
}

bool snapshot_use_remote_counters(struct snapshot *snapshot, json_t *answer, const char *name,
                                  const char *only) {
    static const struct counter_row unknown = {
        .stat = {.limit = -1, .cluster_in_use = -1}, .scope = "?", .window_ms = -1, .enforced = ""};
    const json_t *counters = json_object_get(answer, "counters");
    struct counter_row *rows = calloc(json_array_size(counters) + 1, sizeof *rows);
    struct counter_row wanted;
    size_t kept = 0;
    size_t i;
    json_t *item;

    array_sort(snapshot->counter, snapshot->counters, sizeof *rows, compare_by_counter_name);
    json_array_foreach(rows != NULL ? counters : NULL, i, item) {
        (void)snprintf(wanted.stat.name, sizeof wanted.stat.name, "%s", field_text(item, "name"));
        const struct counter_row *here = array_search(
            &wanted, snapshot->counter, snapshot->counters, sizeof *rows, compare_by_counter_name);
        if (only == NULL || strcmp(wanted.stat.name, only) == 0) {
            fill_remote_counter(&rows[kept++], item, here != NULL ? here : &unknown);
        }
    }
    free(snapshot->counter);
    snapshot->counter = rows;
    snapshot->counters = snapshot->room_counters = kept;
    snapshot->owners = snapshot->slots = snapshot->idle = 0;
    snapshot->from = rows != NULL && answer != NULL ? name : NULL;
    json_decref(answer);
    return snapshot->from != NULL;
}
