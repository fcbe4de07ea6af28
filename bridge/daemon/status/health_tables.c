/* SPDX-License-Identifier: MIT */
/*
 * The health checks for tables of the bridge that are nearly full. Each table has a fixed size, and
 * a struct problem_table says what is lost when it is full. A table that is only a record
 * (`is_record`) delays no mail, so it gives a note instead of a warning, and is logged less often.
 */
#include "bridge/daemon/status/health_tables.h"

#include "base/macros.h"
#include "base/time_units.h"
#include "bridge/daemon/audit/write.h"

static const struct problem_table contended_table = {
    .name = "contended counters",
    .when_full = "further ones get only this host's base share",
    .advice = "raise counters in [node], and restart the bridge; or count fewer names separately"};
static const struct problem_table cluster_usage_table = {
    .name = "usage",
    .when_full = "status and back_off see only this host's use of further counters",
    .is_record = true};
static const struct problem_table rates_table = {
    .name = "reported rates",
    .when_full = "the other members do not see this host's use of the least used rate limits",
    .is_record = true};
static const struct problem_table audit_log_table = {
    .name = "changes", .when_full = "it no longer reaches back a week", .is_record = true};

bool health_member_may_omit_rates(const struct daemon *daemon, const struct member *member) {
    return problem_list_find(&daemon->status.problems, PROBLEM_RECORD, member->name,
                             rates_table.name) != NULL;
}

static void add_full_table_problems(const struct daemon *daemon, struct problem_list *out) {
    if (daemon->conf->clustered) {
        problem_add_if_table_is_full(out, &cluster_usage_table,
                                     usage_table_row_count(daemon->totals), USAGE_COUNTERS_MAX);
    }

    if (daemon->conf->clustered && daemon->control != NULL) {
        const uint32_t used = control_count_rate_limits_in_use(daemon->control);
        problem_add_if_table_is_full(out, &rates_table, MIN(used, CONTROL_BUSY_RATES),
                                     CONTROL_BUSY_RATES);
    }

    /* Report the table of contended counters as full for a while after it was last full. */
    if (daemon->keys_full_at != 0 && daemon->now < daemon->keys_full_at + COMPLAIN_MS) {
        problem_add_if_table_is_full(out, &contended_table, daemon->keys_max, daemon->keys_max);
    }

    /* The audit log is full if all entries that it keeps are of the last week. */
    if (daemon->auditor != NULL) {
        const int64_t since_ms = ((int64_t)time(NULL) - WEEK_S) * 1000;
        problem_add_if_table_is_full(out, &audit_log_table,
                                     audit_log_count_since(&daemon->auditor->audit_log, since_ms),
                                     AUDIT_LOG_KEPT);
    }
}

/* Return whether a table may be logged now, and if so, note that it was. It may be once in
 * `every_ms`. Each table has a time of its own, so that one which is always full hides no other. */
static bool take_turn_to_log(const char *table, uint64_t now, uint64_t every_ms) {
    enum { TABLES = 64 }; /* far more than there are */
    static struct {
        uint64_t hash; /* of the name of the table; 0: the entry is free */
        struct log_rate rate;
    } logged[TABLES];
    const uint64_t hash = name_hash_text(table);

    /* Find the table's entry, or the first free one. */
    size_t index = 0;
    while (index < TABLES - 1 && logged[index].hash != 0 && logged[index].hash != hash) {
        index++;
    }
    logged[index].hash = hash;
    return log_rate_try_take_line(&logged[index].rate, now, every_ms);
}

static void log_full_tables(struct daemon *daemon, const struct problem_list *problems,
                            const char *kind, uint64_t every_ms) {
    for (size_t i = 0; i < problems->count; i++) {
        const struct problem *row = &problems->row[i];
        if (strcmp(row->kind, kind) != 0) {
            continue;
        }
        if (!take_turn_to_log(row->about, daemon->now, every_ms)) {
            continue;
        }

        const enum log_level level =
            row->level > PROBLEM_NOTE ? LOG_LEVEL_WARNING : LOG_LEVEL_NOTICE;
        const char *advice = row->advice[0] != '\0' ? row->advice : NULL;
        log_event(daemon->log, level, "table_full", "table", row->about, "reason", row->cost,
                  "note", advice, NULL);
    }
}

void health_check_table_capacity(struct daemon *daemon, struct problem_list *out) {
    add_full_table_problems(daemon, out);
    log_full_tables(daemon, out, PROBLEM_TABLE, COMPLAIN_MS);
    log_full_tables(daemon, out, PROBLEM_RECORD, HOUR_MS);
}
