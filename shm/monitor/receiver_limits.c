/* SPDX-License-Identifier: MIT */
/*
 * Describe limits as JSON for the status page. The library's explanations supply the facts, so a
 * counter need not exist in the segment, and limit_judge() supplies the state.
 */
#include "shm/monitor/receiver_limits.h"

#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "conf/overrides/pause.h"
#include "include/private/pauses.h"
#include "shm/monitor/health/list.h"
#include "shm/monitor/limit_command.h"
#include "shm/util/json_fields.h"

/* Rank by the state, and then by the part that is used. Connections stay open while their messages
 * wait for a rate, so a full rate comes before full connections. */
static int64_t tightness_of(const struct slotshare_limit *limit, enum limit_state state) {
    enum { PERCENT = 100 };
    const int64_t used = (int64_t)PERCENT * limit->cluster_in_use / MAX(1, limit->limit);

    return (2 * (int64_t)state * PERCENT) + MIN(PERCENT, used) + (limit->seconds != 0 && used > 0);
}

void row_limits_insert(json_t *list, json_t *limit) {
    size_t place = 0;

    while (place < json_array_size(list) &&
           field_number(json_array_get(list, place), "tightness") >=
               field_number(limit, "tightness")) {
        place++;
    }
    (void)json_array_insert(list, place, limit);
    (void)json_array_remove(list, ROW_LIMITS_MAX);
}

/* Judge the only limit of an explanation, by the usage of the cluster. */
static enum limit_state judge_limit(const struct row_sources *from,
                                    struct slotshare_explanation *why, bool is_per_node) {
    struct slotshare_limit *limit = &why->counter[0];
    json_t *holders = NULL;

    /* The segment has the cluster's sum only for counters that this host has used. */
    if (limit->cluster_in_use == 0 && !is_per_node) {
        limit->cluster_in_use = (int)MIN(INT32_MAX, field_number(from->usage, limit->counter));
    }
    if (from->nodes != NULL && limit->seconds != 0 && !limit->would_admit) {
        holders = from->nodes(from->daemon, limit->counter);
    }

    const struct limit_evidence evidence = {
        .recipients = 1,
        .bridge_answers = true,
        .status = from->status,
        .breakdown = json_object_get(holders, "quota"),
        .mail_waits =
            status_file_find_problem(from->status, PROBLEM_WAITS, limit->counter) != NULL};
    const struct limit_verdict verdict =
        limit_judge(from->segment->handle, why, /* index = */ 0, &evidence);
    json_decref(holders);
    return verdict.state;
}

static void add_limit(json_t *list, const struct row_sources *from, const char *counter) {
    const struct segment_reader *segment = from->segment;
    struct slotshare_explanation why;
    const struct slotshare_limit *limit = &why.counter[0];
    struct slotshare_detail detail;
    const struct limit_subject subject = {counter, &detail, segment->name, segment->directory};

    if (slotshare_explain_counter(segment->handle, counter, &why) != SLOTSHARE_OK ||
        limit->limit == SLOTSHARE_UNLIMITED ||
        slotshare_explain_detail(segment->handle, counter, NULL, &detail, sizeof detail) != 0) {
        return;
    }

    const bool is_per_node = (detail.flags & SLOTSHARE_DETAIL_PER_NODE) != 0;
    const enum limit_state state = judge_limit(from, &why, is_per_node);

    /* clang-format off */
    json_t *entry = json_pack(
        "{s:o, s:o, s:s, s:i, s:i, s:i, s:i, s:b, s:b, s:i, s:I, s:s, s:I, s:o, s:o, s:i, s:o}",
        "counter", text_to_json_string(counter),
        "section", text_to_json_string(limit->section),
        "unit", name_option[name_find_limit_option(limit->option)].unit,
        "limit", limit->limit,
        "seconds", (int)limit->seconds,
        "in_use", limit->cluster_in_use,
        "waiting", limit->waiting,
        "observed", limit->observed,
        "per_node", is_per_node,
        "state", (int)state,
        "tightness", (json_int_t)tightness_of(limit, state),
        "cause", describe_cause_name(detail.cause),
        "until", (json_int_t)detail.until,
        "reply", text_to_json_string(detail.reply),
        "file", text_to_json_string(detail.file),
        "line", (int)detail.line,
        "commands", limit_commands_json(&subject, SLOTSHARE_REFUSAL_NONE, LIMIT_COMMAND_NUMBER, "1h"));
    /* clang-format on */

    /* The command that lowers one counter of a [limit] refuses a higher number. */
    json_t *commands = json_object_get(entry, "commands");
    if (detail.section.limit[0] != '\0' && json_object_get(commands, "raise") != NULL) {
        (void)json_object_del(commands, "lower");
    }
    row_limits_insert(list, entry);
    json_decref(entry);
}

static void add_limit_of_each_option(json_t *list, const struct row_sources *from,
                                     const char *name) {
    char counter[2 * SLOTSHARE_COUNTER_MAX];

    for (enum conf_option option = CONF_OPEN; option < CONF_OPTIONS; option++) {
        (void)snprintf(counter, sizeof counter, "%s%s", name, name_option[option].suffix);
        add_limit(list, from, counter);
    }
}

json_t *row_limits_json(const struct row_sources *from, const char *row, json_t *known) {
    json_t *list = json_array();
    if (counter_is_of_pause(row)) {
        return list;
    }

    add_limit_of_each_option(list, from, row);
    for (void *each = json_object_iter(known); each != NULL;
         each = json_object_iter_next(known, each)) {
        add_limit_of_each_option(list, from, json_object_iter_key(each));
    }

    /* If no address has used a [limit] that counts each address, any address shows it. */
    if (json_array_size(list) == 0) {
        char name[SLOTSHARE_COUNTER_MAX + 1];
        const int first = (int)strcspn(row, ",");

        (void)snprintf(name, sizeof name, "%.*s," ADDRESS_PREFIX SOURCE_ADDRESS_PRIVATE "%s", first,
                       row, row + first);
        add_limit_of_each_option(list, from, name);
    }
    return list;
}

json_t *receiver_counters_json(slotshare *handle, const char *name) {
    char domain[SLOTSHARE_DOMAIN_MAX + 1];
    struct slotshare_explanation why;
    struct name_parts parts;
    json_t *counters = json_array();

    const bool is_counter = name_split_counter(name, &parts);
    if (!is_counter) {
        if (name_normalize_domain(name, domain, SLOTSHARE_DOMAIN_MAX) <= 0 || *domain == '-' ||
            !name_is_valid_host(domain) || strpbrk(domain, ".:") == NULL) {
            return json_pack("{s:o}", "counters", counters);
        }
        parts.connection = (struct slotshare_connection){.domain = domain, .host = domain};
    }

    /* Without a domain, the explanation has counters that no real mail uses. */
    const struct slotshare_connection *to = &parts.connection;
    const uint32_t count = slotshare_explain(handle, to, &why) == SLOTSHARE_OK ? why.count : 0;
    for (uint32_t i = 0; i < count; i++) {
        const char *counter = why.counter[i].counter;
        const bool is_of_host = to->host != NULL && why.counter[i].scope == SLOTSHARE_SCOPE_LIMIT;
        if (to->domain != NULL || is_of_host || counter_is_of_pause(counter)) {
            (void)json_array_append_new(counters, text_to_json_string(counter));
        }
    }

    const bool has_domain = to->domain != NULL && !name_is_pattern(to->domain);
    return json_pack("{s:o, s:s*}", "counters", counters, "domain", has_domain ? to->domain : NULL);
}

json_t *rows_that_list_hosts_json(slotshare *handle) {
    struct conf *conf = slotshare_private_read_config(handle);
    char row[SLOTSHARE_COUNTER_MAX + 1];
    json_t *rows = json_object();

    for (size_t i = 0; conf != NULL && i < conf->limits; i++) {
        if ((conf->limit[i].listed & CONF_PART_HOST) != 0) {
            name_of_section_counter(SLOTSHARE_SCOPE_LIMIT, conf->limit[i].binding, "", CONF_OPEN,
                                    row);
            (void)json_object_set_new_nocheck(rows, row, json_true());
        }
    }
    conf_free(conf);
    return rows;
}

json_t *stopping_overrides_json(slotshare *handle) {
    enum { TEXT_BYTES = 4 * 1024 * 1024 }; /* always enough: see slotshare_changes() */
    char *text = malloc(TEXT_BYTES);
    struct conf_changes changes = {0};
    json_t *list = json_array();

    const bool is_read = text != NULL && slotshare_changes(handle, text, TEXT_BYTES) == 0 &&
                         conf_changes_parse(text, strlen(text), &changes) == 0;
    for (uint32_t i = 0; is_read && i < changes.overrides; i++) {
        struct conf_override *entry = &changes.override[i];
        if (entry->limit != 0 || conf_override_is_pause(entry)) {
            continue;
        }
        if (entry->counter[0] == '\0') {
            name_of_section_counter(entry->scope, entry->binding, entry->name, entry->option,
                                    entry->counter);
        }

        /* clang-format off */
        (void)json_array_append_new(list, json_pack("{s:o, s:I, s:o, s:o}",
            "counter", text_to_json_string(entry->counter),
            "until", (json_int_t)entry->until,
            "user", text_to_json_string(entry->note.user),
            "reason", text_to_json_string(entry->note.reason)));
        /* clang-format on */
    }
    conf_changes_free(&changes);
    free(text);
    return list;
}
