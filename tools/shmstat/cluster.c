/* SPDX-License-Identifier: MIT */
/*
 * Ask this host's bridge, over its admin socket, for what the segment does not have: the usage of
 * the other members, recent log events, and connections without a slot.
 */
#include "conf/base/array.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/format/view.h"
#include "tools/shmstat/shmstat.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* @return NULL: error says why, and *result whether the bridge has refused. */
static json_t *query_bridge(const struct settings *settings, json_t *question,
                            enum bridge_result *result, char *error, size_t size) {
    char path[BRIDGE_PATH_MAX];
    json_t *answer = NULL;

    bridge_socket_path(path, settings->name, settings->directory);
    *result = bridge_ask(path, question, settings->patience_ms, &answer, error, size);
    if (*result == BRIDGE_REFUSED) {
        const char *why = json_string_value(json_array_get(json_object_get(answer, "errors"), 0));
        snprintf(error, size, "%s", why != NULL ? why : "refused by the bridge");
        json_decref(answer);
        return NULL;
    }
    return answer;
}

static int compare_by_counter_name(const void *left, const void *right) {
    const struct counter_row *a = left;
    const struct counter_row *b = right;
    return strcmp(a->stat.name, b->stat.name);
}

/* @return -1: the number is out of range */
static int read_count_field(const json_t *object, const char *key) {
    const int64_t number = field_number(object, key);
    return number < 0 || number >= INT32_MAX ? -1 : (int)number;
}

/* Fill in a row from what another node reports of a counter.
 * @param here  the same counter on this host, which has the same limit */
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

    /* Only that node knows the rest. */
    row->stat.excess_left_ms = 0;
    row->stat.lowered = 0;
    row->stat.peak = -1;
    row->stat.reserve = -1;
    row->stat.longest_wait_ms = -1;
    row->stat.would_refuse = UINT64_MAX;
    row->stat.refusals = UINT64_MAX;
    row->stat.takes = UINT64_MAX;
    row->would_refuse_rate = SNAPSHOT_UNKNOWN;
    row->refusals_rate = SNAPSHOT_UNKNOWN;
    row->takes_rate = SNAPSHOT_UNKNOWN;
}

/* Replace the counters by those of another node, from the answer to "from". Their limits and scopes
 * are those of this host. Remove owners and slots, because they are of this host.
 * @param answer  json_decref() is called; NULL: there is none
 * @param name    of the node; must outlive the snapshot
 * @param only    only this counter; NULL: all
 * @return false: there is no answer, or no memory
 */
static bool snapshot_use_remote_counters(struct snapshot *snapshot, json_t *answer,
                                         const char *name, const char *only) {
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
    snapshot->counters_capacity = kept;
    snapshot->counters = kept;
    snapshot->idle = 0;
    snapshot->slots = 0;
    snapshot->owners = 0;

    const bool is_replaced = rows != NULL && answer != NULL;
    snapshot->from = is_replaced ? name : NULL;
    json_decref(answer);
    return snapshot->from != NULL;
}

static bool has_view(unsigned views, enum view_name view) {
    return (views & 1U << view) != 0;
}

enum bridge_result cluster_fetch_from_bridge(const struct settings *settings, unsigned views,
                                             const char *counter, struct snapshot *snapshot,
                                             char *error, size_t size) {
    enum bridge_result result = BRIDGE_ANSWERED;
    bool succeeded = true;
    error[0] = '\0';

    if (settings->from != NULL) {
        json_t *question = json_pack("{s:s, s:s}", "command", "from", "node", settings->from);
        json_t *answer = query_bridge(settings, question, &result, error, size);
        succeeded =
            snapshot_use_remote_counters(snapshot, answer, settings->from, settings->counter);
    }

    if (succeeded && has_view(views, VIEW_NODES)) {
        json_t *question = json_pack("{s:s, s:s*}", "command", "nodes", "counter", counter);
        json_t *answer = query_bridge(settings, question, &result, error, size);
        succeeded = snapshot_add_bridge_reply(snapshot, answer, true);
    }

    if (succeeded && has_view(views, VIEW_EVENTS)) {
        json_t *question = json_pack("{s:s}", "command", "events");
        json_t *answer = query_bridge(settings, question, &result, error, size);
        const bool with_debug = settings->json || settings->idle;
        succeeded = snapshot_add_bridge_reply(snapshot, answer, with_debug);
    }

    if (succeeded) {
        return result;
    }
    if (error[0] == '\0') {
        snprintf(error, size, "out of memory for the answer of the bridge");
    }
    return result == BRIDGE_REFUSED ? BRIDGE_REFUSED : BRIDGE_SILENT;
}

json_t *find_connections_without_slot(const char *name, const char *directory) {
    char path[BRIDGE_PATH_MAX];
    bridge_socket_path(path, name, directory);

    json_t *answer = NULL;
    if (access(path, F_OK) == 0) {
        answer = bridge_ask_quietly(path, json_pack("{s:s}", "command", "status"));
    }
    json_t *found = json_incref(json_object_get(answer, "without_slot"));
    json_decref(answer);

    if (found == NULL) {
        return bypass_detect_once(name, directory, NULL);
    }
    return found;
}
