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

struct override_key {
    char text[CONF_SECTION_TEXT + 64]; /* a section's header, and the name of an option */
};

/* Return the field `of` that identifies an override of this limit's section. */
static struct override_key override_key_of_limit(const struct slotshare_limit *limit) {
    struct override_key key;
    (void)snprintf(key.text, sizeof key.text, "%s%s", limit->section,
                   name_option[name_find_limit_option(limit->option)].text);
    return key;
}

/* Fill in the section that an override with the names of this counter would create.
 * @return false: there is none, or the limit's own section takes precedence over it */
static bool find_section_of_counter(const struct slotshare_limit *limit,
                                    struct conf_override *out) {
    if (limit->scope == SLOTSHARE_SCOPE_LIMIT || !conf_override_set_counter(out, limit->counter)) {
        return false;
    }
    return out->scope != SLOTSHARE_SCOPE_NONE && out->scope <= limit->scope;
}

/* A cursor passes over the list of `count` overrides twice, so that those of the counter come
 * before those of its whole section. Its value is pass * count + index. */
enum pass { PASS_OF_COUNTER, PASS_OF_SECTION, PASSES };

static enum pass pass_of_cursor(size_t cursor, size_t count) {
    return cursor < count ? PASS_OF_COUNTER : PASS_OF_SECTION;
}

static size_t index_of_cursor(size_t cursor, size_t count) {
    return cursor < count ? cursor : cursor - count;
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

    while (*cursor < PASSES * count) {
        const enum pass pass = pass_of_cursor(*cursor, count);
        const size_t index = index_of_cursor(*cursor, count);
        (*cursor)++;

        const json_t *override = json_array_get(overrides, index);
        const char *counter = field_text(override, "counter");
        const char *target = field_text(override, "of");
        if (pass == PASS_OF_COUNTER) {
            if (strcmp(counter, escaped_counter) == 0) {
                return override;
            }
        } else if (*counter == '\0') {
            if (strcmp(target, own_section.text) == 0 || strcmp(target, new_section) == 0) {
                return override;
            }
        }
    }
    return NULL;
}

/* Set match->limit to the limit that a scope, and not a [limit], has for the option of this
 * counter. */
static void take_limit_of_scope(const struct ruleset_matches *all, const struct name_parts *name,
                                struct ruleset_match *match) {
    match->limit = SLOTSHARE_UNLIMITED;
    for (uint32_t i = 0; i < all->count; i++) {
        const bool is_scope_of_option =
            all->match[i].scope != SLOTSHARE_SCOPE_LIMIT && all->match[i].option == name->option;
        if (is_scope_of_option) {
            match->limit = all->match[i].limit;
        }
    }
}

/* Set match->limit to what the rules have for a counter, or leave it if they have nothing. `name`
 * is the split name of the counter, and `matches` is scratch space. */
static void find_limit_in_rules(const struct ruleset *rules, const struct findings *facts,
                                const struct slotshare_limit *limit, const struct name_parts *name,
                                struct ruleset_matches *matches, struct ruleset_match *match) {
    const bool is_in_file = ruleset_resolve_counter(rules, limit->counter, match) == SLOTSHARE_OK;
    if (is_in_file || name->limit != NULL) {
        return;
    }

    /* An override has created the counter's section, so use the scope that would apply instead. */
    const bool of_messages = conf_counts_messages(name->option);
    if (ruleset_resolve(rules, &facts->connection, of_messages, matches) == SLOTSHARE_OK) {
        take_limit_of_scope(matches, name, match);
    }
}

int limit_without_override(const struct findings *facts, const struct slotshare_limit *limit,
                           const json_t *override) {
    const json_t *lowered = json_object_get(override, "lowered");
    struct name_parts name;
    struct ruleset_match match = {.limit = SLOTSHARE_UNLIMITED};
    struct ruleset rules = {.size = 0};
    void *compiled_rules = NULL;

    if (lowered != NULL) {
        return (int)field_number(lowered, "from");
    }

    /* The segment has the override in its rules, so compile those of the file alone. */
    const bool can_look_up = facts->conf != NULL && name_split_counter(limit->counter, &name);
    if (can_look_up && ruleset_compile(facts->conf, &compiled_rules, &rules.size) == 0) {
        struct ruleset_matches matches;
        rules.base = compiled_rules;

        find_limit_in_rules(&rules, facts, limit, &name, &matches, &match);
    }

    free(compiled_rules);
    return match.limit;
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

/* Return whether `next` explains a limit better than the override that is chosen so far. The first
 * override whose number is the limit stays chosen, unless a later one is still pending. */
static bool replaces_choice(const json_t *next, const json_t *chosen,
                            const struct slotshare_limit *limit) {
    const bool chosen_sets_limit = chosen != NULL && field_number(chosen, "limit") == limit->limit;
    if (!chosen_sets_limit) {
        return true;
    }
    return !override_is_in_force(next, limit);
}

const json_t *explain_find_override_of_limit(const struct findings *facts,
                                             const struct slotshare_limit *limit) {
    const json_t *chosen = NULL;
    size_t cursor = 0;

    for (;;) {
        const json_t *next = explain_next_override_of_limit(facts, limit, &cursor);
        if (next == NULL) {
            return chosen;
        }

        if (replaces_choice(next, chosen, limit)) {
            chosen = next;
        }
    }
}

/* Write who has set an override, and why.
 * @param lowered  the receiver's reply that has set it; NULL: the operator `user` has */
static void write_author_and_reason(FILE *line, const json_t *override, const json_t *lowered,
                                    const char *user) {
    const char *reason;
    if (lowered != NULL) {
        fprintf(line, " by %s", "a receiver's reply");
        reason = field_text(lowered, "reply");
    } else {
        fprintf(line, " by %s", *user != '\0' ? user : "an override");
        reason = field_text(override, "reason");
    }

    if (*reason != '\0') {
        fprintf(line, " (%s)", reason);
    }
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
    write_author_and_reason(line, override, lowered, user);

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
