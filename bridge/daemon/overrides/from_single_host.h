/* SPDX-License-Identifier: MIT */
#pragma once
#include "bridge/daemon/internal.h"

/** Make the overrides and the drain of a single host those of the cluster that it has just entered.
 * @param single  from control_convert_to_member(), or control_read_local_pauses()
 * @param why     for the log */
void daemon_keep_single_host_changes(struct daemon *daemon, const struct conf_changes *single,
                                     const char *why);
