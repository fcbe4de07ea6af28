/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/explain/overrides.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "conf/base/sender.h"
#include "conf/ruleset/describe.h"
#include "conf/ruleset/ruleset.h"

struct override_key {
    char text[CONF_SECTION_TEXT + 64];
};

/* Return the field `of` that identifies an override of this limit's section. */
static struct override_key override_key_of_limit(const struct slotshare_limit *limit) {
    struct override_key key;
    (void)snprintf(key.text, sizeof key.text, "%s%s", limit->section,
                   name_option[find_limit_option_by_name(limit->option)].text);
    return key;
}

const json_t *explain_next_override_of_limit(const struct found *found,
                                             const struct slotshare_limit *limit, size_t *at) {
    const json_t *overrides = json_object_get(found->changes, "overrides");
    const size_t count = json_array_size(overrides);
    const struct override_key section = override_key_of_limit(limit);
    char own[CONF_SECTION_TEXT] = "";
    struct conf_override named = {.scope = SLOTSHARE_SCOPE_NONE};
    /* Until its commit, an override that makes a section applies under the former section. */
    if (limit->scope != SLOTSHARE_SCOPE_LIMIT &&
        conf_override_set_counter(&named, limit->counter) && named.scope != SLOTSHARE_SCOPE_NONE &&
        named.scope <= limit->scope) {
        named.counter[0] = '\0';
        (void)conf_override_format_target(&named, own);
    }
    char name[TEXT_ESCAPED(SLOTSHARE_COUNTER_MAX)]; /* as JSON has it */
    text_escape(name, sizeof name, limit->counter);
    while (*at < 2 * count) {
        const bool of_counter = *at < count;
        const json_t *override = json_array_get(overrides, (*at)++ - (of_counter ? 0 : count));
        const char *counter = field_text(override, "counter");
        const char *of = field_text(override, "of");
        if (of_counter
                ? strcmp(counter, name) == 0
                : *counter == '\0' && (strcmp(of, section.text) == 0 || strcmp(of, own) == 0)) {
            return override;
        }
    }
    return NULL;
}

int limit_without_override(const struct found *found, const struct slotshare_limit *limit,
                           const json_t *override) {
    const json_t *lowered = json_object_get(override, "lowered");
    struct name_parts name;
    struct ruleset_match match = {.limit = SLOTSHARE_UNLIMITED};
    struct ruleset rules = {.size = 0};
    void *base = NULL;
    if (lowered != NULL) {
        return (int)field_number(lowered, "from");
    }
    if (found->conf != NULL && name_split_counter(limit->counter, &name) &&
        ruleset_compile(found->conf, &base, &rules.size) == 0) {
        struct ruleset_matches all;
        rules.base = base;
        if (ruleset_resolve_counter(&rules, limit->counter, &match) != SLOTSHARE_OK &&
            name.limit == NULL &&
            ruleset_resolve(&rules, &found->connection, conf_counts_messages(name.option), &all) ==
                SLOTSHARE_OK) {
            match.limit = SLOTSHARE_UNLIMITED;
            for (uint32_t i = 0; i < all.count; i++) {
                const bool same = all.match[i].scope != SLOTSHARE_SCOPE_LIMIT &&
                                  all.match[i].option == name.option;
                match.limit = same ? all.match[i].limit : match.limit;
            }
        }
    }
    free(base);
    return match.limit;
}

bool override_creates_new_section(const json_t *override, const struct slotshare_limit *limit) {
    return override != NULL && json_object_get(override, "counter") == NULL &&
           (limit->section[0] == '\0' ||
            !field_equals(override, "of", override_key_of_limit(limit).text));
}

bool override_is_in_force(const json_t *override, const struct slotshare_limit *limit) {
    return *field_text(override, "waits_for") == '\0' ||
           field_number(override, "limit") == limit->limit;
}

const json_t *find_override_of_limit(const struct found *found,
                                     const struct slotshare_limit *limit) {
    const json_t *chosen = NULL;
    const json_t *next;
    for (size_t at = 0; (next = explain_next_override_of_limit(found, limit, &at)) != NULL;) {
        if (chosen == NULL || field_number(chosen, "limit") != limit->limit ||
            !override_is_in_force(next, limit)) {
            chosen = next;
        }
    }
    return chosen;
}

void write_override_clause(FILE *line, const struct found *found,
                           const struct slotshare_limit *limit) {
    const json_t *override = find_override_of_limit(found, limit);
    const json_t *lowered = json_object_get(override, "lowered");
    struct name_parts name;
    if (override == NULL) {
        return;
    }
    const char *waits = field_text(override, "waits_for");
    const char *user = field_text(override, "user");
    const int before = limit_without_override(found, limit, override);
    const int now = (int)field_number(override, "limit");
    const int64_t end = field_number(override, "until");
    if (!override_is_in_force(override, limit)) {
        fprintf(line, "\n%s still applies, although it was set to %s",
                text_format_limit(limit->limit).text, text_format_limit(now).text);
    } else if (now == before || (found->conf == NULL && lowered == NULL)) {
        fprintf(line, ", set");
    } else {
        fprintf(line, ", %s from %s to %s", limit_is_lower(now, before) ? "lowered" : "raised",
                text_format_limit(before).text, text_format_limit(now).text);
    }
    if (name_split_counter(field_text(override, "counter"), &name) &&
        name.connection.binding != NULL) {
        const struct identity from = identity_split(name.connection.binding);
        fprintf(line, " for %s%s%s", from.binding, from.sender, from.address);
    }
    fprintf(line, " by %s",
            lowered != NULL ? "a receiver's reply"
            : *user != '\0' ? user
                            : "an override");
    const char *why =
        lowered != NULL ? field_text(lowered, "reply") : field_text(override, "reason");
    if (*why != '\0') {
        fprintf(line, " (%s)", why);
    }
    if (end > time(NULL)) {
        fprintf(line, " until %s, %s left", text_day_and_time(end).text,
                text_duration_seconds(end - time(NULL)).text);
    } else {
        fputs(" " DESCRIBE_OVERDUE, line);
    }
    if (*waits != '\0') {
        fprintf(line, ", not yet confirmed by %s", waits);
    }
}

const char *display_name_of_limit(const struct found *found, const struct slotshare_limit *limit) {
    const json_t *override = find_override_of_limit(found, limit);
    return override_creates_new_section(override, limit) && override_is_in_force(override, limit)
               ? field_text(override, "of")
           : limit->section[0] != '\0' ? limit->section
                                       : limit->counter;
}
