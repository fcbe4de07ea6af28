/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Detect a truncated configuration. While an editor saves a file, it can be empty or end after any
 * section. It is then still valid, but has lost its limits, so it is loaded only if an operator
 * confirms that it is complete.
 */
#include <stdbool.h>

#include "conf/conf.h"

/** The error message for a file for which conf_would_lose_all_limits() is true. */
#define CONF_LOSES_LIMITS                                                                          \
    "sets no limits, but limits are in force, so it may be cut off: nothing is loaded. If you "    \
    "want no limits, use 'slotshare reload --no-limits'"

/**
 * Return whether `next` sets no limit, although `current` has some. A limit that `next` sets to -1
 * is removed on purpose, so then the file counts as complete. Overrides do not matter.
 */
bool conf_would_lose_all_limits(const struct conf *current, const struct conf *next);

/** Return whether the file is empty, which may mean that it is just being saved.
 * @param conf loaded from this file. If it has limits or a cluster all the same, such as from its
 *             drop-in directory, the file does not count as empty */
bool conf_is_empty(const struct conf *conf, const char *path);

/** The error message for a file for which conf_lost_cluster_section() is true. */
#define CONF_LOSES_CLUSTER                                                                         \
    "has no [cluster], but this host is a member, and must not use the whole limits. 'slotshare "  \
    "init' restores that section. To leave the cluster, run 'slotshare leave'"

/**
 * Return whether the file of a member was overwritten by one without [cluster]. `init` and `join`
 * add that section, so the operator's own copy lacks it. After a boot, the host would be a single
 * one. Only root and the bridge can see the state that shows this.
 */
bool conf_lost_cluster_section(const struct conf *conf);
