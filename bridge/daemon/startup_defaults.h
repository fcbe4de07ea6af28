/* SPDX-License-Identifier: MIT */
#pragma once
/** Agree with members whose version of slotshare has other defaults. */
#include "bridge/daemon/internal.h"

/** If a member has the same file, but a version with other defaults, use the earlier ones.
 * @return 0; -1: error says why the core cannot start again. */
int daemon_adopt_older_defaults(struct daemon *daemon, char *error, size_t error_size);
