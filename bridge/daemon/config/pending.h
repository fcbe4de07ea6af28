/* SPDX-License-Identifier: MIT */
#pragma once
/** What a pending configuration waits for. */
#include "bridge/daemon/internal.h"

/** Check whether the pending configuration fits, and say what it waits for. */
void daemon_configs_tick(struct daemon *daemon);
/** List the members that a new node or a pending configuration waits for, each with the reason; ""
 * if none. */
void daemon_describe_awaited_members(struct daemon *daemon, char *out, size_t size);
