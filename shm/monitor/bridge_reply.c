/* SPDX-License-Identifier: MIT */
/*
 * Add a bridge's answer on its admin socket to a snapshot. The answer is a JSON object with the
 * arrays "nodes", "waits" and "events", any of which can be missing. A second answer is merged into
 * the first.
 *
 * The snapshot owns the answer. Its arrays `node`, `wait` and `event` only point into it, so their
 * rows can be sorted and filtered without copying them.
 */
#include "shm/monitor/bridge_reply.h"

#include <stdlib.h>
#include <string.h>

/* Replace *rows by a new array of pointers to the elements of the JSON array `key`, and set
 * *count. The pointers hold no references. Return false if memory runs out. */
static bool index_json_rows(const json_t *answer, const char *key, json_t ***rows, size_t *count) {
    const json_t *array = json_object_get(answer, key);
    json_t **table = calloc(json_array_size(array) + 1, sizeof(json_t *)); /* never 0 bytes */

    free(*rows);
    *rows = table;
    *count = 0;
    if (table == NULL) {
        return false;
    }

    while (*count < json_array_size(array)) {
        table[*count] = json_array_get(array, *count);
        ++*count;
    }
    return true;
}

/* @return false: no memory */
static bool index_answer(struct snapshot *snapshot) {
    return index_json_rows(snapshot->answer, "nodes", &snapshot->node, &snapshot->nodes) &&
           index_json_rows(snapshot->answer, "waits", &snapshot->wait, &snapshot->waits) &&
           index_json_rows(snapshot->answer, "events", &snapshot->event, &snapshot->events);
}

static int compare_by_name(const void *a, const void *b) {
    return strcmp(field_text(*(json_t *const *)a, "name"), field_text(*(json_t *const *)b, "name"));
}

/* In a snapshot, the age -1 means that no slot is held. */
static void mark_nodes_without_slots(struct snapshot *snapshot) {
    for (size_t i = 0; i < snapshot->nodes; i++) {
        if (field_number(snapshot->node[i], "oldest_ms") <= 0) {
            (void)json_object_set_new(snapshot->node[i], "oldest_ms", json_integer(-1));
        }
    }
}

static void filter_events(struct snapshot *snapshot, bool keeps_debug) {
    size_t kept = 0;

    for (size_t i = 0; i < snapshot->events; i++) {
        if (keeps_debug || !field_equals(snapshot->event[i], "level", "debug")) {
            snapshot->event[kept++] = snapshot->event[i];
        }
    }
    snapshot->events = kept;
}

bool snapshot_add_bridge_reply(struct snapshot *snapshot, json_t *answer, bool keeps_debug) {
    if (snapshot->answer == NULL) {
        snapshot->answer = answer;
    } else {
        (void)json_object_update_new(snapshot->answer, answer);
    }

    snapshot->answered = answer != NULL && index_answer(snapshot);

    mark_nodes_without_slots(snapshot);
    if (snapshot->answered) {
        qsort(snapshot->node, snapshot->nodes, sizeof(json_t *), compare_by_name);
    }
    filter_events(snapshot, keeps_debug);
    return snapshot->answered;
}
