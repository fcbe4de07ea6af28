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

/** Give a copy of the changes the renamed quotas of this file, and its overrides their names in it.
 * @return false: no memory */
bool daemon_renames_add_for_file(const struct daemon *daemon, const struct config_version *file,
                                 struct conf_changes *changes);

/** Give it the renamed quotas of the latest configuration. @return false: no memory */
bool daemon_renames_add_latest(const struct daemon *daemon, struct conf_changes *changes);

/** Log an override that an edit ends, as a quota_edit_visitor. */
void daemon_log_override_ended_by_file(struct conf_override *override, const char *why,
                                       void *daemon);

/** Move and end overrides, just before the pending configuration replaces the committed one. */
void daemon_renames_commit(struct daemon *daemon);

/** Return whether this member must be sent the list now. */
bool daemon_renames_are_due_for(struct daemon *daemon, const struct member *member);

/** Note the list that a member has sent. @return true: this node's proposal changes */
bool daemon_renames_learn(struct daemon *daemon, const struct member *member, const char *list);
