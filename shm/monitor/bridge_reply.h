/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Merge what only the bridge knows, such as the usage of other members and recent log events, into
 * a snapshot of the segment (snapshot.h). The bridge's answers (bridge/daemon/admin/commands.c) are
 * not trusted, so missing and invalid values become "unknown". Not thread-safe.
 */
#include <jansson.h>
#include <stdbool.h>

#include "shm/monitor/snapshot.h"
#include "shm/util/json_fields.h"

/** Return whether the bridge receives nothing from this node, which is a row of its answer to
 * "nodes". */
static inline bool node_is_unreachable(const json_t *node) {
    return field_equals(node, "state", NODE_STATE_SILENT) ||
           field_equals(node, "state", NODE_STATE_NO_CONTACT);
}

/** Return what counts against a rate limit, by its breakdown (bridge/daemon/admin/quota_view.h). */
static inline int64_t quota_used(const json_t *breakdown) {
    return field_number(breakdown, "sent") + field_number(breakdown, "assumed");
}

/** Values of a change's `state` and of a reload's `result`. Programs compare them, so they never
 * change. */
#define CHANGE_IN_FORCE "in force"
#define CHANGE_WITHDRAWN "withdrawn"

/**
 * Add the answer to "nodes" or "events": what the nodes hold, what the cluster waits for, and log
 * events.
 * @param answer       the snapshot becomes its owner; NULL: there is none
 * @param keeps_debug  also add events of the level debug, which are most of them
 * @return false: there is no answer, or no memory
 */
bool snapshot_add_bridge_reply(struct snapshot *snapshot, json_t *answer, bool keeps_debug);
