/* SPDX-License-Identifier: MIT */
#pragma once
/** Make runtime changes (overrides, drains and member changes), and gossip them. */
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/internal.h"

/** Merge the changes that a member has sent. */
void daemon_changes_receive(struct daemon *daemon, const struct member *member,
                            const struct wire_changes *message);
/** End overrides, send changes to the members, and load received ones, as far as due. */
void daemon_changes_tick(struct daemon *daemon);
/** Return the stamp of a change that this node makes now. The version is the wall clock's time, so
 * that the later of two changes wins even if the nodes are not connected. */
struct conf_stamp daemon_new_change_version_stamp(const struct daemon *daemon);
/** An override stays in the list for this time after its end (`keep`), which is more than the
 * clocks of running hosts drift apart. */
enum { CHANGES_REMEMBER_MS = 3600000 };
/** Make changes as if a member had sent them, and send them to the members.
 * @param made  what changes, with stamps and the times of control_now()'s clock. Version 0
 * @return false: refused; nothing has changed */
bool daemon_apply_and_gossip_changes(struct daemon *daemon, const struct conf_changes *made,
                                     const char *why);
/** Make the changes that an operator requests: "changes", as conf_changes_serialize() writes them,
 * with the time that is left. With "all", clear all overrides instead of the only one.
 * @return false: refused; true: *outcome is as of daemon_reload() */
bool daemon_apply_operator_changes(struct daemon *daemon, const json_t *request, json_t *reply,
                                   struct reload_outcome *outcome);
