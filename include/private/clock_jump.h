/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A jump of a single host's wall clock that its limits do not follow yet (conf/time/wall_clock.h).
 * This header is not installed, and only the programs of the same release may call its function.
 */
#include <slotshare/slotshare.h>

/** Return by how many seconds the wall clock is ahead of the time of the limits; 0: they agree.
 * @param lasts_s  set to the time after which the next change of limits ends the difference */
SLOTSHARE_API int64_t slotshare_private_clock_jump(slotshare *handle, int64_t *lasts_s);
