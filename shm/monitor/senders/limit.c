/* SPDX-License-Identifier: MIT */
/*
 * Describe one limit of a sender: its figures, a sentence that an operator can read to a customer,
 * and notes on all that qualifies it.
 *
 * The usage is that of the bridge's breakdown (bridge/daemon/admin/quota_view.h). Without one, it
 * is this host's own, which is complete only on a single host.
 */
#include "shm/monitor/senders/limit.h"

#include <inttypes.h>
#include <stdarg.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/base/name.h"
#include "conf/check/senders.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/limit_command.h"
#include "shm/monitor/senders/title.h"
#include "shm/monitor/sentence.h"
#include "shm/monitor/verdict.h"
#include "shm/util/json_fields.h"

struct limit_facts {
    const struct sender_survey *survey;
    const struct conf_limit *section;
    struct slotshare_explanation why; /* of this counter alone */
    struct slotshare_detail detail;
    const json_t *from_bridge; /* its entry in the bridge's reply; NULL: none */
    const json_t *quota;       /* the breakdown in that */
    int64_t limit, used, set_aside, left;
    int64_t more_at; /* in seconds since 1970; 0: unknown */
    struct limit_verdict verdict;
    bool is_of_one_host; /* other members have the same limit for themselves */
};

/* ---- figures ---- */

/* Without a bridge, the time is known only if a single host has used up its quota. */
static int64_t find_more_at(const struct limit_facts *facts) {
    const struct slotshare_limit *here = &facts->why.counter[0];
    if (facts->from_bridge != NULL) {
        return field_number(facts->from_bridge, "more_at");
    }
    if (facts->why.clustered || facts->left > 0 || here->seconds <= CONF_SECONDS_STORED ||
        here->retry_ms == 0 || here->retry_ms == UINT64_MAX) {
        return 0;
    }

    const int64_t end = time(NULL) + (int64_t)(here->retry_ms / MS_PER_S);
    return end / MINUTE_S * MINUTE_S + MINUTE_S;
}

static void find_usage(struct limit_facts *facts) {
    const struct snapshot *snapshot = &facts->survey->snapshot;
    const struct slotshare_limit *here = &facts->why.counter[0];

    facts->from_bridge = json_object_get(facts->survey->counters, here->counter);
    facts->quota = json_object_get(facts->from_bridge, "quota");
    facts->is_of_one_host = facts->why.clustered && conf_is_per_node(facts->section->option);

    const struct limit_evidence evidence = {.recipients = 1,
                                            .bridge_answers = facts->survey->counters != NULL,
                                            .status = snapshot->status_file,
                                            .breakdown = facts->quota};
    facts->verdict = limit_judge(snapshot->handle, &facts->why, /* index = */ 0, &evidence);

    facts->limit = here->limit;
    facts->used = here->in_use;
    if (facts->quota != NULL) {
        facts->used = quota_used(facts->quota);
    }

    const int64_t unused = MAX(facts->limit - facts->used, 0);
    const int64_t set_aside = field_number(facts->quota, "set_aside");
    facts->set_aside = MIN(set_aside, unused);
    facts->left = unused - facts->set_aside;
    facts->more_at = find_more_at(facts);
}

static json_t *hosts_json(const struct limit_facts *facts) {
    json_t *hosts = json_array();

    if (facts->why.clustered && facts->why.counter[0].in_use > 0) {
        (void)json_array_append_new(hosts,
                                    text_to_json_string(facts->survey->snapshot.segment.stat.node));
    }
    (void)json_array_extend(hosts, json_object_get(facts->from_bridge, "hosts"));
    return hosts;
}

/* ---- words ---- */

static void write_receiver(FILE *out, const char *counter) {
    struct name_parts parts;

    (void)name_split_counter(counter, &parts);
    const struct slotshare_connection *to = &parts.connection;
    if (to->domain != NULL || to->host != NULL) {
        fprintf(out, " to %s", to->domain != NULL ? to->domain : to->host);
    }
}

static bool is_complete(const struct limit_facts *facts) {
    return facts->verdict.coverage == USAGE_COMPLETE;
}

static json_t *usage_text(const struct limit_facts *facts) {
    const struct slotshare_limit *here = &facts->why.counter[0];
    struct sentence text;
    if (!sentence_begin(&text)) {
        return json_null();
    }

    fprintf(text.out, "%s%" PRId64 " of %" PRId64 " %s", is_complete(facts) ? "" : "at least ",
            facts->used, facts->limit, name_option[facts->section->option].unit);
    write_receiver(text.out, here->counter);
    fprintf(text.out, " in %s used%s, ", text_duration_seconds(here->seconds).text,
            facts->is_of_one_host ? " on this host" : "");

    if (facts->left == 0) {
        fputs("none left", text.out);
    } else {
        fprintf(text.out, "%s%" PRId64 " left",
                facts->verdict.coverage == USAGE_PARTIAL ? "at most " : "", facts->left);
    }

    if (facts->more_at != 0) {
        fprintf(text.out, "; more is free by %s", text_day_and_time(facts->more_at).text);
    }
    return sentence_end(&text);
}

__attribute__((format(printf, 2, 3))) static void add_note(json_t *notes, const char *format, ...) {
    char text[1024];
    va_list values;

    va_start(values, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(text, sizeof text, format, values);
    va_end(values);
    (void)json_array_append_new(notes, text_to_json_string(text));
}

static void add_notes_on_section(json_t *notes, const struct conf_limit *section) {
    if ((section->listed & ~CONF_PART_SENDERS) != 0) {
        add_note(notes, "it counts only the mail for the receivers or bindings that it lists");
    }
    if (conf_is_observe_only(section)) {
        add_note(notes, "it is only observed, and holds no mail");
    }
}

static void add_note_on_cause(json_t *notes, const struct limit_facts *facts) {
    const struct slotshare_detail *detail = &facts->detail;
    const struct short_text until = text_day_and_time(detail->until);

    if (detail->cause == SLOTSHARE_CAUSE_OVERRIDE) {
        const bool is_raised = detail->base_limit >= 0 && facts->limit > detail->base_limit;
        add_note(notes, "an override has %s it from %s until %s", is_raised ? "raised" : "lowered",
                 text_format_limit(detail->base_limit).text, until.text);
    } else if (detail->until != 0) {
        char cause[DESCRIBE_CAUSE_TEXT];
        describe_why_limit_differs(detail, until.text, cause);
        add_note(notes, "%s", cause);
    }
}

/* `slotshare explain` has all reasons, and the command that ends them. */
static void add_notes_on_breakdown(json_t *notes, const struct limit_facts *facts) {
    bool has_assumed = field_number(facts->quota, "assumed") > 0;
    bool has_set_aside = facts->set_aside > 0;
    size_t i;
    const json_t *reason;

    json_array_foreach(json_object_get(facts->quota, "reasons"), i, reason) {
        if (has_assumed && field_equals(reason, "kind", "assumed")) {
            add_note(notes, "%" PRId64 " of the used ones are only assumed, because %s",
                     field_number(facts->quota, "assumed"), field_text(reason, "why"));
            has_assumed = false;
        } else if (has_set_aside && field_equals(reason, "kind", "set-aside")) {
            add_note(notes, "up to %" PRId64 " are set aside, because %s", facts->set_aside,
                     field_text(reason, "why"));
            has_set_aside = false;
        }
    }
}

/* Return why this host sends nothing of what is left; NULL: it does, or will in a moment. */
static const char *find_obstacle(const struct limit_facts *facts) {
    switch (facts->verdict.refusal) {
    case SLOTSHARE_REFUSAL_DRAINED:
        return "it is drained";
    case SLOTSHARE_REFUSAL_NO_SESSION:
        return "it is cut off from the cluster";
    case SLOTSHARE_REFUSAL_AFTER_START:
        return "it does not know what was sent before slotshare's start";
    case SLOTSHARE_REFUSAL_TABLE_FULL:
        return "a table of the segment is full";
    default:
        return NULL;
    }
}

static json_t *notes_json(const struct limit_facts *facts) {
    json_t *notes = json_array();

    add_note_on_cause(notes, facts);
    add_notes_on_section(notes, facts->section);
    add_notes_on_breakdown(notes, facts);

    const char *obstacle = facts->left > 0 ? find_obstacle(facts) : NULL;
    if (obstacle != NULL) {
        add_note(notes, "this host sends none now, because %s: see 'slotshare status'", obstacle);
    } else if (facts->left > 0 && facts->section->seconds > CONF_SECONDS_STORED &&
               !facts->survey->snapshot.segment.stat.bridge_alive) {
        add_note(notes, "what is left can wait, because slotshare-bridge does not run");
    }
    return notes;
}

/* ---- the object ---- */

/* Return whether the mail of several senders counts in this counter. */
static bool is_shared(const struct limit_facts *facts) {
    const struct conf_limit *section = facts->section;
    if (conf_counts_per_sender(section)) {
        return *sender_of_counter(facts->why.counter[0].counter).text == '*';
    }

    const char *sole = sender_sole_of_limit(facts->survey->conf, section);
    return sole == NULL || sender_kind_of(sole) == SENDER_DOMAIN;
}

static void add_command(json_t *out, const struct limit_facts *facts) {
    const struct segment_reader *reader = &facts->survey->reader;
    const struct limit_subject subject = {.counter = facts->why.counter[0].counter,
                                          .detail = &facts->detail,
                                          .name = reader->name,
                                          .directory = reader->directory};
    struct sentence command;
    enum limit_reach reach = LIMIT_REACH_NONE;

    if (sentence_begin(&command)) {
        reach =
            limit_command_write_set(command.out, &subject, LIMIT_RAISE, LIMIT_COMMAND_NUMBER, "1d");
    }
    (void)json_object_set_new(out, "command", sentence_end(&command));

    json_t *notes = json_object_get(out, "notes");
    if (field_is_true(out, "shared")) {
        add_note(notes, "several senders share it");
    } else if (reach == LIMIT_REACH_SECTION && facts->section->parts != 0) {
        add_note(notes, "its command changes the limit of all senders");
    }
    if (reach == LIMIT_REACH_NONE) {
        add_note(notes, "to raise it, edit %s:%u", facts->detail.file, facts->detail.line);
    }
}

static json_t *time_or_null(int64_t seconds) {
    return seconds != 0 ? json_integer(seconds) : json_null();
}

static json_t *section_json(const struct conf_limit *section) {
    /* clang-format off */
    return json_pack("{s:o, s:s, s:i, s:i, s:b, s:b}",
                     "section", text_to_json_string(section->binding),
                     "unit", name_option[section->option].unit,
                     "seconds", (int)section->seconds,
                     "limit", section->limit,
                     "per_node", conf_is_per_node(section->option),
                     "observed", conf_is_observe_only(section));
    /* clang-format on */
}

json_t *sender_limit_json(const struct sender_survey *survey, const char *counter) {
    struct limit_facts facts = {.survey = survey,
                                .section = limit_of_counter(survey->conf, counter)};
    slotshare *handle = survey->reader.handle;

    if (facts.section == NULL ||
        slotshare_explain_counter(handle, counter, &facts.why) != SLOTSHARE_OK ||
        slotshare_explain_detail(handle, counter, NULL, &facts.detail, sizeof facts.detail) !=
            SLOTSHARE_OK) {
        return NULL;
    }
    find_usage(&facts);

    json_t *out = section_json(facts.section);
    /* clang-format off */
    (void)json_object_update_new(out, json_pack(
        "{s:o, s:I, s:I, s:I, s:I, s:b, s:o, s:b, s:i, s:s, s:o, s:o, s:o, s:o}",
        "counter", text_to_json_string(counter),
        "limit", (json_int_t)facts.limit,
        "used", (json_int_t)facts.used,
        "left", (json_int_t)facts.left,
        "set_aside", (json_int_t)facts.set_aside,
        "is_complete", is_complete(&facts),
        "more_at", time_or_null(facts.more_at),
        "shared", is_shared(&facts),
        "file_limit", facts.detail.base_limit,
        "cause", describe_cause_name(facts.detail.cause),
        "until", time_or_null(facts.detail.until),
        "hosts", hosts_json(&facts),
        "text", usage_text(&facts),
        "notes", notes_json(&facts)));
    /* clang-format on */
    add_command(out, &facts);
    return out;
}

json_t *sender_unused_limit_json(const struct conf_limit *limit) {
    char text[128];
    json_t *notes = json_array();

    (void)snprintf(text, sizeof text, "%d %s in %s for each %s", limit->limit,
                   name_option[limit->option].unit, text_duration_seconds(limit->seconds).text,
                   (limit->parts & CONF_PART_RECEIVER) != 0 ? "receiver" : "binding or address");
    add_notes_on_section(notes, limit);

    json_t *out = section_json(limit);
    (void)json_object_update_new(out, json_pack("{s:n, s:n, s:n, s:s, s:o, s:n}", "counter", "used",
                                                "left", "text", text, "notes", notes, "command"));
    return out;
}
