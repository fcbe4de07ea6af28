/* SPDX-License-Identifier: MIT */
/* Find the quotas and overrides that an edit would forget: see continuity.h. */
#include "conf/check/continuity.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/parser.h"
#include "conf/base/value.h"
#include "conf/overrides/pause.h"

/* ---- quotas ---- */

/* A limit, with the configuration that has the names which it lists. */
struct quota {
    const struct conf *conf;
    const struct conf_limit *limit;
};

/* Return whether the file sets a quota under which mail can leave. Overrides, hours and warm_up
 * change only the number of the moment. */
static bool is_quota(const struct conf_limit *limit) {
    if (limit->seconds <= CONF_SECONDS_STORED || limit->line == 0) {
        return false;
    }

    const int32_t in_file = limit->overridden ? limit->base : limit->limit;
    return in_file > 0 || limit->hours != 0 || conf_has_warm_up(&limit->warm_up);
}

/* Return whether `other` covers any of the names that `quota` has for a part. */
static bool covers_a_name_of(struct quota other, struct quota quota, int part) {
    const char *in_header = section_name(quota.limit, part);
    if (*in_header != '\0') {
        return section_matches_name(other.conf, other.limit, part, in_header);
    }

    for (uint32_t i = 0; i < quota.limit->selectors; i++) {
        const struct conf_selector *listed = &quota.conf->selector[quota.limit->selector + i];
        if ((listed->part & section_listed[part].names) != 0 &&
            section_matches_name(other.conf, other.limit, part, listed->name)) {
            return true;
        }
    }
    return false;
}

static bool covers_any_name(struct quota quota, int part) {
    return section_matches_name(quota.conf, quota.limit, part, /* name = */ NULL);
}

/* Only DNS knows the hosts of a domain, so a quota of hosts can share mail with any of domains. */
static bool can_count_same_mail(struct quota a, struct quota b) {
    if (conf_counts_messages(a.limit->option) != conf_counts_messages(b.limit->option)) {
        return false;
    }

    for (int part = 0; part < PART_COUNT; part++) {
        if (!covers_any_name(a, part) && !covers_any_name(b, part) &&
            !covers_a_name_of(a, b, part) && !covers_a_name_of(b, a, part)) {
            return false;
        }
    }
    return true;
}

/* Return whether this is an enforced quota whose counters the other configuration lacks, or uses
 * for quite other mail. */
static bool is_quota_of_one_side(struct quota quota, const struct conf *other) {
    const struct conf_limit *limit = quota.limit;
    if (!is_quota(limit) || limit->observed) {
        return false;
    }

    const struct conf_limit *same = section_find(other, other->limits, limit);
    if (same == NULL || same->seconds <= CONF_SECONDS_STORED) {
        return true;
    }
    if (same->parts != limit->parts || same->each != limit->each) {
        return true; /* with another count_per, the counters have other names */
    }
    return !can_count_same_mail(quota, (struct quota){other, same});
}

static void describe_restart(const struct conf_limit *ended, const struct conf_limit *begun,
                             char why[CONF_FORGETS_TEXT]) {
    char old_section[CONF_SECTION_TEXT];
    char new_section[CONF_SECTION_TEXT];

    (void)snprintf(why, CONF_FORGETS_TEXT,
                   "the quota of %s would count from 0, and forget the mail under the present %s: "
                   "nothing is loaded. Add the new quota as a further [limit], and reload. Remove "
                   "the old one after its period (%s), or at once to count from 0",
                   conf_format_section_and_option(begun, new_section),
                   conf_format_section_and_option(ended, old_section),
                   value_format_window(ended->seconds).text);
}

/* Look for a quota that ends, and for one that begins with some of the same mail. */
static bool would_restart_quota(const struct conf *current, const struct conf *next,
                                char why[CONF_FORGETS_TEXT]) {
    size_t *begun = calloc(next->limits + 1, sizeof *begun); /* indexes in next->limit */
    size_t begun_count = 0;

    if (begun == NULL) {
        (void)snprintf(why, CONF_FORGETS_TEXT, "no memory to compare it with the limits in force");
        return true;
    }
    for (size_t i = 0; i < next->limits; i++) {
        if (is_quota_of_one_side((struct quota){next, &next->limit[i]}, current)) {
            begun[begun_count++] = i;
        }
    }

    for (size_t i = 0; i < current->limits; i++) {
        const struct quota ended = {current, &current->limit[i]};
        if (!is_quota_of_one_side(ended, next)) {
            continue;
        }
        for (size_t k = 0; k < begun_count; k++) {
            const struct quota successor = {next, &next->limit[begun[k]]};
            if (can_count_same_mail(ended, successor)) {
                describe_restart(ended.limit, successor.limit, why);
                free(begun);
                return true;
            }
        }
    }

    free(begun);
    return false;
}

/* ---- names that move to another quota ---- */

/* Two configurations, and a name that a quota of the first may lose to a quota of the second. */
struct move {
    const struct conf *current, *next;
    const struct conf_limit *from;
    int part;
    const char *name;
};

/* Return whether `conf` has the counters of this quota, and counts the name's mail in them. */
static bool counts_name_in(const struct conf *conf, const struct conf_limit *limit,
                           const struct move *move) {
    const struct conf_limit *same = section_find(conf, conf->limits, limit);
    return same != NULL && same->seconds > CONF_SECONDS_STORED &&
           section_matches_name(conf, same, move->part, move->name);
}

/* A new quota for all names does not take over any one of them. */
static bool takes_over_name(const struct conf_limit *limit, const struct move *move) {
    const struct quota to = {move->next, limit};
    if (!is_quota(limit) || limit->observed ||
        !section_matches_name(move->next, limit, move->part, move->name)) {
        return false;
    }

    const bool is_new = section_find(move->current, move->current->limits, limit) == NULL;
    return !(is_new && covers_any_name(to, move->part)) &&
           !counts_name_in(move->current, limit, move) &&
           can_count_same_mail((struct quota){move->current, move->from}, to);
}

/* The same name can stand for a relay in `hosts` and in `domains`. */
static bool takes_over_name_as_other_part(const struct conf_limit *limit, struct move move) {
    if (move.part == PART_BINDING) {
        return false;
    }
    move.part = move.part == PART_HOST ? PART_DOMAIN : PART_HOST;
    return takes_over_name(limit, &move);
}

static bool would_move_name(const struct move *move, char why[CONF_FORGETS_TEXT]) {
    char old_section[CONF_SECTION_TEXT];
    char new_section[CONF_SECTION_TEXT];

    if (!counts_name_in(move->current, move->from, move) ||
        counts_name_in(move->next, move->from, move)) {
        return false;
    }

    for (size_t i = 0; i < move->next->limits; i++) {
        const struct conf_limit *to = &move->next->limit[i];
        if (takes_over_name(to, move) || takes_over_name_as_other_part(to, *move)) {
            (void)snprintf(why, CONF_FORGETS_TEXT,
                           "%.255s would move to %s, and its mail under the present %s would not "
                           "count there: nothing is loaded. First let both count it, and reload. "
                           "Take it out of the old one after its period (%s), or at once to count "
                           "from 0",
                           move->name, conf_format_section_and_option(to, new_section),
                           conf_format_section_and_option(move->from, old_section),
                           value_format_window(move->from->seconds).text);
            return true;
        }
    }
    return false;
}

/* Try each name and exception that a version of the quota has for the part of the move. */
static bool would_move_a_name_of(struct quota version, struct move move,
                                 char why[CONF_FORGETS_TEXT]) {
    const struct section_listed listed = section_listed[move.part];

    move.name = section_name(version.limit, move.part);
    if (*move.name != '\0') {
        return would_move_name(&move, why);
    }

    for (uint32_t i = 0; i < version.limit->selectors; i++) {
        const struct conf_selector *selector = &version.conf->selector[version.limit->selector + i];
        move.name = selector->name;
        if ((selector->part & (listed.names | listed.exceptions)) != 0 &&
            would_move_name(&move, why)) {
            return true;
        }
    }
    return false;
}

/* @param after  its limit is NULL if the edit removes it */
static bool keeps_its_names(struct quota before, struct quota after) {
    if (after.limit == NULL || after.limit->seconds <= CONF_SECONDS_STORED ||
        after.limit->selectors != before.limit->selectors) {
        return false;
    }

    for (uint32_t i = 0; i < before.limit->selectors; i++) {
        if (section_compare_selectors(&before.conf->selector[before.limit->selector + i],
                                      &after.conf->selector[after.limit->selector + i]) != 0) {
            return false;
        }
    }
    return true;
}

/* A quota can have counted a name by a pattern, or by listing none. Only the new file names it. */
static bool would_move_any_name(struct move move, char why[CONF_FORGETS_TEXT]) {
    for (size_t i = 0; i < move.next->limits; i++) {
        if (would_move_a_name_of((struct quota){move.next, &move.next->limit[i]}, move, why)) {
            return true;
        }
    }
    return would_move_a_name_of((struct quota){move.current, move.from}, move, why);
}

/* A receiver or a relay goes on counting, in whichever section its name is. Senders may move:
 * their quotas are the operator's own plans, and to change a customer's plan is to ask for the
 * allowance of the new one. */
static bool would_move_to_other_quota(const struct conf *current, const struct conf *next,
                                      char why[CONF_FORGETS_TEXT]) {
    static const int parts[] = {PART_BINDING, PART_DOMAIN, PART_HOST};

    for (size_t i = 0; i < current->limits; i++) {
        const struct quota before = {current, &current->limit[i]};
        const struct quota after = {next, section_find(next, next->limits, before.limit)};
        if (!is_quota(before.limit) || before.limit->observed || keeps_its_names(before, after)) {
            continue;
        }

        for (size_t k = 0; k < ARRAY_SIZE(parts); k++) {
            const struct move move = {current, next, before.limit, parts[k], /* name = */ NULL};
            if (would_move_any_name(move, why)) {
                return true;
            }
        }
    }
    return false;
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
           would_move_to_other_quota(current, next, why) ||
           would_end_override(current, next, overrides, why);
}
