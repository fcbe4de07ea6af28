/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Push this node's file to all members (`reload --all`), and accept the file that another pushes.
 *
 * An outdated file must not undo a change. After `reload --all`, the files of the other nodes
 * are outdated. Say mta1 has sent a limit of 4, and mta2's file still says 7. An operator who edits
 * another line on mta2 and sends that file would raise the limit again without meaning to. So mta2
 * keeps the text that was replaced, until its own file is committed again, and compares three ways
 * as a merge does.
 */
#include "bridge/daemon/internal.h"

/** Send the file that was just loaded to all members, until they have committed it. */
void daemon_push_begin(struct daemon *daemon);
/** Resume an unfinished push after a restart of the bridge. */
void daemon_push_resume(struct daemon *daemon);
/** Send the file again if that is due, or end the push. */
void daemon_push_tick(struct daemon *daemon);
/** Store the file that a member has sent. daemon_configs_reconcile() loads it later, because that
 * can remove members, and their messages are just being received. */
void daemon_push_receive(struct daemon *daemon, const struct member *member,
                         const struct wire_file *file);
/** Replace this node's file, which was just read, by the one that a member has sent for it. @return
 * false: there is none */
bool daemon_replace_file_by_pushed_one(struct daemon *daemon, struct config_version *file);
/** Discard the pushed file if this node's own file has changed since, and is being loaded now. */
void daemon_push_forget_if_edited(struct daemon *daemon);

/** Describe the changes of other members that this node's file would undo. @return false: none */
bool daemon_describe_reverted_changes(struct daemon *daemon, char *out, size_t size);

/** Return whether the committed configuration is this node's own file, as it was last loaded. */
bool daemon_own_file_is_committed(const struct daemon *daemon);
