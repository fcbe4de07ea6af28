/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Collect the list of problems for a command: that of the bridge, and what only a command can see,
 * because it may run as root, and must show a repair at once. `status` and `explain` both take
 * their list from here, so that they cannot disagree.
 */
#include "shm/monitor/health/list.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"

/** Read the counters that delay mail or are overridden, which can take a second.
 * @return as snapshot_read() */
int problems_read_segment(struct segment_reader *source, struct snapshot *out);

/**
 * @param snapshot     from problems_read_segment(), also if that has failed
 * @param read_result  the result of that call
 * @param status       the bridge's answer to "status", or an object that stands for it on a single
 *                     host. It gets the field `without_slot`. NULL: no bridge answers
 */
void problems_collect(const struct bridge_client *client, struct snapshot *snapshot,
                      int read_result, json_t *status, struct problem_list *out);

/**
 * Read the segment once, and collect its problems. On a single host, take the time to look for
 * connections without a slot only if a quick check suspects that there are some.
 * @param conf    the file; can be NULL
 * @param status  the answer of a cluster's bridge to "status"; NULL: there is none
 * @param is_bridge_silent  as in struct snapshot
 */
void problems_collect_quickly(const struct bridge_client *client, const struct conf *conf,
                              json_t *status, bool is_bridge_silent, struct problem_list *out);

/** Show each problem's counter by its title (conf/base/limit_title.h). The bridges keep its name in
 * `what`, because that is a label of a metric, and `shmstat` lists counters by name. */
void problems_use_titles(struct problem_list *problems);
