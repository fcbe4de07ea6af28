/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/status/health_tables.h"

#include "bridge/daemon/audit/write.h"

enum { WEEK_S = 7 * 86400, HOUR_MS = 3600000 };

static const struct problem_table contended = {
    .name = "contended counters",
    .when_full = "further ones get only this node's base share",
    .advice = "raise counters in [node], and restart the bridge; or count fewer names separately"};
static const struct problem_table usage = {
    .name = "usage",
    .when_full = "status and back_off see only this node's use of further counters",
    .is_record = true};
static const struct problem_table rates = {
    .name = "reported rates",
    .when_full = "the other members do not see this node's use of the least used rate limits",
    .is_record = true};
static const struct problem_table history = {
    .name = "history", .when_full = "it keeps only the busiest limits", .is_record = true};
static const struct problem_table changes = {
    .name = "changes", .when_full = "it no longer reaches back a week", .is_record = true};

static void add_tables(const struct daemon *daemon, struct problem_list *out) {
    if (daemon->conf->clustered) {
        problem_add_table(out, &usage, usage_table_rows(daemon->totals), USAGE_COUNTERS_MAX);
    }
    if (daemon->conf->clustered && daemon->control != NULL) {
        const uint32_t used = control_count_busy_rates(daemon->control);
        problem_add_table(out, &rates, used < CONTROL_BUSY_RATES ? used : CONTROL_BUSY_RATES,
                          CONTROL_BUSY_RATES);
    }
    if (daemon->keys_full_at != 0 && daemon->now < daemon->keys_full_at + COMPLAIN_MS) {
        problem_add_table(out, &contended, daemon->keys_max, daemon->keys_max);
    }
    problem_add_table(out, &history, history_limits(daemon->history), HISTORY_COUNTERS);
    if (daemon->auditor != NULL) {
        const int64_t since_ms = ((int64_t)time(NULL) - WEEK_S) * 1000;
        problem_add_table(out, &changes,
                          audit_log_count_since(&daemon->auditor->audit_log, since_ms),
                          AUDIT_LOG_KEPT);
    }
}

/* Log the tables of one kind, at most once in this time. */
static void log_tables(struct daemon *daemon, const struct problem_list *problems, const char *kind,
                       struct log_rate *rate, uint64_t every_ms) {
    if (problem_list_find(problems, kind, NULL, NULL) == NULL ||
        !log_rate_ok(rate, daemon->now, every_ms)) {
        return;
    }
    for (size_t i = 0; i < problems->count; i++) {
        const struct problem *row = &problems->row[i];
        if (strcmp(row->kind, kind) == 0) {
            log_event(daemon->log, row->level > PROBLEM_NOTE ? LOG_LEVEL_WARNING : LOG_LEVEL_NOTICE,
                      "table_full", "table", row->about, "reason", row->cost, "note",
                      row->advice[0] != '\0' ? row->advice : NULL, NULL);
        }
    }
}

void health_check_tables(struct daemon *daemon, struct problem_list *out) {
    static struct log_rate record_rate;
    add_tables(daemon, out);
    log_tables(daemon, out, PROBLEM_TABLE, &daemon->table_rate, COMPLAIN_MS);
    log_tables(daemon, out, PROBLEM_RECORD, &record_rate, HOUR_MS);
}
