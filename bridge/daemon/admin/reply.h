/* SPDX-License-Identifier: MIT */
#pragma once
/** The JSON replies of the admin socket that show the state of the bridge. */
#include "bridge/daemon/internal.h"

static inline json_t *hex_json(uint64_t number) {
    return json_string(text_hex(number).text);
}

/** Add the configurations, members and overrides of this bridge to a reply. */
void admin_add_status(struct daemon *daemon, json_t *reply);

/** Answer "nodes" {"counter": NAME, optional}: what each node has in use of that counter, or in
 * total, and what the cluster waits for. */
void admin_answer_nodes(struct daemon *daemon, const json_t *request, json_t *reply);

/** Answer "pauses": see pauses_view.c. */
void admin_answer_pauses(struct daemon *daemon, const json_t *request, json_t *reply);

/** Answer "from" {"node": NAME}: all counters of a node. */
void admin_answer_node_counters(struct daemon *daemon, const json_t *request, json_t *reply);

/** Return a new object with the answer to "nodes", for the status page (web_options.nodes).
 * @param counter  "": the sum of all */
json_t *daemon_nodes_json(void *daemon, const char *counter);

/** Visit what each member reports to have in use of each counter (web_options.visit_usage). */
void daemon_visit_usage(void *daemon, void (*visit)(const char *counter, int in_use, void *arg),
                        void *arg);
