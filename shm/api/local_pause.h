/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Stop mail on a member whose bridge is down. A *pause* is an override of 0, or a drain. It is kept
 * in the ceiling rule set (caps.h), which only lowers limits, and so needs no agreement. The next
 * bridge takes the pauses from there, and proposes them to the cluster.
 *
 * A ceiling with pauses has no members, unlike one from a bridge. It also repeats the cluster's
 * overrides, as ones that have expired long ago. Only the holder of the bridge's lock writes it.
 */
#include "shm/segment/segment.h"

/** Read the pauses, also those whose time is over. @param out  free it with conf_changes_free() */
void local_pause_read(const struct segment *segment, struct conf_changes *out);

/** Return the limits that pauses apply to, with only the pauses as changes.
 * @param cluster_changes  gets the cluster's overrides; free it with conf_changes_free()
 * @return NULL: out of memory, or the segment is damaged */
struct conf *local_pause_begin_edit(const struct segment *segment,
                                    struct conf_changes *cluster_changes);

/** Put the cluster's overrides back, and apply all changes. @return false: out of memory */
bool local_pause_finish_edit(struct conf *conf, const struct conf_changes *cluster_changes);
