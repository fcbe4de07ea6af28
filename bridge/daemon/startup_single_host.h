/* SPDX-License-Identifier: MIT */
#pragma once
#include "bridge/daemon/internal.h"

/** Open the segment of a single host, with the limits and the runtime changes that a reload would
 * have left in force. @return 0; -1: error says why */
int daemon_restore_single_host(struct daemon *daemon, char *error, size_t error_size);
