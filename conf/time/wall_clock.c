/* SPDX-License-Identifier: MIT */
/*
 * Find the *clock offset*, which is the wall clock minus the time since the boot, in seconds: on
 * one host, or by a majority of the members. Limits use it in place of time(), so that a clock that
 * jumps does not open or close them (wall_clock.h). An offset of 0 means "unknown", so a real
 * offset of 0 is reported as 1.
 */
#include "conf/time/wall_clock.h"

#include <time.h>

enum { OFFSET_UNKNOWN = 0 };

int64_t wall_clock_offset(uint64_t boot_ms) {
    const int64_t clock_offset = time(NULL) - (int64_t)(boot_ms / 1000);
    return clock_offset != OFFSET_UNKNOWN ? clock_offset : 1;
}

/* Count the clocks that agree with `*candidate`, including itself. An unknown clock agrees with
 * none. */
static uint32_t count_agreeing_clocks(const int64_t *candidate, const int64_t *clock_offset,
                                      uint32_t count) {
    uint32_t agreeing = 0;
    for (uint32_t i = 0; *candidate != OFFSET_UNKNOWN && i < count; i++) {
        if (clock_offset[i] != OFFSET_UNKNOWN && wall_clocks_agree(*candidate, clock_offset[i])) {
            agreeing++;
        }
    }
    return agreeing;
}

int64_t wall_clock_offset_of_majority(const int64_t *clock_offset, uint32_t count) {
    for (uint32_t i = 0; i < count; i++) {
        if (2 * count_agreeing_clocks(&clock_offset[i], clock_offset, count) > count) {
            return clock_offset[i];
        }
    }
    return OFFSET_UNKNOWN;
}
