/* SPDX-License-Identifier: MIT */
#pragma once
/** Refuse a file that would let a quota begin again, or end an override (conf/check/continuity.h).
 * This is for members. On a single host, the library does that, and startup_single_host.c. */
#include "bridge/daemon/internal.h"

/** Add an error if a member must refuse its own file.
 * @param file    with the runtime changes
 * @param stored  the overrides of single counters, before the segment is open; otherwise NULL */
void daemon_check_continuity(struct daemon *daemon, const struct config_version *file,
                             const struct conf_changes *stored, struct conf_errors *errors);

/** Return true once, when another member has the file that this check has refused. */
bool daemon_other_member_has_accepted_file(struct daemon *daemon);
