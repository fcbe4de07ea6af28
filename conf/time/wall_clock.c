/* SPDX-License-Identifier: MIT */
#include "conf/time/wall_clock.h"

#include <time.h>

int64_t wall_clock_offset(uint64_t boot_ms) {
    const int64_t clock_offset = time(NULL) - (int64_t)(boot_ms / 1000);
    return clock_offset != 0 ? clock_offset : 1;
}

int64_t wall_clock_offset_of_majority(const int64_t *clock_offset, uint32_t count) {
    for (uint32_t i = 0; i < count; i++) {
        uint32_t same = 0;
        for (uint32_t j = 0; clock_offset[i] != 0 && j < count; j++) {
            same += clock_offset[j] != 0 && wall_clocks_agree(clock_offset[i], clock_offset[j]);
        }
        if (2 * same > count) {
            return clock_offset[i];
        }
    }
    return 0;
}
