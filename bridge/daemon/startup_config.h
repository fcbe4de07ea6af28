/* SPDX-License-Identifier: MIT */
#pragma once
/** Choose the configurations with which a member starts. */
#include "bridge/daemon/internal.h"

/** Choose the committed and the pending configuration from the stored ones and the file. It may
 * take over the contents of `file`, which the caller frees in any case. @return as daemon_open().
 */
int daemon_choose_startup_configs(struct daemon *daemon, struct config_version *file, bool found,
                                  char *error, size_t error_size);
