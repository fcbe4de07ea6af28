/* SPDX-License-Identifier: MIT */
#pragma once
/** Reload the configuration file automatically when it changes. */
#include "bridge/daemon/internal.h"

/** Load the file if it has changed, and says `follow = yes`. After a refusal, and even without
 * `follow`, load it when it is in force. Also retry the ceiling of a single host, if that is due.
 */
void daemon_reload_if_file_changed(struct daemon *daemon);
