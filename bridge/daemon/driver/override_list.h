/* SPDX-License-Identifier: MIT */
#pragma once
/** This node's copy of the runtime changes, and how they are added to a configuration. */
#include "bridge/daemon/internal.h"

/** Start with the changes of the stored configurations, and with the stored entries of pauses. */
void daemon_load_stored_changes(struct daemon *daemon, struct conf_changes *pauses);
/** Copy the changes for sending, with the time left of each override. Free with
 * conf_changes_free(). @return 0; -1: out of memory. */
int daemon_changes_snapshot(const struct daemon *daemon, struct conf_changes *out);
/** The same with the renamed quotas of this file, and the overrides under their names in it. */
int daemon_changes_for_file(const struct daemon *daemon, const struct config_version *file,
                            struct conf_changes *out);
/** Convert the time left of each override to its end on control_now()'s clock. */
void daemon_set_override_end_times(const struct daemon *daemon, struct conf_changes *changes);
/** Update the runtime changes after a commit. */
void daemon_update_changes_on_commit(struct daemon *daemon);
/** Return the minute as of which this node proposes the hours of a file. */
uint32_t daemon_time_for_proposed_opening_hours(const struct daemon *daemon,
                                                const struct conf *conf);
/** Add the current changes to a file. @return 0; -1: out of memory. */
int daemon_copy_config_with_changes(const struct daemon *daemon, const struct config_version *from,
                                    struct config_version *out);
/** Give a file that was just read the defaults of the cluster and the current changes.
 * @return 0; -1: out of memory. */
int daemon_add_changes_to_config(struct daemon *daemon, struct config_version *file);
/** Log that an override or a throttle has ended. */
void daemon_log_override_ended(const struct daemon *daemon, const struct conf_override *override);

/** Return whether this node may make changes. A part of the cluster without a majority may not,
 * because its changes would conflict with those of the majority. */
bool daemon_may_make_runtime_changes(const struct daemon *daemon);
