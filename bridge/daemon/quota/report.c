/* SPDX-License-Identifier: MIT */
/*
 * Report to the core each quota of which this node has used more than its base share, so that the
 * coordinator learns of it (rule 55). report.h says how such usage arises.
 *
 * A *pass* goes through all quotas of the segment, one batch in each tick. One begins with each new
 * core, and after each commit. If there are more such quotas than this node may list
 * (driver/quota_list.h), the pass omits some, says so to the core, and is repeated later.
 */
#include <string.h>

#include "bridge/daemon/driver/core_actions.h"
#include "bridge/daemon/internal.h"

/* Repeat an incomplete pass after this time. Usage expires, so a list that was too long may fit by
 * then, and assumed usage may have ended. */
enum { REPEAT_MS = 600000 };

static bool is_above_base_share(const struct control_rate *rate) {
    if (rate->local || rate->observed || rate->base_share < 0) {
        return false;
    }
    return rate->stored.in_use > (uint32_t)rate->base_share;
}

static int report_if_above_base_share(const struct control_rate *rate, void *arg) {
    struct daemon *daemon = arg;
    struct quota_list *list = &daemon->quota_report.list;
    struct control_counter counter;

    if (!is_above_base_share(rate)) {
        return 0;
    }
    if (control_counter_read(daemon->control, rate->index, &counter) != SLOTSHARE_OK) {
        return 0;
    }
    if (!quota_list_take_or_omit(list, daemon, &counter)) {
        return 0;
    }

    if (!daemon_pass_counter_to_core(daemon, &counter)) {
        list->omits = CORE_OMITS_ANY;
    }
    return 0;
}

/* Read the counters that the core watches once more, and report that the pass is complete. */
static void finish_pass(struct daemon *daemon) {
    struct quota_report *report = &daemon->quota_report;
    const uint32_t *keys;
    const uint32_t count = core_watched_counters(daemon->core, &keys);

    memcpy(daemon->watched, keys, count * sizeof *keys);
    for (uint32_t i = 0; i < count; i++) {
        (void)daemon_read_counter(daemon, daemon->watched[i]);
        daemon_perform_actions(daemon);
    }

    report->omits = report->list.omits;
    const bool has_lost_state = checkpoint_assumes_base_shares(daemon);
    const bool is_incomplete = report->omits != CORE_OMITS_NOTHING || has_lost_state;
    report->again = is_incomplete ? daemon->now + REPEAT_MS : 0;

    if (report->epoch == daemon->configs.epoch) {
        const struct share_holders *holders =
            has_lost_state ? &daemon->checkpoint.assumed.holders : NULL;
        core_report_quotas_read(daemon->core, holders, report->omits);
    }
}

/* Begin a pass if one is due, and read its next `batch_size` quotas. Batches are safe, because a
 * counter that was read can rise above its base share only by a grant. */
static void continue_pass(struct daemon *daemon, uint32_t batch_size) {
    struct quota_report *report = &daemon->quota_report;

    if (report->epoch != daemon->configs.epoch ||
        (report->again != 0 && daemon->now >= report->again)) {
        *report = (struct quota_report){
            .epoch = daemon->configs.epoch, .reads = true, .omits = report->omits};
    }

    if (!report->reads) {
        return;
    }

    report->next =
        control_visit_quota_batch(daemon->control, report->next, batch_size,
                                  /* only_changed = */ false, report_if_above_base_share, daemon);
    report->reads = report->next != NO_MORE_QUOTAS;
    daemon_perform_actions(daemon);
    if (!report->reads) {
        finish_pass(daemon);
    }
}

void quota_report_start(struct daemon *daemon) {
    daemon->quota_report.epoch = 0; /* so that a new pass begins */
    continue_pass(daemon, /* batch_size = */ UINT32_MAX);
}

void quota_report_tick(struct daemon *daemon) {
    if (daemon->serving) {
        continue_pass(daemon, CONTROL_SLICE);
    }
}
