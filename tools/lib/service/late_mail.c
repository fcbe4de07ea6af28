/* SPDX-License-Identifier: MIT */
#include "tools/lib/service/late_mail.h"

#include "base/macros.h"
#include "shm/util/cache.h"
#include "tools/lib/service/booking.h"

enum { QUOTAS = 8192, STEPS = 120, RING = STEPS + 1 };

/* Time is divided into steps, of which a window has STEPS. */
static struct late_mail {
    struct cached cached; /* its time is when the last mail leaves the window, in ms */
    int64_t last_step;
    uint32_t unused[RING]; /* how much to keep unused in each step up to that one */
} quotas[QUOTAS];

static uint64_t key_of_quota(const struct bound *quota) {
    return (quota->id + (uint64_t)quota->window_ms) | 1;
}

static int64_t step_at(const struct bound *quota, int64_t ms) {
    return ms / (quota->window_ms / STEPS + 1);
}

bool late_mail_note(const struct bound *quota, int64_t counted_at, unsigned cost, int64_t now) {
    struct late_mail *late = CACHE_PLACE(quotas, key_of_quota(quota));
    bool has_room = true;
    if (late->cached.key != key_of_quota(quota)) {
        has_room = late->cached.used_at <= now;
        *late = (struct late_mail){.cached.key = key_of_quota(quota)};
    }

    const int64_t last = step_at(quota, now + quota->window_ms);
    for (int64_t step = last; step > late->last_step && step > last - RING; step--) {
        late->unused[step % RING] = 0;
    }
    late->last_step = last;
    late->cached.used_at = now + quota->window_ms;

    for (int64_t step = step_at(quota, MAX(now, counted_at + quota->window_ms)); step <= last;
         step++) {
        late->unused[step % RING] += cost;
    }
    return has_room;
}

static uint32_t most_unused_until(const struct bound *quota, int64_t now, int64_t until) {
    const struct late_mail *late = CACHE_PLACE(quotas, key_of_quota(quota));
    if (late->cached.key != key_of_quota(quota)) {
        return 0;
    }

    const int64_t last = step_at(quota, MAX(now, until));
    uint32_t most = 0;
    for (int64_t step = step_at(quota, now); step <= MIN(last, late->last_step); step++) {
        most = MAX(most, late->unused[step % RING]);
    }
    return most;
}

bool late_mail_leaves_no_room(const struct limits_view *limits, unsigned recipients, int64_t now,
                              int64_t until) {
    struct limits_view reduced = {0};
    for (unsigned i = 0; i < limits->count; i++) {
        struct bound quota = limits->bound[i];
        const uint32_t unused =
            bound_counts_accepted(&quota) ? most_unused_until(&quota, now, until) : 0;
        if (unused > 0) {
            quota.share = (int)MAX(0, (int64_t)quota.limit - unused);
            quota.in_use = MAX(quota.in_use, quota.cluster_in_use);
            reduced.bound[reduced.count++] = quota;
        }
    }
    return booking_find_exhausted_limit(NULL, &reduced, recipients) != NULL;
}

void late_mail_add_to_view(struct limits_view *limits, unsigned recipients, int64_t now) {
    for (struct bound *quota = limits->bound; quota < limits->bound + limits->count; quota++) {
        const int64_t unused =
            bound_counts_accepted(quota) ? most_unused_until(quota, now, now) : 0;
        if (unused == 0) {
            continue;
        }

        const int used = MAX(quota->in_use, quota->cluster_in_use);
        const int room = (int)MAX(0, quota->limit - unused - used);
        quota->cluster_in_use = quota->limit - room;
        quota->in_use = MAX(quota->in_use, quota->share - room);
        if (bound_cost_of_message(quota, recipients) > room) {
            quota->admits = false;
            quota->is_withheld = true;
            quota->retry_ms = MAX(quota->retry_ms, quota->window_ms / STEPS);
        }
    }
}
