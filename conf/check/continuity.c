/* SPDX-License-Identifier: MIT */
/* Find the quotas and overrides that an edit would forget: see continuity.h. */
#include "conf/check/continuity.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/value.h"
#include "conf/overrides/pause.h"

/* ---- quotas ----
 *
 * An edit *moves* mail if one quota counts it only before, and another only afterwards. A quota
 * counts mail if it covers each part of its names, so the parts can be compared one by one. Only
 * the DNS and the mail server know which domains, hosts and bindings go together, so any can. */

/* A limit, with the configuration that has the names which it lists. */
struct quota {
    const struct conf *conf;
    const struct conf_limit *limit; /* NULL: this configuration has no such counters */
};

/* A quota before and after the edit. */
struct versions {
    struct quota before, after;
};

/* A quota that may lose mail, and one that may take it over. */
enum { FROM_BEFORE, FROM_AFTER, TO_BEFORE, TO_AFTER, VERSIONS };

/* What is true of some name that FROM_BEFORE and TO_AFTER both cover. */
enum { SHARED = 1, LOST = 2, GAINED = 4, MOVED = 8 /* one name is both lost and gained */ };

/* Return whether the file enforces a quota under which mail can leave. Overrides, hours and warm_up
 * change only the number of the moment. */
static bool is_quota(const struct conf_limit *limit) {
    if (limit->seconds <= CONF_SECONDS_STORED || limit->line == 0 || limit->observed) {
        return false;
    }

    const int32_t in_file = limit->overridden ? limit->base : limit->limit;
    return in_file > 0 || limit->hours != 0 || conf_has_warm_up(&limit->warm_up);
}

/* Find the limit that has the same counters. With another count_per, they have other names. */
static struct quota find_version(const struct conf *conf, const struct conf_limit *limit) {
    const struct conf_limit *same = section_find(conf, conf->limits, limit);
    const bool has_counters = same != NULL && same->seconds > CONF_SECONDS_STORED &&
                              same->parts == limit->parts && same->each == limit->each;
    return (struct quota){conf, has_counters ? same : NULL};
}

/* @param name  NULL: one that no section has */
static bool covers(struct quota quota, int part, const char *name) {
    return quota.limit != NULL && section_matches_name(quota.conf, quota.limit, part, name);
}

static unsigned compare_name(const struct quota version[VERSIONS], int part, const char *name) {
    if (!covers(version[FROM_BEFORE], part, name) || !covers(version[TO_AFTER], part, name)) {
        return 0;
    }

    const bool is_lost = !covers(version[FROM_AFTER], part, name);
    const bool is_gained = !covers(version[TO_BEFORE], part, name);
    return SHARED | (is_lost ? LOST : 0) | (is_gained ? GAINED : 0) |
           (is_lost && is_gained ? MOVED : 0);
}

/* Try each name, pattern and exception of the versions, and one for all other names. */
static unsigned compare_part(const struct quota version[VERSIONS], int part) {
    const unsigned kinds = section_listed[part].names | section_listed[part].exceptions;
    unsigned found = compare_name(version, part, /* name = */ NULL);

    for (const struct quota *quota = version; quota < version + VERSIONS; quota++) {
        if (quota->limit == NULL) {
            continue;
        }

        const char *in_header = section_name(quota->limit, part);
        if (*in_header != '\0') {
            found |= compare_name(version, part, in_header);
        }
        for (uint32_t i = 0; i < quota->limit->selectors; i++) {
            const struct conf_selector *listed = &quota->conf->selector[quota->limit->selector + i];
            if ((listed->part & kinds) != 0) {
                found |= compare_name(version, part, listed->name);
            }
        }
    }
    return found;
}

/* A receiver or a relay goes on counting, in whichever section its name is. Senders may move: to
 * change a customer's plan is to ask for the allowance of the new one. So they only have to
 * overlap. They come first, because most pairs of a large file differ in them. */
static bool moves_mail(struct versions from, struct versions to) {
    static const int parts[] = {PART_HOST, PART_DOMAIN, PART_BINDING};
    const struct quota version[VERSIONS] = {from.before, from.after, to.before, to.after};
    unsigned earlier = 0;
    bool is_moved = false;

    if (compare_part(version, PART_SENDER) == 0) {
        return false;
    }
    for (size_t i = 0; i < ARRAY_SIZE(parts); i++) {
        const unsigned found = compare_part(version, parts[i]);
        if (found == 0) {
            return false;
        }

        /* Mail can also be lost for its name in one part, and gained for that in another. */
        const bool is_crossed = ((found & LOST) != 0 && (earlier & GAINED) != 0) ||
                                ((found & GAINED) != 0 && (earlier & LOST) != 0);
        is_moved |= (found & MOVED) != 0 || is_crossed;
        earlier |= found;
    }
    return is_moved;
}

static bool share_mail(struct quota a, struct quota b) {
    return moves_mail((struct versions){.before = a}, (struct versions){.after = b});
}

/* Return whether a quota counts any mail that its version in the other configuration does not. */
static bool counts_more_than(struct quota quota, struct quota other) {
    return moves_mail((struct versions){quota, other}, (struct versions){.after = quota});
}

/* Neither a quota of connections nor one for each sender replaces one of another kind, unless the
 * operator has rewritten that very section. */
static bool can_replace(const struct conf_limit *to, const struct conf_limit *from) {
    if (conf_counts_messages(to->option) != conf_counts_messages(from->option)) {
        return false;
    }
    return conf_counts_per_sender(to) == conf_counts_per_sender(from) ||
           section_compare(to, from) == 0;
}

/* Of the scopes that match a connection, only the most specific one counts it. */
static bool applies_instead_of(const struct conf_limit *to, const struct conf_limit *from) {
    if (to->option != from->option || from->scope == SLOTSHARE_SCOPE_LIMIT) {
        return false;
    }
    if (to->scope != from->scope) {
        return to->scope < from->scope;
    }
    return name_is_pattern(from->name) &&
           (!name_is_pattern(to->name) || strlen(to->name) > strlen(from->name));
}

static void describe_restart(const struct conf_limit *from, const struct conf_limit *to,
                             char why[CONF_FORGETS_TEXT]) {
    char old_section[CONF_SECTION_TEXT];
    char new_section[CONF_SECTION_TEXT];

    (void)snprintf(
        why, CONF_FORGETS_TEXT,
        "the quota of %s would count from 0 for mail of the present %s: nothing is "
        "loaded. First let both count that mail, a new quota as a further [limit], and "
        "reload. Take it out of the old one after its period (%s), or at once to count "
        "from 0%s",
        conf_format_section_and_option(to, new_section),
        conf_format_section_and_option(from, old_section), value_format_window(from->seconds).text,
        from->scope != SLOTSHARE_SCOPE_LIMIT ? ". A more specific section with -1 does that" : "");
}

struct edit {
    const struct conf *current, *next;
    struct versions *grown; /* the quotas that count mail which they did not count before */
    size_t grown_count;
};

/* Return whether another quota takes over mail that `from` loses.
 * @param loss  the mail that it may lose, and that which it keeps */
static bool has_successor(const struct edit *edit, const struct conf_limit *from,
                          struct versions loss, char why[CONF_FORGETS_TEXT]) {
    for (size_t i = 0; i < edit->grown_count; i++) {
        const struct conf_limit *to = edit->grown[i].after.limit;
        if (can_replace(to, from) && moves_mail(loss, edit->grown[i])) {
            describe_restart(from, to, why);
            return true;
        }
    }
    return false;
}

/* A quota loses mail by its own names, or by its end. */
static bool would_move_own_mail(const struct edit *edit, char why[CONF_FORGETS_TEXT]) {
    for (size_t i = 0; i < edit->current->limits; i++) {
        const struct conf_limit *from = &edit->current->limit[i];
        const struct versions loss = {{edit->current, from}, find_version(edit->next, from)};

        if (is_quota(from) && counts_more_than(loss.before, loss.after) &&
            has_successor(edit, from, loss, why)) {
            return true;
        }
    }
    return false;
}

/* The quota of a scope also loses the mail of a new and more specific one, whatever that sets. */
static bool would_move_mail_of_scope(const struct edit *edit, struct quota scope,
                                     char why[CONF_FORGETS_TEXT]) {
    if (scope.limit->scope == SLOTSHARE_SCOPE_LIMIT || scope.limit->line == 0 ||
        section_find(edit->current, edit->current->limits, scope.limit) != NULL) {
        return false;
    }

    for (size_t i = 0; i < edit->current->limits; i++) {
        const struct quota from = {edit->current, &edit->current->limit[i]};
        if (applies_instead_of(scope.limit, from.limit) && is_quota(from.limit) &&
            share_mail(from, scope)) {
            return has_successor(edit, from.limit, (struct versions){.before = scope}, why);
        }
    }
    return false;
}

static bool would_restart_quota(const struct conf *current, const struct conf *next,
                                char why[CONF_FORGETS_TEXT]) {
    struct edit edit = {current, next, .grown = calloc(next->limits + 1, sizeof *edit.grown)};
    if (edit.grown == NULL) {
        (void)snprintf(why, CONF_FORGETS_TEXT, "no memory to compare it with the limits in force");
        return true;
    }

    for (size_t i = 0; i < next->limits; i++) {
        const struct conf_limit *limit = &next->limit[i];
        const struct versions quota = {find_version(current, limit), {next, limit}};
        if (is_quota(limit) && counts_more_than(quota.after, quota.before)) {
            edit.grown[edit.grown_count++] = quota;
        }
    }

    bool would_restart = edit.grown_count > 0 && would_move_own_mail(&edit, why);
    for (size_t i = 0; !would_restart && edit.grown_count > 0 && i < next->limits; i++) {
        would_restart = would_move_mail_of_scope(&edit, (struct quota){next, &next->limit[i]}, why);
    }
    free(edit.grown);
    return would_restart;
}

/* ---- overrides ---- */

bool conf_override_has_effect(const struct conf_override *override, const struct conf *conf,
                              const struct ruleset *rules) {
    struct ruleset_match match;

    if (override->counter[0] != '\0') {
        return ruleset_resolve_counter(rules, override->counter, &match) == SLOTSHARE_OK &&
               match.limit >= 0;
    }
    return conf_why_override_is_ineffective(conf, override) == NULL;
}

/* A wrong clock only makes this refuse a file in vain, or end an override as it would at a boot. */
static bool is_live_override_of_operator(const struct conf_override *override) {
    return !override->over && override->until > (uint64_t)time(NULL) &&
           !conf_override_is_back_off(override) && !conf_override_is_pause(override);
}

static void describe_end(const struct conf_override *override, const struct conf *next,
                         char why[CONF_FORGETS_TEXT]) {
    char target[CONF_SECTION_TEXT];
    const char *cause = override->counter[0] != '\0'
                            ? "the configuration has no such counter"
                            : conf_why_override_is_ineffective(next, override);

    (void)snprintf(
        why, CONF_FORGETS_TEXT,
        "would end the override of %s (%s): nothing is loaded. First end it with "
        "'slotshare override clear'. 'slotshare pause' holds mail whatever the file says",
        conf_override_format_target(override, target), cause);
}

static bool would_end_override(const struct conf *current, const struct conf *next,
                               const struct conf_changes *overrides, char why[CONF_FORGETS_TEXT]) {
    struct ruleset before = {.size = 0};
    struct ruleset after = {.size = 0};
    void *before_block = NULL;
    void *after_block = NULL;
    bool would_end = false;

    if (overrides->overrides == 0) {
        return false;
    }
    if (ruleset_compile(current, &before_block, &before.size) != 0 ||
        ruleset_compile(next, &after_block, &after.size) != 0) {
        (void)snprintf(why, CONF_FORGETS_TEXT, "no memory to compare it with the limits in force");
        would_end = true;
    }
    before.base = before_block;
    after.base = after_block;

    for (uint32_t i = 0; !would_end && i < overrides->overrides; i++) {
        const struct conf_override *override = &overrides->override[i];

        would_end = is_live_override_of_operator(override) &&
                    conf_override_has_effect(override, current, &before) &&
                    !conf_override_has_effect(override, next, &after);
        if (would_end) {
            describe_end(override, next, why);
        }
    }

    free(before_block);
    free(after_block);
    return would_end;
}

bool conf_edit_would_forget(const struct conf *current, const struct conf *next,
                            const struct conf_changes *overrides, char why[CONF_FORGETS_TEXT]) {
    return would_restart_quota(current, next, why) ||
           would_end_override(current, next, overrides, why);
}
