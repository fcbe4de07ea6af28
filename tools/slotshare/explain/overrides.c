/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: find the overrides of a limit in the list of runtime changes, and describe
 * them.
 *
 * An override is a JSON object from changes_list(). This file reads the following fields:
 *
 *   counter    the one counter that it applies to; absent if it applies to a whole section
 *   of         its section and option
 *   limit      the number that it sets; `until` is its end, in seconds since 1970
 *   user       the operator who has set it, with a `reason`
 *   lowered    present if a receiver's `reply` has set it instead; `from` is the former limit
 *   waits_for  present until the cluster has committed it: the members that must still confirm it
 */
#include "tools/slotshare/explain/overrides.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "conf/base/sender.h"
#include "conf/ruleset/describe.h"
#include "conf/ruleset/ruleset.h"
#include "tools/slotshare/changes/override_list.h"

/* Fill in the section that an override with the names of this counter would create. A counter has
 * at least the names of its section, so that is the limit's own section or a narrower one.
 * @return false: no section can have these names */
static bool find_section_of_counter(const struct slotshare_limit *limit,
                                    struct conf_override *out) {
    return limit->scope != SLOTSHARE_SCOPE_LIMIT &&
           conf_override_set_counter(out, limit->counter) && out->scope != SLOTSHARE_SCOPE_NONE;
}

const json_t *explain_next_override_of_limit(const struct findings *facts,
                                             const struct slotshare_limit *limit, size_t *cursor) {
    const json_t *overrides = json_object_get(facts->changes, "overrides");
    const size_t count = json_array_size(overrides);
    const struct override_key own_section = override_key_of_limit(limit);

    /* An override can create a section with the names of this counter. Until the cluster commits
     * it, the limit still has its former section, so look for both. */
    char new_section[CONF_SECTION_TEXT] = "";
    struct conf_override of_counter = {.scope = SLOTSHARE_SCOPE_NONE};
    if (find_section_of_counter(limit, &of_counter)) {
        of_counter.counter[0] = '\0'; /* name the section, and not the counter */
        (void)conf_override_format_target(&of_counter, new_section);
    }

    char escaped_counter[TEXT_ESCAPED(SLOTSHARE_COUNTER_MAX)]; /* as JSON has it */
    text_escape(escaped_counter, sizeof escaped_counter, limit->counter);

    /* Pass over the list twice, so that those of the counter come before those of its section. */
    while (*cursor < 2 * count) {
        const bool is_first_pass = *cursor < count;
        const json_t *override =
            json_array_get(overrides, is_first_pass ? *cursor : *cursor - count);
        (*cursor)++;

        const char *counter = field_text(override, "counter");
        const bool is_of_section =
            *counter == '\0' && (field_equals(override, "of", own_section.text) ||
                                 field_equals(override, "of", new_section));

        if (is_first_pass ? strcmp(counter, escaped_counter) == 0 : is_of_section) {
            return override;
        }
    }
    return NULL;
}

/* Return the limit that the file alone has for the connections of a counter. */
static int limit_in_file(const struct findings *facts, const char *counter) {
    struct ruleset_matches all = {.count = 1};
    struct ruleset rules = {.size = 0};
    void *compiled = NULL;
    int limit = SLOTSHARE_UNLIMITED;

    if (facts->conf == NULL || ruleset_compile(facts->conf, &compiled, &rules.size) != 0) {
        return limit;
    }

    /* If the file has no counter of that name, find the scope that would apply instead. */
    rules.base = compiled;
    if (ruleset_resolve_counter(&rules, counter, all.match) == SLOTSHARE_OK ||
        ruleset_resolve(&rules, &facts->connection, /* message = */ false, &all) == SLOTSHARE_OK) {
        for (uint32_t i = 0; i < all.count; i++) {
            if (all.match[i].scope != SLOTSHARE_SCOPE_LIMIT && all.match[i].option == CONF_OPEN) {
                limit = all.match[i].limit;
            }
        }
    }
    free(compiled);
    return limit;
}

int limit_without_override(const struct findings *facts, const struct slotshare_limit *limit,
                           const json_t *override) {
    const json_t *lowered = json_object_get(override, "lowered");
    const struct slotshare_detail *detail = explain_details_of_limit(facts, limit);

    if (lowered != NULL) {
        return (int)field_number(lowered, "from");
    }

    /* A section that only an override makes has no line, and hides the one that it replaces. */
    const bool is_in_file = detail->line != 0 || limit->scope == SLOTSHARE_SCOPE_LIMIT;
    return is_in_file ? detail->base_limit : limit_in_file(facts, limit->counter);
}

bool override_creates_new_section(const json_t *override, const struct slotshare_limit *limit) {
    if (override == NULL || json_object_get(override, "counter") != NULL) {
        return false;
    }
    return limit->section[0] == '\0' ||
           !field_equals(override, "of", override_key_of_limit(limit).text);
}

bool override_is_in_force(const json_t *override, const struct slotshare_limit *limit) {
    return *field_text(override, "waits_for") == '\0' ||
           field_number(override, "limit") == limit->limit;
}

const json_t *explain_find_override_of_limit(const struct findings *facts,
                                             const struct slotshare_limit *limit) {
    const json_t *chosen = NULL;
    const json_t *next;
    size_t cursor = 0;

    while ((next = explain_next_override_of_limit(facts, limit, &cursor)) != NULL) {
        const bool is_settled = chosen != NULL && field_number(chosen, "limit") == limit->limit;
        if (!is_settled || !override_is_in_force(next, limit)) {
            chosen = next;
        }
    }
    return chosen;
}

void explain_write_override_clause(FILE *line, const struct findings *facts,
                                   const struct slotshare_limit *limit) {
    const json_t *override = explain_find_override_of_limit(facts, limit);
    const json_t *lowered = json_object_get(override, "lowered");
    if (override == NULL) {
        return;
    }

    const char *waits_for = field_text(override, "waits_for");
    const char *user = field_text(override, "user");
    const int old_limit = limit_without_override(facts, limit, override);
    const int new_limit = (int)field_number(override, "limit");
    const int64_t end = field_number(override, "until");

    if (!override_is_in_force(override, limit)) {
        fprintf(line, "\n%s still applies, although it was set to %s",
                text_format_limit(limit->limit).text, text_format_limit(new_limit).text);
    } else if (new_limit == old_limit || (facts->conf == NULL && lowered == NULL)) {
        fprintf(line, ", set"); /* the old limit is the same, or unknown */
    } else {
        const char *verb = limit_is_lower(new_limit, old_limit) ? "lowered" : "raised";
        fprintf(line, ", %s from %s to %s", verb, text_format_limit(old_limit).text,
                text_format_limit(new_limit).text);
    }

    /* The override of one counter can apply to a single binding, sender or source address. */
    struct name_parts name;
    if (name_split_counter(field_text(override, "counter"), &name) &&
        name.connection.binding != NULL) {
        const struct identity from = identity_split(name.connection.binding);
        const char *kind = *from.address != '\0' ? "the source address " : "";
        fprintf(line, " for %s%s%s%s", kind, from.binding, from.sender, from.address);
    }

    const char *author = *user != '\0' ? user : "an override";
    const char *reason =
        lowered != NULL ? field_text(lowered, "reply") : field_text(override, "reason");
    fprintf(line, " by %s", lowered != NULL ? "a receiver's reply" : author);
    if (*reason != '\0') {
        fprintf(line, " (%s)", reason);
    }

    if (end > time(NULL)) {
        fprintf(line, " until %s, %s left", text_day_and_time(end).text,
                text_duration_seconds(end - time(NULL)).text);
    } else {
        fputs(" " DESCRIBE_OVERDUE, line);
    }
    if (*waits_for != '\0') {
        fprintf(line, ", not yet confirmed by %s", waits_for);
    }
}

const char *explain_name_of_limit(const struct findings *facts,
                                  const struct slotshare_limit *limit) {
    const json_t *override = explain_find_override_of_limit(facts, limit);
    if (override_creates_new_section(override, limit) && override_is_in_force(override, limit)) {
        return field_text(override, "of");
    }
    return limit->section[0] != '\0' ? limit->section : limit->counter;
}
