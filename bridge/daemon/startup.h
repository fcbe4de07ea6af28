/* SPDX-License-Identifier: MIT */
#pragma once
/** The steps of the start that the main loop repeats, or finishes later. */
#include "bridge/daemon/internal.h"

/** Open the segment and create the core, replacing an existing one.
 * @return 0; -1: error says why. */
int daemon_open_segment_and_core(struct daemon *daemon, char *error, size_t error_size);
/** If a member has the same file, but a version with other defaults, use the earlier ones.
 * @return 0; -1: error says why the core cannot start again. */
int daemon_adopt_older_defaults(struct daemon *daemon, char *error, size_t error_size);
/** Log that the bridge has started, or that it waits for the others. */
void daemon_log_start(struct daemon *daemon);
