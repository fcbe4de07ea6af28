/* SPDX-License-Identifier: MIT */
#pragma once
/** Keep over a boot the numbers of the users that limits and pauses name (deleted_users.h). */
#include "bridge/daemon/internal.h"

/** Write them to their state file if they have changed. The bridge must be serving. */
void daemon_users_store(struct daemon *daemon);

/** Add the stored numbers to a member's configurations, before its segment is opened. */
void daemon_users_restore_member(struct daemon *daemon);

/** Add them to the rules of a single host, after its pauses are restored. */
void daemon_users_restore_single_host(struct daemon *daemon);
