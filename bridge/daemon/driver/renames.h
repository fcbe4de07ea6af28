/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Let the renamed quotas of a cluster continue (conf/quota/edit.h).
 *
 * Each member compares a file with its committed configuration, and so all propose the same list of
 * renamed quotas. A node that is new, or has missed a commit, has nothing to compare with. It takes
 * the list from the gossip of a member that has a later commit.
 */
#include "bridge/daemon/internal.h"

/** As daemon_changes_snapshot(), but with the renamed quotas of this file, and with the overrides
 * under their names in it. */
int daemon_changes_for_file(const struct daemon *daemon, const struct config_version *file,
                            struct conf_changes *out);

/** As daemon_changes_snapshot(), with the renamed quotas of the latest configuration. */
int daemon_changes_for_members(const struct daemon *daemon, struct conf_changes *out);

/** Move and end overrides, just before the pending configuration replaces the committed one. */
void daemon_renames_commit(struct daemon *daemon);

/** Return whether this member must be sent the list now. */
bool daemon_renames_are_due_for(struct daemon *daemon, const struct member *member);

/** Note the list that a member has sent. @return true: this node's proposal changes */
bool daemon_renames_learn(struct daemon *daemon, const struct member *member, const char *list);
