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
/** Merge, propose and audit changes that are made on this node, and have them sent to the members.
 * @param outcome  as of daemon_reload(); RELOAD_REFUSED: nothing has changed
 * @return daemon_section_limit_in_force() of the first override before the change, or LIMIT_UNKNOWN
 */
int32_t daemon_apply_local_changes(struct daemon *daemon, const struct conf_changes *made,
                                   const char *why, struct reload_outcome *outcome);
/** Return whether a node is left that takes slots.
 * @param except  a node that is to be drained; "": none */
bool daemon_another_sending_node_remains(const struct conf *conf,
                                         const struct conf_changes *changes, const char *except);
