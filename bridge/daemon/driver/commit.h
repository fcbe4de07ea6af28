/* SPDX-License-Identifier: MIT */
#pragma once
/** Store the promises and commits of configurations, and activate the committed limits. */
#include "bridge/daemon/internal.h"

/** Log an event of a configuration, with the further field key=text unless the text is NULL or "".
 * An epoch of 0 is left out. */
void daemon_log_config_event(struct daemon *daemon, enum log_level level, const char *event,
                             uint64_t epoch, uint64_t digest, const char *key, const char *text);
/** Store or remove a state file. Failures are logged. @return true: it is on the disk */
bool daemon_store_state(struct daemon *daemon, enum state_file file, uint64_t epoch,
                        uint64_t digest, const char *text, size_t size);
void daemon_remove_state(struct daemon *daemon, enum state_file file);
/** Store the committed configuration again if its text has changed. No promise is necessary,
 * because the meaning is the same. */
void daemon_rewrite_committed_config(struct daemon *daemon, const struct config_version *file);
/** From now on, wait for other members' connections at least as long as `conf` says. */
void daemon_lengthen_drain(struct daemon *daemon, const struct conf *conf);
/** Perform CORE_PROMISE: store the pending configuration, and report the result to the core. */
void daemon_promise_config(struct daemon *daemon, uint64_t epoch, uint64_t digest);
/** Perform CORE_COMMIT. If the commit cannot be stored, set daemon->broken.
 * @param is_member  this node is in the new member list */
void daemon_commit_config(struct daemon *daemon, uint64_t epoch, uint64_t digest, bool is_member);
/** Perform CORE_FOREIGN_CONFIG. */
void daemon_on_commit_of_unknown_config(struct daemon *daemon, uint64_t member_hash, uint64_t epoch,
                                        uint64_t digest);
