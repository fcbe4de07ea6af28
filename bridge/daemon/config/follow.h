/* SPDX-License-Identifier: MIT */
#pragma once
/** Reload the configuration file automatically when it changes. */
#include "bridge/daemon/internal.h"

/** Load the file if it has changed, and says `follow = yes`. Even without `follow`, end the
 * refusal of a file once it has the last good text again, or a command has loaded it on a single
 * host. Also set the ceiling of a single host, if that is due. */
void daemon_reload_if_file_changed(struct daemon *daemon);
