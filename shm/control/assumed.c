/* SPDX-License-Identifier: MIT */
/* Usage that a host may have had, but has no record of: after a crash, or after it has lost its
 * state. The names of these counters are unknown, so each quota is raised to the assumed
 * amount whenever the bridge reads it. That is always before workers or other nodes can use it. */
#include "shm/control/sample.h"

/* Count at least `least` events. Those that are missing get this age. */
static void raise_to(struct control *control, uint32_t index, uint32_t least, int64_t since) {
    const struct segment *segment = &control->handle->segment;
    const uint64_t age = (uint64_t)((int64_t)clock_boot() - since);
    struct rate_stored rate;
    if (rate_read_stored(segment, index, &rate) && rate.in_use < least &&
        age < conf_rate_ms(rate.seconds)) {
        const struct rate_age missing = {least - rate.in_use, age};
        (void)rate_add(segment, control->me, index, missing.count, &missing, 1);
    }
}

void control_assume(struct control *control, const struct control_assumed *assumed) {
    control->assumed = *assumed;
}

void control_apply_assumed(struct control *control, uint32_t index,
                           const struct counter_setup *setup) {
    const struct control_assumed *assumed = &control->assumed;
    if (setup->now.seconds == 0 || setup->now.limit <= 0) {
        return;
    }
    if (assumed->base_shares && !setup->node) {
        raise_to(control, index, (uint32_t)setup->now.base_share, assumed->base_shares_since);
    }
    if (assumed->unlisted) {
        raise_to(control, index,
                 rate_unlisted_allowance((uint32_t)setup->now.limit, setup->now.seconds),
                 assumed->unlisted_since);
    }
}

void control_rate_assume(struct control *control, uint32_t index, uint32_t count) {
    const struct control_assumed *assumed = &control->assumed;
    raise_to(control, index, count,
             assumed->base_shares ? assumed->base_shares_since : (int64_t)clock_boot());
}
