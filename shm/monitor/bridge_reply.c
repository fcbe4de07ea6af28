/* SPDX-License-Identifier: MIT */
#include "shm/monitor/bridge_reply.h"

#include <stdlib.h>
#include <string.h>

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
