/* SPDX-License-Identifier: MIT */
#include "shm/monitor/snapshot_mail.h"

#include <stdlib.h>
#include <string.h>

#include "conf/base/sender.h"
#include "conf/cluster/windows.h"
#include "shm/monitor/health/list.h"
#include "shm/monitor/mail/reports.h"
#include "shm/monitor/mail/table.h"
#include "shm/util/json_fields.h"

void snapshot_flag_quota_without_bridge(struct snapshot *snapshot, slotshare *handle,
                                        const char *counter, int64_t window_s) {
    const struct slotshare_segment_stat *segment = &snapshot->segment.stat;
    struct slotshare_explanation why;
    struct slotshare_detail detail;
    if (segment->clustered || segment->bridge_alive || segment->drained ||
        window_s <= CONF_SECONDS_STORED || snapshot->unserved_quota[0] != '\0' ||
        slotshare_explain_counter(handle, counter, &why) != SLOTSHARE_OK ||
        slotshare_explain_detail(handle, counter, NULL, &detail, sizeof detail) != SLOTSHARE_OK) {
        return;
    }
    const struct slotshare_limit *quota = &why.counter[0];
    const bool is_unused = quota->in_use == 0 && quota->limit > 0;
    if (!quota->would_admit && !quota->observed &&
        (is_unused || (detail.flags & SLOTSHARE_DETAIL_NOT_STORED) != 0)) {
        (void)snprintf(snapshot->unserved_quota, sizeof snapshot->unserved_quota, "%s", counter);
    }
}

/* A holder defers mail without asking if that is in vain, so the counter need not exist. */
static void flag_quotas_without_bridge(struct snapshot *snapshot, slotshare *handle) {
    for (size_t i = 0; i < snapshot->reports.count; i++) {
        const struct mail_report *report = snapshot->reports.report[i];
        for (const struct mail_row *row = report->row; row < report->row + report->rows; row++) {
            for (size_t k = 0; k < row->rates; k++) {
                snapshot_flag_quota_without_bridge(snapshot, handle, row->rate[k].counter,
                                                   row->rate[k].window_s);
            }
        }
    }
}

bool snapshot_shows_unreported_flood(const struct snapshot *snapshot,
                                     const struct slotshare_counter_stat *stat) {
    enum { MINUTE_S = 60 };
    bool has_queue = false;
    for (size_t i = 0; i < snapshot->reports.count; i++) {
        has_queue |= snapshot->reports.report[i]->is_listed;
    }

    return stat->seconds >= MINUTE_S && stat->limit > 0 && stat->cluster_in_use >= stat->limit &&
           stat->refusals > stat->takes + (uint64_t)stat->limit && !has_queue &&
           counter_is_of_sender(stat->name);
}

/* For a single host, and for a member whose bridge is dead or publishes no table. */
static json_t *build_local_mail_table(const struct snapshot *snapshot) {
    const struct slotshare_segment_stat *segment = &snapshot->segment.stat;
    static const struct mail_reports none;
    struct mail_host *host = calloc(snapshot->members + 1, sizeof *host);
    if (host == NULL) {
        return NULL;
    }

    size_t hosts = 0;
    host[hosts++] = (struct mail_host){segment->clustered ? segment->node : "", &snapshot->reports};
    for (size_t i = 0; i < snapshot->members; i++) {
        if (strcmp(snapshot->member[i].stat.name, host[0].name) != 0) {
            host[hosts++] = (struct mail_host){snapshot->member[i].stat.name, &none};
        }
    }
    json_t *table = mail_table_merge(host, hosts);
    free(host);
    return table;
}

/* Where a host reports no queue, only the refusals show that mail waits. */
static void add_rows_for_delaying_limits(struct snapshot *snapshot, slotshare *handle) {
    size_t i;
    json_t *entry;
    json_array_foreach(json_object_get(snapshot->status_file, "trouble"), i, entry) {
        if (field_equals(entry, "kind", PROBLEM_WAITS)) {
            mail_table_add_row_if_missing(snapshot->mail, handle, field_text(entry, "about"));
        }
    }
    for (i = 0; i < snapshot->counters; i++) {
        if (snapshot->counter[i].held_since != 0) {
            mail_table_add_row_if_missing(snapshot->mail, handle, snapshot->counter[i].stat.name);
        }
    }
}

static bool closes_any_receiver(slotshare *handle) {
    const struct slotshare_connection to = {.domain = "any.invalid", .host = "mx.any.invalid"};
    struct slotshare_explanation why;
    if (slotshare_explain(handle, &to, &why) != SLOTSHARE_OK) {
        return false;
    }

    for (size_t i = 0; i < why.count; i++) {
        if (why.counter[i].limit == 0 && !why.counter[i].observed) {
            return true;
        }
    }
    return false;
}

void snapshot_read_mail_queue_table(struct snapshot *snapshot, slotshare *handle) {
    json_t *table = json_object_get(snapshot->status_file, "mail");
    if (!json_is_object(table)) {
        if (snapshot->own_mail == NULL) {
            snapshot->own_mail = build_local_mail_table(snapshot);
        }
        table = snapshot->own_mail;
    }

    /* The next reading can use that table again, so further rows go into a copy. */
    snapshot->mail = json_copy(table);
    (void)json_object_set_new(snapshot->mail, "limits",
                              json_copy(json_object_get(table, "limits")));
    add_rows_for_delaying_limits(snapshot, handle);
    flag_quotas_without_bridge(snapshot, handle);
    snapshot->closes_all = json_array_size(json_object_get(snapshot->mail, "limits")) > 0 &&
                           closes_any_receiver(handle);
}
