/* SPDX-License-Identifier: MIT */
#pragma once
/** The admin command "change": overrides, drains and changes of members. */
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/internal.h"

/** Make the changes that an operator requests: "changes", as conf_changes_serialize() writes them,
 * with the time that is left. With "all", clear all overrides instead of the only one.
 * @return false: refused; true: *outcome is as of daemon_reload() */
bool daemon_apply_operator_changes(struct daemon *daemon, const json_t *request, json_t *reply,
                                   struct reload_outcome *outcome);
