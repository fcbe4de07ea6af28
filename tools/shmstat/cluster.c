/* SPDX-License-Identifier: MIT */
/*
 * Ask this host's bridge, over its admin socket, for what the segment does not have. Each
 * request and each answer is a JSON object. These commands are used:
 *
 *   from    the counters of another member, for --from. They replace this host's in the snapshot.
 *   nodes   what each member holds, and what the cluster waits for
 *   events  the recent entries of the bridge's log
 *   status  only for its list of connections that have no slot
 */
#include "conf/base/array.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/format/view.h"
#include "tools/shmstat/shmstat.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The values of a counter's figures that are not known, for signed and for unsigned fields. */
enum { FIGURE_UNKNOWN = -1 };
#define TOTAL_UNKNOWN UINT64_MAX

/* Send a request to the bridge, and set *result.
 * @return the answer, which the caller owns; NULL: there is none or the bridge has refused, and
 *     `error` says why */
static json_t *query_bridge(const struct settings *settings, json_t *question,
                            enum bridge_result *result, char *error, size_t size) {
    char path[BRIDGE_PATH_MAX];
    json_t *answer = NULL;

    bridge_socket_path(path, settings->name, settings->directory);
    *result = bridge_ask(path, question, settings->bridge_timeout_ms, &answer, error, size);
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

/* Return a count from another node's report; FIGURE_UNKNOWN: it is out of range. */
static int read_count_field(const json_t *object, const char *key) {
    const int64_t number = field_number(object, key);
    return number < 0 || number >= INT32_MAX ? FIGURE_UNKNOWN : (int)number;
}

/* Fill in a row from what another node reports of a counter.
 * @param here  the same counter on this host, which has the same limit */
static void fill_remote_counter(struct counter_row *row, const json_t *item,
                                const struct counter_row *here) {
    const int in_use = read_count_field(item, "in_use");
    const int wants = read_count_field(item, "wants");
    const int share = read_count_field(item, "share");
    const bool is_above_share = !here->stat.observed && share >= 0 && in_use > share;

    /* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): without rows, no item is visited */
    *row = *here;
    (void)snprintf(row->stat.name, sizeof row->stat.name, "%s", field_text(item, "name"));
    row->stat.in_use = in_use;
    row->stat.share = share;
    row->stat.waiting = wants > in_use ? wants - in_use : 0;
    row->stat.excess = is_above_share ? in_use - share : 0;

    /* Only that node knows the rest. */
    row->stat.excess_left_ms = 0;
    row->stat.lowered = 0;
    row->stat.peak = FIGURE_UNKNOWN;
    row->stat.reserve = FIGURE_UNKNOWN;
    row->stat.longest_wait_ms = FIGURE_UNKNOWN;
    row->stat.would_refuse = TOTAL_UNKNOWN;
    row->stat.refusals = TOTAL_UNKNOWN;
    row->stat.takes = TOTAL_UNKNOWN;
    row->would_refuse_rate = SNAPSHOT_UNKNOWN;
    row->refusals_rate = SNAPSHOT_UNKNOWN;
    row->takes_rate = SNAPSHOT_UNKNOWN;
}

/* Replace the snapshot's counters by those of another node. Their limits and scopes are taken
 * from this host's counters of the same names. Remove the owners and slots, because they are
 * this host's.
 * @param answer  to the command "from"; this function releases it. NULL: there is none
 * @param node  the name of the other node, which must outlive the snapshot
 * @param only_counter  keep only the counter of this name; NULL: keep all
 * @return false: there is no answer, or no memory */
static bool replace_by_remote_counters(struct snapshot *snapshot, json_t *answer, const char *node,
                                       const char *only_counter) {
    static const struct counter_row not_on_this_host = {
        .stat = {.limit = FIGURE_UNKNOWN, .cluster_in_use = FIGURE_UNKNOWN},
        .scope = "?",
        .window_ms = FIGURE_UNKNOWN,
        .enforced = ""};
    const json_t *counters = json_object_get(answer, "counters");
    /* One more, so that NULL always means that there is no memory. */
    struct counter_row *rows = calloc(json_array_size(counters) + 1, sizeof *rows);
    struct counter_row key;
    size_t kept = 0;
    size_t i;
    json_t *item;

    array_sort(snapshot->counter, snapshot->counters, sizeof *rows, compare_by_counter_name);
    const json_t *to_copy = rows != NULL ? counters : NULL; /* without memory, copy none */
    json_array_foreach(to_copy, i, item) {
        (void)snprintf(key.stat.name, sizeof key.stat.name, "%s", field_text(item, "name"));
        const struct counter_row *here = array_search(&key, snapshot->counter, snapshot->counters,
                                                      sizeof *rows, compare_by_counter_name);
        if (only_counter == NULL || strcmp(key.stat.name, only_counter) == 0) {
            fill_remote_counter(&rows[kept], item, here != NULL ? here : &not_on_this_host);
            kept++;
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
    snapshot->from = is_replaced ? node : NULL;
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
        succeeded = replace_by_remote_counters(snapshot, answer, settings->from, settings->counter);
    }

    if (succeeded && has_view(views, VIEW_NODES)) {
        json_t *question = json_pack("{s:s, s:s*}", "command", "nodes", "counter", counter);
        json_t *answer = query_bridge(settings, question, &result, error, size);
        succeeded = snapshot_add_bridge_reply(snapshot, answer, /* keeps_debug = */ true);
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
