/* SPDX-License-Identifier: MIT */
/*
 * Ask this host's bridge, over its admin socket, for what the segment does not have: the usage of
 * the other members, recent log events, and connections without a slot.
 */
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/format/view.h"
#include "tools/shmstat/shmstat.h"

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

enum bridge_result cluster_fetch_from_bridge(const struct settings *settings, unsigned views,
                                             const char *counter, struct snapshot *snapshot,
                                             char *error, size_t size) {
    enum bridge_result result = BRIDGE_ANSWERED;
    bool good = true;

    error[0] = '\0';
    if (settings->from != NULL) {
        json_t *question = json_pack("{s:s, s:s}", "command", "from", "node", settings->from);
        good = snapshot_use_remote_counters(snapshot,
                                            query_bridge(settings, question, &result, error, size),
                                            settings->from, settings->counter);
    }
    if (good && (views & 1U << VIEW_NODES) != 0) {
        json_t *question = json_pack("{s:s, s:s*}", "command", "nodes", "counter", counter);
        good = snapshot_add_bridge_reply(
            snapshot, query_bridge(settings, question, &result, error, size), true);
    }
    if (good && (views & 1U << VIEW_EVENTS) != 0) {
        json_t *question = json_pack("{s:s}", "command", "events");
        good = snapshot_add_bridge_reply(snapshot,
                                         query_bridge(settings, question, &result, error, size),
                                         settings->json || settings->idle);
    }
    if (!good && error[0] == '\0') {
        snprintf(error, size, "out of memory for the answer of the bridge");
    }
    return good || result == BRIDGE_REFUSED ? result : BRIDGE_SILENT;
}

json_t *find_connections_without_slot(const char *name, const char *directory) {
    char path[BRIDGE_PATH_MAX];
    bridge_socket_path(path, name, directory);
    json_t *answer = access(path, F_OK) == 0
                         ? bridge_ask_quietly(path, json_pack("{s:s}", "command", "status"))
                         : NULL;
    json_t *found = json_incref(json_object_get(answer, "without_slot"));
    json_decref(answer);
    return found != NULL ? found : bypass_detect_once(name, directory, NULL);
}
