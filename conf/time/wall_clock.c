/* SPDX-License-Identifier: MIT */
/* Find the offset of the wall clock from clock_boot(), on one host or by a majority of members. */
#include "conf/time/wall_clock.h"

#include <time.h>

enum { OFFSET_UNKNOWN = 0 };

int64_t wall_clock_offset(uint64_t boot_ms) {
    const int64_t clock_offset = time(NULL) - (int64_t)(boot_ms / 1000);
    return clock_offset != OFFSET_UNKNOWN ? clock_offset : 1;
}

int64_t wall_clock_offset_of_majority(const int64_t *clock_offset, uint32_t count) {
    for (uint32_t i = 0; i < count; i++) {
        /* Count the clocks that agree with this one. An unknown clock agrees with none. */
        uint32_t agreeing = 0;
        for (uint32_t j = 0; clock_offset[i] != OFFSET_UNKNOWN && j < count; j++) {
            if (clock_offset[j] != OFFSET_UNKNOWN &&
                wall_clocks_agree(clock_offset[i], clock_offset[j])) {
                agreeing++;
            }
        }

        if (2 * agreeing > count) {
            return clock_offset[i];
        }
    }
    return OFFSET_UNKNOWN;
}
