/* SPDX-License-Identifier: MIT */
#pragma once
/** Store and restore what this member must remember about the quotas of the others. */
#include "bridge/daemon/internal.h"

/** Perform CORE_STORE_NOTES. Sets daemon->broken if an outdated offline note stays on the disk. */
void daemon_notes_store(struct daemon *daemon);
/** Read daemon->notes for a core that starts, and remove an offline note of another epoch. */
void daemon_notes_load(struct daemon *daemon);
/** Give a new core the stored usage bounds of the offline note that it confirms. */
void daemon_notes_restore_bounds(struct daemon *daemon);

/** Return the time by which the members have stored an offline note about one that has just shut
 * down. A bridge that stopped earlier could take the majority away before that. */
uint64_t daemon_when_offline_note_is_stored(struct daemon *daemon);
