/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Intern the names of counters. The network identifies a counter by its name and the segment by its
 * index, but the core needs a small number, its *key*. This module assigns keys, defines them in
 * the core, and frees unused ones. Not thread-safe.
 */
#include <stdbool.h>
#include <stdint.h>

#include "bridge/core/core.h"
#include "shm/control/control.h"

struct counter_ids;

/** @param capacity      number of keys
 * @param control  NULL: there is no segment yet, use only limits from other members
 * @param core     like control, must outlive the keys
 * @return NULL: out of memory. */
struct counter_ids *counter_ids_create(uint32_t capacity, struct control *control,
                                       struct core *core);
void counter_ids_destroy(struct counter_ids *ids);

/**
 * Find the key of a counter, or assign one. The name must be well-formed.
 * @param stated_limit  as the sender of the name states it; used if the own rule set has no limit
 * for this name; -1: not stated
 * @return false: no limit is known, all keys are in use, another name has the same hash, or out of
 * memory.
 */
bool counter_ids_find(struct counter_ids *ids, uint64_t now, const char *name, int32_t stated_limit,
                      uint32_t *key);

/** Return whether a counter, or another one whose name has the same hash, has a key. */
bool counter_ids_has(const struct counter_ids *ids, const char *name);

/** Return the number of keys in use. */
uint32_t counter_ids_count(const struct counter_ids *ids);

/** @return the name, valid until counter_ids_free_unused(); NULL: no such key. */
const char *counter_ids_name(const struct counter_ids *ids, uint32_t key);

/** Find the counter's index in the segment, or create the counter. The index is valid as long as
 * the key. @return false: this host never counts it, or the table is full. */
bool counter_ids_segment_index(struct counter_ids *ids, uint32_t key, uint32_t *index);

/** Store in the segment whether the coordinator is reallocating this counter, for monitoring. */
void counter_ids_publish_contended(struct counter_ids *ids, uint32_t key, bool contended);

/** Define every key in the core again, because rule sets of the segment have changed. */
void counter_ids_redefine_all_in_core(struct counter_ids *ids);

/** Free keys that were unused in the last seconds. Each call checks a part of them. Then
 * perform the core's actions. */
void counter_ids_free_unused(struct counter_ids *ids, uint64_t now);

/** After a commit, tell the core which counters no rule counts any more. Then perform its actions.
 */
void counter_ids_remove_if_limit_gone(struct counter_ids *ids, uint64_t now);
