/* SPDX-License-Identifier: MIT */
/*
 * Check whether this host's usage *fits* a pending configuration, which means that no counter has
 * more in use than its base share under the new limits.
 *
 * The bridge must keep sending heartbeats, so one call checks only so many counters, and the next
 * call continues. A counter that fits is marked with the limits generation (sample.fits), and is
 * not checked again under it. control->fits has the position among the rate limits.
 */
#include "shm/control/visit.h"

#include "shm/api/readonly_view.h"
#include "shm/table/counter.h"

/* Each counter is checked in two passes, because the second one finds acquires that were under way
 * during the first. */
enum { FIT_PASSES = 2 };

/* Begin the check of the rate limits again if the limits have changed, or if it was complete. */
static void restart_rate_check_if_due(struct control *control, uint32_t limits_gen) {
    if (control->fits.limits_gen != limits_gen || control->fits.pass == FIT_PASSES) {
        control->fits.limits_gen = limits_gen;
        control->fits.next = 0;
        control->fits.pass = 0;
    }
}

/* Check the next CONTROL_SLICE rate limits, from where the last call has stopped.
 * @return as control_usage_fits_pending_config() */
static bool rates_fit_pending_config(struct control *control, uint32_t limits_gen, bool *more) {
    const struct segment *segment = &control->handle->segment;
    uint32_t checks_left = CONTROL_SLICE;

    restart_rate_check_if_due(control, limits_gen);
    while (control->fits.pass < FIT_PASSES) {
        for (uint32_t i = control->fits.next;; i++) {
            i = counter_bitmap_next(segment, segment->rated, i);
            if (i == COUNTER_BITMAP_END) {
                break;
            }
            if (control->sample[i].fits == limits_gen) {
                continue;
            }

            control->fits.next = i;
            *more = checks_left == 0;
            if (*more || control_exceeds_pending_share(segment, i)) {
                return false;
            }
            checks_left--;
            control->sample[i].fits = limits_gen;
        }

        control->fits.pass++;
        control->fits.next = 0;
    }
    return true;
}

/* Check the limits of connections that are in use. A call continues the work of the last one,
 * because it skips the counters that are marked as fitting.
 * @return as control_usage_fits_pending_config() */
static bool connections_fit_pending_config(struct control *control, const struct segment *segment,
                                           uint32_t limits_gen, bool *more) {
    enum { CHECKS_PER_CALL = 500 };
    uint32_t checks_left = CHECKS_PER_CALL;

    for (int pass = 0; pass < FIT_PASSES; pass++) {
        control_list_counters_in_use(control);
        for (uint32_t i = 0; i < control->used_count; i++) {
            struct sample *sample = &control->sample[control->used[i]];
            if (sample->fits == limits_gen) {
                continue; /* it still fits, because its cap is that low */
            }

            *more = checks_left == 0;
            if (*more || control_exceeds_pending_share(segment, control->used[i])) {
                return false;
            }
            checks_left--;
            sample->fits = limits_gen;
        }
    }
    return true;
}

/* There are three outcomes:
 *
 *   result   *more
 *   true     false   all usage fits
 *   false    false   a counter is above its pending share
 *   false    true    not known yet, because this call has used up its checks */
bool control_usage_fits_pending_config(struct control *control, bool *more) {
    const struct segment *segment = &control->handle->segment;
    const uint32_t limits_gen = (uint32_t)READ(segment->header->limits_gen);

    *more = false;
    if (!connections_fit_pending_config(control, segment, limits_gen, more)) {
        return false;
    }
    return rates_fit_pending_config(control, limits_gen, more);
}
