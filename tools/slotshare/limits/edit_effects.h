/* SPDX-License-Identifier: MIT */
#pragma once
/** Say what loading a file does to the limits and overrides that are in force. */
#include "conf/conf.h"
#include "tools/slotshare/host/bridge_client.h"

/** Describe, in a line each, the quotas that keep their usage under a new name, those that count
 * from now, and the overrides that end. Call it before the file is loaded.
 * @return free() it; NULL: the limits in force cannot be read, or no memory */
char *describe_effects_of_edit(const struct bridge_client *client, const struct conf *file);

/** If this valid file is the host's own, warn if it cannot follow what is in force, as when it has
 * no limits left, or other timers than the running cluster. */
void warn_if_reload_would_refuse(const struct command *command, const struct conf *file);
