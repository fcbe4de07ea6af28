/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Decide between two configuration files for the segment of a single host.
 *
 * A program's file never replaces limits that are in force. But the bridge starts before all
 * programs, even if its file has none. It then marks the segment as unclaimed, and the first
 * program loads its own file. The first program with another file leaves a link to that, for
 * `slotshare status`. Both marks are symbolic links beside the segment, and each reload removes
 * them.
 */
#include "shm/segment/segment.h"

/** Let the first program's file replace this one. Call it before the segment is created. */
void own_config_mark_unclaimed(const struct segment *segment, const char *config);

/** Remove the mark "unclaimed", also one that an earlier bridge has left. */
void own_config_mark_claimed(const struct segment *segment);

/** Load the file that a program has named if the segment is unclaimed, or note that it is ignored.
 * If it cannot be loaded, the limits in force stay. */
void own_config_claim_segment(slotshare *handle, const char *config);

/** Remove both marks, because a file was loaded. */
void own_config_remove_marks(const struct segment *segment);
