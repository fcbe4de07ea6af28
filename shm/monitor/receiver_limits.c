/* SPDX-License-Identifier: MIT */
/*
 * Describe limits as JSON for the status page: those that apply to a receiver, and those that a
 * problem is about. The library's explanations (slotshare_explain()) supply the facts, so a counter
 * need not exist in the segment.
 *
 * A counter's name consists of the names that it counts by, as in "limit:google,address:192.0.2.1".
 * name_split_counter() takes it apart, which yields a connection whose other limits can be
 * explained.
 */
#include "shm/monitor/receiver_limits.h"

#include <string.h>

#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "conf/ruleset/describe.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/util/text.h"

/* Return NULL for a missing or empty name, which makes json_pack() omit its "o*" key. */
static json_t *name_json(const char *name) {
    return name != NULL ? text_json_if_nonempty(name) : NULL;
}

static json_t *names_json(const char *limit, struct slotshare_connection names) {
    const struct identity from = identity_split(names.binding);

    /* clang-format off */
    return json_pack("{s:o*, s:o*, s:o*, s:o*, s:o*, s:o*}",
                     "limit", name_json(limit),
                     "binding", name_json(from.binding),
                     "sender", name_json(from.sender),
                     "address", name_json(from.address),
                     "domain", name_json(names.domain),
                     "host", name_json(names.host));
    /* clang-format on */
}

/* Return a new object with further facts about a limit: the names of its section, its unit, and
 * why and until when it differs from the file. */
static json_t *limit_detail_json(slotshare *handle, const struct slotshare_limit *limit) {
    const struct name_option *option = &name_option[name_find_limit_option(limit->option)];
    struct slotshare_detail detail = {0};
    char title[CONF_SECTION_TEXT + 64];
    char cause[DESCRIBE_CAUSE_TEXT];

    (void)slotshare_explain_detail(handle, limit->counter, NULL, &detail, sizeof detail);
    (void)snprintf(title, sizeof title, "%s%s", limit->section, option->text);
    describe_why_limit_differs(&detail, NULL, cause);
    const struct slotshare_connection names = {.binding = detail.section.binding,
                                               .domain = detail.section.domain,
                                               .host = detail.section.host};

    /* clang-format off */
    return json_pack("{s:o, s:o, s:s, s:b, s:s, s:o, s:I, s:o, s:o, s:i}",
                     "section_names", names_json(detail.section.limit, names),
                     "of", text_to_json_string(title),
                     "unit", option->unit,
                     "per_node", (detail.flags & SLOTSHARE_DETAIL_PER_NODE) != 0,
                     "cause", describe_cause_name(detail.cause),
                     "cause_text", text_to_json_string(cause),
                     "until", (json_int_t)detail.until,
                     "reply", text_to_json_string(detail.reply),
                     "file", text_to_json_string(detail.file),
                     "line", (int)detail.line);
    /* clang-format on */
}

static void add_limit_json(json_t *list, slotshare *handle, const struct slotshare_limit *limit) {
    struct name_parts parts;
    (void)name_split_counter(limit->counter, &parts);

    /* clang-format off */
    json_t *entry = json_pack("{s:o, s:o, s:o, s:s, s:o, s:i, s:i, s:i, s:i, s:b}",
                              "counter", text_to_json_string(limit->counter),
                              "names", names_json(parts.limit, parts.connection),
                              "section", text_to_json_string(limit->section),
                              "option", limit->option,
                              "source", text_to_json_string(limit->source),
                              "limit", limit->limit,
                              "reserve", limit->reserve,
                              "seconds", (int)limit->seconds,
                              "in_use", limit->cluster_in_use,
                              "observed", limit->observed);
    /* clang-format on */
    (void)json_object_update_new(entry, limit_detail_json(handle, limit));
    (void)json_array_append_new(list, entry);
}

/* Choose the first limit whose counter names a domain or a host, or else the one that decides. */
static const struct slotshare_limit *
choose_most_relevant_limit(const struct slotshare_explanation *of_connection) {
    struct name_parts parts;

    for (uint32_t i = 0; i < of_connection->count; i++) {
        if (of_connection->counter[i].limit < 0 ||
            !name_split_counter(of_connection->counter[i].counter, &parts)) {
            continue;
        }
        if (parts.connection.domain != NULL || parts.connection.host != NULL) {
            return &of_connection->counter[i];
        }
    }
    return &of_connection->counter[of_connection->decisive];
}

json_t *receiver_limits_json(slotshare *handle, const char *name) {
    struct slotshare_explanation of_counter;
    struct slotshare_explanation of_connection;
    struct name_parts parts;
    json_t *list = json_array();

    /* A name that is not that of a counter is taken as both a domain and a host. */
    if (!name_split_counter(name, &parts)) {
        parts.connection = (struct slotshare_connection){.domain = name, .host = name};
    }

    /* Find all limits of that connection. An unknown counter of a named limit has none. */
    const bool is_counter = slotshare_explain_counter(handle, name, &of_counter) == SLOTSHARE_OK;
    if (slotshare_explain(handle, &parts.connection, &of_connection) != SLOTSHARE_OK ||
        (!is_counter && parts.limit != NULL)) {
        of_connection.count = 0;
    }
    if (!is_counter && of_connection.count == 0) {
        return list;
    }

    const struct slotshare_limit *first =
        is_counter ? &of_counter.counter[0] : choose_most_relevant_limit(&of_connection);
    add_limit_json(list, handle, first);

    for (uint32_t i = 0; i < of_connection.count; i++) {
        const char *counter = of_connection.counter[i].counter;
        /* Only a connection without a domain counts as "global". */
        if (of_connection.counter[i].limit >= 0 && strcmp(counter, first->counter) != 0 &&
            strcmp(counter, "global") != 0) {
            add_limit_json(list, handle, &of_connection.counter[i]);
        }
    }
    return list;
}

json_t *problem_limits_json(slotshare *handle, const json_t *problems) {
    struct slotshare_explanation found;
    json_t *list = json_array();
    size_t i;
    json_t *entry;

    json_array_foreach(problems, i, entry) {
        if (slotshare_explain_counter(handle, field_text(entry, "about"), &found) == SLOTSHARE_OK) {
            add_limit_json(list, handle, &found.counter[0]);
        }
    }
    return list;
}

const char *counter_of_mail_row(const struct snapshot *snapshot, const char *name) {
    static const char address_part[] = "," ADDRESS_PREFIX;
    const size_t length = strlen(name);

    for (size_t i = 0; i < snapshot->counters; i++) {
        const char *counter = snapshot->counter[i].stat.name;
        if (strncmp(counter, name, length) == 0 &&
            strncmp(counter + length, address_part, strlen(address_part)) == 0) {
            return counter;
        }
    }
    return name;
}
