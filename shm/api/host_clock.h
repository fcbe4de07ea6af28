/* SPDX-License-Identifier: MIT */
#pragma once
/** The wall clock that the limits of a single host follow. */
#include "shm/segment/segment.h"

/** Return the offset from CLOCK_BOOTTIME to the wall clock that this host's limits follow
 * (`clock_offset` in wall_clock.h). After a jump of the wall clock, it is still the old one. */
int64_t host_clock_offset(const struct segment *segment);

/** Let header.clock_offset follow the wall clock, but accept a jump only when it has lasted a
 * day. header.jumped is the time at which a pending jump was first seen, or 0.
 * relaxed: only the process that changes limits writes these */
void host_clock_track(const struct segment *segment);
