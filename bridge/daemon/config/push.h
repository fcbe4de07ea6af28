/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Keep an outdated file from undoing a change. After `reload --all`, the files of the other nodes
 * are outdated. Say mta1 has sent a limit of 4, and mta2's file still says 7. An operator who edits
 * another line on mta2 and sends that file would raise the limit again without meaning to. So mta2
 * keeps the text that was replaced, until its own file is committed again, and compares three ways
 * as a merge does.
 */
#include "bridge/daemon/internal.h"

/** Describe the changes of other members that this node's file would undo. @return false: none */
bool daemon_push_describe_reverts(struct daemon *daemon, char *out, size_t size);

/** Return whether the committed configuration is this node's own file, as it was last loaded. */
bool daemon_push_is_current(const struct daemon *daemon);
