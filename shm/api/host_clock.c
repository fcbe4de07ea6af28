/* SPDX-License-Identifier: MIT */
/*
 * Keep the wall clock that the limits of a single host follow. The segment has it as an offset from
 * CLOCK_BOOTTIME (header.clock_offset). If the system's wall clock jumps, the limits stay with the
 * old offset until the jump has lasted a day.
 */
#include "shm/api/host_clock.h"

#include "conf/time/wall_clock.h"
#include "include/private/clock_jump.h"
#include "shm/api/handle.h"

int64_t host_clock_offset(const struct segment *segment) {
    /* relaxed: no other data depends on it */
    return atomic_load_explicit(&segment->header->clock_offset, memory_order_relaxed);
}

void host_clock_track(const struct segment *segment) {
    struct header *header = segment->header;
    const uint64_t now = clock_boot();
    const uint64_t jump_seen_at = atomic_load_explicit(&header->jumped, memory_order_relaxed);
    const int64_t present_offset = wall_clock_offset(now);

    const bool is_accepted =
        wall_clocks_agree(present_offset, host_clock_offset(segment)) ||
        (jump_seen_at != 0 && now >= jump_seen_at + UINT64_C(1000) * WALL_DAY_S);
    if (is_accepted) {
        atomic_store_explicit(&header->clock_offset, present_offset, memory_order_relaxed);
    }
    if (is_accepted || jump_seen_at == 0) {
        atomic_store_explicit(&header->jumped, is_accepted ? 0 : now, memory_order_relaxed);
    }
}

int64_t slotshare_private_clock_jump(slotshare *handle, int64_t *lasts_s) {
    const struct segment *segment = &handle->segment;
    const uint64_t now = clock_boot();
    const int64_t present_offset = wall_clock_offset(now);

    const int64_t limits_offset = host_clock_offset(segment);
    if (segment_is_clustered(segment) || wall_clocks_agree(present_offset, limits_offset)) {
        return 0;
    }

    /* The day until a jump is accepted begins when host_clock_track() first sees the jump. If it
     * has not yet, that will be at the next change of the limits.
     * relaxed: the numbers are only shown */
    uint64_t jump_seen_at = atomic_load_explicit(&segment->header->jumped, memory_order_relaxed);
    if (jump_seen_at == 0) {
        const uint64_t next_change =
            atomic_load_explicit(&segment->header->session_end, memory_order_relaxed);
        jump_seen_at = next_change > now && next_change != UINT64_MAX ? next_change : now;
    }

    *lasts_s = (int64_t)(jump_seen_at / 1000) - (int64_t)(now / 1000) + WALL_DAY_S;
    return present_offset - limits_offset;
}
