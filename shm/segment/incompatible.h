/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A segment that this library cannot use: one with the layout of another version, or from before a
 * reboot. A new one replaces it when no process uses it. The limits in force can be taken over.
 *
 * Only what layout.h names as common to all layouts is valid in such a struct segment. Everything
 * here needs LOCK_CREATE.
 */
#include "shm/segment/segment.h"

/** If no process uses the segment, close it to all further acquires, so that it can be replaced.
 * @param lock_fd  a descriptor of the lock file
 * @return the number of processes that use it, at most 1000 */
uint32_t incompatible_segment_close_if_unused(const struct segment *old, int lock_fd);

/**
 * Restore the configuration of a single host, with the sizes of the tables.
 * @param with_changes  with overrides and drains. Their times are invalid after a reboot
 * @return false: the segment belongs to a cluster, or its rules cannot be read
 */
bool incompatible_segment_read_config(const struct segment *old, bool with_changes,
                                      struct conf **out);
