/* SPDX-License-Identifier: MIT */
#pragma once
/** The last known good text of this node's configuration file. */
#include "bridge/daemon/internal.h"

/** Keep the text of the file that was just loaded. Takes ownership. */
void daemon_keep_last_good_config(struct daemon *daemon, char *text);
/** Return the hash of the file's present text. If that is the kept one, renew the stamps. */
uint64_t daemon_hash_present_config_file(struct daemon *daemon);
/** Note that the file has the last good text. The lower limits of a refused edit then end. */
void daemon_note_file_is_last_good_config(struct daemon *daemon);
/** Store the last good text for daemon_read_config_for_start(), if this node belongs to a
 * cluster. */
void daemon_store_last_good_config(struct daemon *daemon);
/** Log why the file was not loaded, and report it as a problem. Without errors, clear the
 * problem. */
void daemon_warn_file_refused(struct daemon *daemon, const struct conf_errors *errors);
/** Read the file, or its last good text if a reload would refuse it.
 * @param errors  gets why the file is refused
 * @return false: there is no text to start with */
bool daemon_read_config_for_start(const struct daemon_options *options, struct config_version *out,
                                  struct conf_errors *errors);
/** Return whether this is a single host, and the limits of its file are in force. Commands load the
 * file there without the bridge. */
bool daemon_file_is_in_force(const struct daemon *daemon);
/** With `follow = yes`, refuse a file that looks truncated, because no operator has asked to load
 * it. If it is an edit, keep it as last_good.partial. */
void daemon_check_not_truncated(struct daemon *daemon, const struct config_version *file,
                                struct conf_errors *errors);
