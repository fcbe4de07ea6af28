/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain --json: convert the findings to one JSON object. Scripts read it, and the
 * help text in explain.c lists its fields.
 *
 * The object has the connection, an array "scopes" with each step of the search for its limit,
 * and an array "counters" with each limit that applies. Its top level repeats the fields of one
 * of those limits. Some fields exist only if the limits were read from a file, and others only
 * for a segment.
 */
#include <stdlib.h>

#include "conf/base/sender.h"
#include "shm/monitor/format/json.h"
#include "tools/slotshare/explain/advice.h"
#include "tools/slotshare/explain/explain.h"
#include "tools/slotshare/explain/refusals.h"

enum { FORMAT_VERSION = 1 }; /* increase it when the meaning of a field changes */

static json_t *line_number_json(unsigned line) {
    return line != 0 ? json_integer(line) : json_null();
}

static json_t *text_or_null_json(const char *text) {
    return *text != '\0' ? text_to_json_string(text) : json_null();
}

/* Say where a scope's limit is set: by a line number for a file, and by a text for a segment. */
static json_t *position_of_step_json(const struct findings *facts, size_t index) {
    const struct slotshare_step *step = &facts->step[index];
    if (!step->set) {
        return json_null();
    }
    if (facts->file != NULL) {
        return line_number_json(facts->step_line[index]);
    }
    return text_to_json_string(step->source);
}

static json_t *scope_json(const struct findings *facts, size_t index) {
    const struct slotshare_step *step = &facts->step[index];
    json_t *position = position_of_step_json(facts, index);

    /* clang-format off */
    return json_pack("{s:s, s:b, s:b, s:o, s:b, s:o}",
                     "scope", slotshare_scope_name(step->scope),
                     "applies", step->applies,
                     "set", step->set,
                     "limit", step->set ? json_integer(step->limit) : json_null(),
                     "observed", step->set && step->observed,
                     facts->file != NULL ? "line" : "source", position);
    /* clang-format on */
}

/* The list is empty if a counter is explained, and not a connection. */
static json_t *scopes_json(const struct findings *facts) {
    json_t *list = json_array();

    for (size_t i = 0; !explain_asks_about_counter(facts) && i < SLOTSHARE_STEPS; i++) {
        (void)json_array_append_new(list, scope_json(facts, i));
    }
    return list;
}

/* Return the fields that a limit has only if it was read from a segment. */
static json_t *usage_fields_json(const struct findings *facts,
                                 const struct slotshare_limit *limit) {
    size_t cursor = 0;
    const json_t *override = explain_next_override_of_limit(facts, limit, &cursor);
    json_t *lowered = json_object_get(override, "lowered");
    const struct limit_subject subject = explain_subject_of(facts, limit);
    const enum slotshare_refusal refusal = explain_refusal_of(facts, limit);

    /* clang-format off */
    return json_pack("{s:i, s:i, s:i, s:b, s:s, s:o, s:O*}",
                     "share", limit->share,
                     "in_use", limit->in_use,
                     "cluster_in_use", limit->cluster_in_use,
                     "would_admit", limit->would_admit,
                     "refusal", describe_refusal_name(refusal),
                     "commands", limit_commands_json(&subject, refusal, LIMIT_COMMAND_NUMBER,
                                                     EXPLAIN_OVERRIDE_TIME),
                     "lowered", lowered);
    /* clang-format on */
}

/* Return the fields that only a rate limit has. */
static json_t *rate_fields_json(const struct findings *facts, const struct slotshare_limit *limit) {
    const bool has_retry_time =
        facts->file == NULL && !limit->would_admit && limit->retry_ms != UINT64_MAX;
    json_t *retry = has_retry_time ? json_integer((json_int_t)limit->retry_ms) : json_null();

    /* clang-format off */
    return json_pack("{s:I, s:o, s:O*}",
                     "seconds", (json_int_t)limit->seconds,
                     "retry_ms", retry,
                     "quota", explain_quota_breakdown_of(facts, limit));
    /* clang-format on */
}

static json_t *limit_json(const struct findings *facts, const struct slotshare_limit *limit) {
    const struct slotshare_detail *detail = explain_details_of_limit(facts, limit);

    /* clang-format off */
    json_t *json = json_pack("{s:o, s:s, s:i, s:b, s:i, s:s, s:o, s:o, s:o, s:o}",
                             "counter", text_to_json_string(limit->counter),
                             "scope", slotshare_scope_name(limit->scope),
                             "limit", limit->limit,
                             "observed", limit->observed,
                             "reserve", limit->reserve,
                             "option", limit->option,
                             "section", text_or_null_json(limit->section),
                             "file", text_or_null_json(detail->file),
                             "line", line_number_json(detail->line),
                             "source", text_to_json_string(limit->source));
    /* clang-format on */

    /* clang-format off */
    json_t *cause = json_pack("{s:s, s:I, s:i}",
                              "cause", describe_cause_name(detail->cause),
                              "until", (json_int_t)detail->until,
                              "base_limit", detail->base_limit);
    /* clang-format on */
    (void)json_object_update_new(json, cause);

    if (facts->file != NULL) {
        (void)json_object_update_new(json, json_pack("{s:i}", "opening_share", limit->share));
    } else {
        (void)json_object_update_new(json, usage_fields_json(facts, limit));
    }
    if (explain_is_rate_limit(limit)) {
        (void)json_object_update_new(json, rate_fields_json(facts, limit));
    }
    return json;
}

static json_t *limits_json(const struct findings *facts) {
    json_t *list = json_array();

    for (uint32_t i = 0; i < facts->why.count; i++) {
        (void)json_array_append_new(list, limit_json(facts, &facts->why.counter[i]));
    }
    return list;
}

/* Return the fields of the top level that exist only for a file, or only for a segment. */
static json_t *origin_fields_json(const struct findings *facts) {
    const struct slotshare_explanation *why = &facts->why;
    json_t *waits = json_object_get(facts->snapshot.answer, "waits");

    if (facts->file != NULL) {
        return json_pack("{s:s, s:o}", "from", "config", "file", text_to_json_string(facts->file));
    }

    /* clang-format off */
    return json_pack("{s:s, s:b, s:b, s:o, s:o, s:o, s:b, s:o, s:o}",
                     "from", "segment",
                     "session", why->session,
                     "would_admit", explain_cluster_has_room(facts),
                     "reason", text_to_json_string(why->reason),
                     "decided_by", text_to_json_string(explain_decisive_limit(facts)->counter),
                     "holders", snapshot_rows_json(&facts->snapshot, VIEW_SLOTS),
                     "answered", (int)facts->snapshot.answered,
                     "nodes", snapshot_rows_json(&facts->snapshot, VIEW_NODES),
                     "waits", waits != NULL ? json_incref(waits) : json_array());
    /* clang-format on */
}

json_t *explain_json(const struct findings *facts) {
    const struct slotshare_connection *connection = &facts->connection;
    const struct slotshare_limit *winner = explain_limit_of_winning_scope(facts);
    const struct identity from = identity_split(connection->binding);
    char *answer = explain_summary_line(facts);

    /* clang-format off */
    json_t *root = json_pack("{s:i, s:o, s:o, s:o, s:o, s:o, s:b, s:o, s:o}",
                             "format", FORMAT_VERSION,
                             "answer", text_to_json_string(answer != NULL ? answer : ""),
                             "binding", text_to_json_string(from.binding),
                             "sender", text_to_json_string(from.sender),
                             "domain", text_to_json_string(connection->domain),
                             "host", text_to_json_string(connection->host),
                             "clustered", facts->why.clustered,
                             "scopes", scopes_json(facts),
                             "counters", limits_json(facts));
    /* clang-format on */
    free(answer);

    /* The top level repeats the winning scope's limit, or else the decisive one. */
    const struct slotshare_limit *limit = winner != NULL ? winner : explain_decisive_limit(facts);
    (void)json_object_update_new(root, limit_json(facts, limit));
    (void)json_object_update_new(root, origin_fields_json(facts));
    return root;
}
