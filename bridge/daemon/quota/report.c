/* SPDX-License-Identifier: MIT */
#include <string.h>

#include "bridge/daemon/driver/core_actions.h"
#include "bridge/daemon/internal.h"

/* Usage expires, so a list that was too long may fit later, and assumed usage ends. */
enum { AGAIN_MS = 600000 };

static int report_if_above_base_share(const struct control_rate *rate, void *arg) {
    struct daemon *daemon = arg;
    struct quota_list *list = &daemon->quota_report.list;
    struct control_counter counter;
    if (!rate->local && !rate->observed && rate->base_share >= 0 &&
        rate->stored.in_use > (uint32_t)rate->base_share &&
        control_counter_read(daemon->control, rate->index, &counter) == SLOTSHARE_OK &&
        quota_list_admits_counter(list, daemon, &counter) &&
        !daemon_pass_counter_to_core(daemon, &counter)) {
        list->omits = CORE_OMITS_ANY;
    }
    return 0;
}

static void finish_quota_scan(struct daemon *daemon) {
    struct quota_report *report = &daemon->quota_report;
    const uint32_t *keys;
    const uint32_t count = core_watched_counters(daemon->core, &keys);
    memcpy(daemon->watched, keys, count * sizeof *keys);
    for (uint32_t i = 0; i < count; i++) {
        (void)daemon_read_counter(daemon, daemon->watched[i]);
        daemon_perform_actions(daemon);
    }
    report->omits = report->list.omits;
    const bool lost = checkpoint_assumes_base_shares(daemon);
    report->again = report->omits != CORE_OMITS_NOTHING || lost ? daemon->now + AGAIN_MS : 0;
    if (report->epoch == daemon->configs.epoch) {
        core_report_quotas_read(daemon->core, lost ? &daemon->checkpoint.assumed.holders : NULL,
                                report->omits);
    }
}

/* A counter that was read can rise above its base share only by a grant, so reading `most` of them
 * at a time is enough. */
static void continue_quota_scan(struct daemon *daemon, uint32_t most) {
    struct quota_report *report = &daemon->quota_report;
    if (report->epoch != daemon->configs.epoch ||
        (report->again != 0 && daemon->now >= report->again)) {
        *report = (struct quota_report){
            .epoch = daemon->configs.epoch, .reads = true, .omits = report->omits};
    }
    if (!report->reads) {
        return;
    }
    report->next = control_visit_quota_batch(daemon->control, report->next, most, false,
                                             report_if_above_base_share, daemon);
    report->reads = report->next != UINT32_MAX;
    daemon_perform_actions(daemon);
    if (!report->reads) {
        finish_quota_scan(daemon);
    }
}

void quota_report_start(struct daemon *daemon) {
    daemon->quota_report.epoch = 0;
    continue_quota_scan(daemon, UINT32_MAX);
}

void quota_report_tick(struct daemon *daemon) {
    if (daemon->serving) {
        continue_quota_scan(daemon, CONTROL_SLICE);
    }
}
