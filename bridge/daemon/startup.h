/* SPDX-License-Identifier: MIT */
#pragma once
/** What the main loop needs of startup.c. daemon.h declares the rest. */
#include "bridge/daemon/internal.h"

/** Log that the bridge has started, or that it waits for the others. */
void daemon_log_start(struct daemon *daemon);
