/* SPDX-License-Identifier: MIT */
/*
 * List the runtime changes of a segment as JSON, and print such a list as text. There are four
 * kinds:
 *   override  a limit that an operator has set for a time
 *   throttle  an override of one counter that a receiver's reply has caused; it has "lowered"
 *   pace      a rate to which back-off has slowed the mail that a receiver has refused
 *   drain     a node that takes no new slots
 *
 * The list is an object with the arrays "overrides" (which include throttles) and "drained" (the
 * names of nodes), "drained_by" (the user and reason for each of those names), and "paces" and
 * "pauses" (shm/monitor/pauses.h) if there are any.
 * The bridge's answer to "status" has its "changes" in the same form.
 */
#include "tools/slotshare/changes/override_list.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <slotshare/stat.h>

#include "base/macros.h"
#include "conf/base/limit_title.h"
#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "conf/overrides/pause.h"
#include "conf/ruleset/describe.h"
#include "shm/monitor/format/override_json.h"
#include "shm/monitor/pauses.h"
#include "tools/slotshare/base/commands.h"

enum { FORMAT_VERSION = 1 };

static json_t *runtime_changes_to_json(const struct conf_changes *changes) {
    json_t *overrides = json_array();
    json_t *drained = json_array();
    json_t *drained_by = json_object();

    for (uint32_t i = 0; i < changes->overrides; i++) {
        (void)json_array_append_new(overrides, override_json(&changes->override[i]));
    }
    for (uint32_t i = 0; i < changes->nodes; i++) {
        const struct conf_node *node = &changes->node[i];
        (void)json_array_append_new(drained, text_to_json_string(node->name));
        (void)json_object_set_new(drained_by, node->name,
                                  override_user_and_reason_json(&node->note));
    }

    /* clang-format off */
    return json_pack("{s:i, s:o, s:o, s:o}",
                     "format", FORMAT_VERSION,
                     "overrides", overrides,
                     "drained", drained,
                     "drained_by", drained_by);
    /* clang-format on */
}

/* Return whether an object of overrides by their "of" has this one, with its number and end. */
static bool index_has_override(const json_t *index, const json_t *override) {
    const json_t *found = json_object_get(index, field_text(override, "of"));
    return found != NULL && field_number(found, "limit") == field_number(override, "limit") &&
           field_number(found, "until") == field_number(override, "until");
}

/* To lower a single counter needs no commit. */
static bool needs_commit(const json_t *override) {
    return json_object_get(override, "counter") == NULL || field_is_true(override, "raise");
}

/* Add what the bridge knows and the cluster has not committed yet. */
static void add_uncommitted_changes(json_t *list, const json_t *status) {
    const json_t *changes = json_object_get(status, "changes");
    const char *awaited = field_text(json_object_get(status, "pending"), "waits_for");
    json_t *waits_for = json_string(*awaited != '\0' ? awaited : "the coordinator");
    json_t *overrides = json_object_get(list, "overrides");
    json_t *drained = json_object_get(list, "drained");
    json_t *drained_by = json_object_get(list, "drained_by");

    json_t *committed = json_object();
    size_t i;
    json_t *item;
    json_array_foreach(overrides, i, item) {
        if (needs_commit(item)) {
            (void)json_object_set(committed, field_text(item, "of"), item);
        }
    }

    json_array_foreach(json_object_get(changes, "overrides"), i, item) {
        if (needs_commit(item) && !index_has_override(committed, item)) {
            json_t *copy = json_copy(item);
            (void)json_object_set(copy, "waits_for", waits_for);
            (void)json_array_append_new(overrides, copy);
        }
    }

    json_array_foreach(json_object_get(changes, "drained"), i, item) {
        const char *node = json_string_value(item);
        if (node != NULL && json_object_get(drained_by, node) == NULL) {
            json_t *copy = json_copy(json_object_get(json_object_get(changes, "drained_by"), node));
            (void)json_object_set(copy, "waits_for", waits_for);
            (void)json_array_append(drained, item);
            (void)json_object_set_new(drained_by, node, copy);
        }
    }

    json_decref(committed);
    json_decref(waits_for);
}

int changes_read(slotshare *handle, struct conf_changes *out) {
    enum { TEXT_BYTES = 4 * 1024 * 1024 }; /* always enough: see slotshare_changes() */
    char *text = malloc(TEXT_BYTES);

    int result = SLOTSHARE_ESYSTEM;
    if (text != NULL) {
        result = slotshare_changes(handle, text, TEXT_BYTES);
    }
    if (result == SLOTSHARE_OK && conf_changes_parse(text, strlen(text), out) != 0) {
        result = SLOTSHARE_EDAMAGED;
    }

    for (uint32_t i = result == SLOTSHARE_OK ? out->overrides : 0; i > 0; i--) {
        if (conf_override_is_pause(&out->override[i - 1])) {
            conf_override_remove(out, &out->override[i - 1]);
        }
    }

    free(text);
    return result;
}

/* Describe the mail that the receiver has refused last. @return NULL: this host knows of none */
static json_t *last_refused_stream(const struct slotshare_pace_stat *pace) {
    const struct identity from = identity_split(pace->binding);
    if (pace->domain[0] == '\0') {
        return NULL;
    }
    /* clang-format off */
    return json_pack("{s:s, s:s, s:s, s:s}",
                     "binding", from.binding,
                     "address", from.address,
                     "sender", from.sender,
                     "domain", pace->domain);
    /* clang-format on */
}

static json_t *pace_to_json(const struct slotshare_pace_stat *pace) {
    const json_int_t per_minute = (json_int_t)pace->per_minute;
    json_t *paused_until = pace->paused_until != 0 ? json_integer(pace->paused_until) : NULL;

    /* clang-format off */
    return json_pack("{s:s, s:s, s:s, s:I, s:o?, s:s, s:I, s:o?}",
                     "name", pace->name,
                     "counter", pace->counter,
                     "host", pace->host,
                     "per_minute", per_minute,
                     "paused_until", paused_until,
                     "reply", pace->reply,
                     "streams", (json_int_t)pace->streams,
                     "last_refused", last_refused_stream(pace));
    /* clang-format on */
}

/* A callback of slotshare_stat_paces(): append a pace to the list, unless it delays no mail any
 * more. Return 0 to go on. */
static int add_pace(const struct slotshare_pace_stat *pace, void *list) {
    if (pace->has_let_go) {
        return 0;
    }

    if (json_object_get(list, "paces") == NULL) {
        (void)json_object_set_new(list, "paces", json_array());
    }
    json_t *paces = json_object_get(list, "paces");
    return json_array_append_new(paces, pace_to_json(pace));
}

int changes_list(slotshare *handle, const json_t *status, json_t **out) {
    struct conf_changes changes = {0};
    const int result = changes_read(handle, &changes);
    if (result == SLOTSHARE_OK) {
        *out = runtime_changes_to_json(&changes);
        add_uncommitted_changes(*out, status);
        (void)slotshare_stat_paces(handle, add_pace, *out);

        json_t *pauses = pauses_read(handle);
        (void)json_object_set(*out, "pauses", json_array_size(pauses) > 0 ? pauses : NULL);
        json_decref(pauses);
    }
    conf_changes_free(&changes);
    return result;
}

/* ---- as text ---- */

enum {
    NUMBER_WIDTH = 10, /* of the column that has the limit, "drained" or "pace" */
    INDENT_MAX = 40,   /* bytes for the spaces that begin a further line of a change */
    CHANGE_TEXT_MAX = 2048,
};

/* Print the receiver's reply that has caused a throttle. `lowered` is NULL for an override that
 * an operator has set, and then nothing is printed. */
static void print_throttle_cause(FILE *out, const char *indent, const json_t *lowered) {
    if (lowered == NULL) {
        return;
    }

    const char *verb = field_is_true(lowered, "climbs") ? "climbs back to" : "was";
    print_line(out, "%s%s %s; at %s a receiver replied to %s: %s", indent, verb,
               text_format_limit(field_number(lowered, "from")).text,
               text_day_and_time(field_number(lowered, "at")).text, field_text(lowered, "node"),
               field_text(lowered, "reply"));
}

/* Print a change with its user and reason, and the members that have not confirmed it. */
static void print_change(FILE *out, const char *what, const json_t *change, const char *indent) {
    const char *user = field_text(change, "user");
    const char *reason = field_text(change, "reason");
    const char *waits_for = field_text(change, "waits_for");

    if (*user != '\0' || *reason != '\0') {
        const char *author = *user != '\0' ? user : "an operator";
        const char *separator = *reason != '\0' ? ": " : "";
        print_line(out, "%s, by %s%s%s", what, author, separator, reason);
    } else {
        print_line(out, "%s", what);
    }

    if (*waits_for != '\0') {
        print_line(out, "%snot yet confirmed by %s", indent, waits_for);
    }
}

void print_override(FILE *out, const char *before, const json_t *override) {
    char indent[INDENT_MAX];
    char until[128] = " " DESCRIBE_OVERDUE;
    char what[CHANGE_TEXT_MAX];
    const int64_t end = field_number(override, "until");

    (void)snprintf(indent, sizeof indent, "%*s", (int)strlen(before) + NUMBER_WIDTH, "");
    if (end > time(NULL)) {
        (void)snprintf(until, sizeof until, " until %s, %s left", text_day_and_time(end).text,
                       text_duration_seconds(end - time(NULL)).text);
    }

    (void)snprintf(what, sizeof what, "%s%-9s %s%s", before,
                   text_format_limit(field_number(override, "limit")).text,
                   limit_title(field_text(override, "of")).text, until);
    print_change(out, what, override, indent);
    print_throttle_cause(out, indent, json_object_get(override, "lowered"));
}

void write_mail_delayed_by_pace(FILE *out, const json_t *pace) {
    enum { FIELD, LABEL }; /* a field of "last_refused", and the words before its value */
    static const char *const parts[][2] = {
        {[FIELD] = "domain", [LABEL] = ", on this host the last to"},
        {[FIELD] = "sender", [LABEL] = ", sender"},
        {[FIELD] = "binding", [LABEL] = ", binding"},
        {[FIELD] = "address", [LABEL] = ", address"},
    };

    if (field_number(pace, "streams") == 0) {
        fputs("that holds no mail on this host, until the receiver refuses some here", out);
        return;
    }

    fputs("that holds only refused senders and domains", out);
    for (size_t i = 0; i < ARRAY_SIZE(parts); i++) {
        const char *name = field_text(json_object_get(pace, "last_refused"), parts[i][FIELD]);
        if (*name != '\0') {
            fprintf(out, "%s %s", parts[i][LABEL], name);
        }
    }
}

static void print_pace(const char *before, const json_t *pace) {
    char text[DESCRIBE_CAUSE_TEXT];
    const int64_t until = json_integer_value(json_object_get(pace, "paused_until"));
    describe_pace((unsigned)field_number(pace, "per_minute"), until, text_day_and_time(until).text,
                  field_text(pace, "reply"), text);

    /* Leave out the last part of the name, which is ",pace". */
    char name[SLOTSHARE_COUNTER_MAX + 1];
    (void)snprintf(name, sizeof name, "%s", field_text(pace, "name"));
    char *suffix = strrchr(name, ',');
    if (suffix != NULL) {
        *suffix = '\0';
    }
    print_line(stdout, "%space      %s: %s", before, limit_title(name).text, text);

    printf("%s          ", before);
    write_mail_delayed_by_pace(stdout, pace);
    putchar('\n');
}

bool print_changes(const char *before, const json_t *changes) {
    const json_t *overrides = json_object_get(changes, "overrides");
    const json_t *drained = json_object_get(changes, "drained");
    const json_t *paces = json_object_get(changes, "paces");
    char indent[INDENT_MAX];
    (void)snprintf(indent, sizeof indent, "%*s", (int)strlen(before) + NUMBER_WIDTH, "");

    size_t i;
    json_t *item;
    json_array_foreach(overrides, i, item) {
        print_override(stdout, before, item);
    }
    json_array_foreach(drained, i, item) {
        const char *node = json_is_string(item) ? json_string_value(item) : "?";
        char what[CHANGE_TEXT_MAX];
        (void)snprintf(what, sizeof what, "%sdrained   %s", before, node);
        print_change(stdout, what, json_object_get(json_object_get(changes, "drained_by"), node),
                     indent);
    }
    json_array_foreach(paces, i, item) {
        print_pace(before, item);
    }

    return json_array_size(overrides) + json_array_size(paces) + json_array_size(drained) > 0;
}

struct override_key override_key_of_limit(const struct slotshare_limit *limit) {
    struct override_key key;
    (void)snprintf(key.text, sizeof key.text, "%s%s", limit->section,
                   name_option[name_find_limit_option(limit->option)].text);
    return key;
}
