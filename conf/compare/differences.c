/* SPDX-License-Identifier: MIT */
/*
 * Describe how two configurations differ in the settings that all members must agree on. The result
 * is one line for an operator, with the first few differences separated by commas:
 *
 *     reserve 25 -> 30%, member mta3 added
 *
 * The second half of the file compares three configurations, to find the changes that an operator
 * would undo by loading a file that was edited from an outdated version.
 */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "conf/base/limit_title.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/value.h"
#include "conf/cluster/digest.h"
#include "conf/overrides/pause.h"
#include "conf/quota/successors.h"
#include "conf/time/hours.h"

enum { SHOWN_MAX = 5 }; /* differences that are described; further ones are only counted */

/* A list of differences that is being written. */
struct differences {
    FILE *out;
    unsigned count;   /* of all, including those that are not shown */
    unsigned removed; /* the number of limits that were removed */
};

/* Count a difference if it would not be shown, so that the caller need not put it into words. */
static bool count_if_hidden(struct differences *list) {
    if (list->count < SHOWN_MAX) {
        return false;
    }
    list->count++;
    return true;
}

/* Count a difference, and write it if it is one of the first SHOWN_MAX. */
__attribute__((format(printf, 2, 3))) static void add_difference(struct differences *list,
                                                                 const char *format, ...) {
    if (count_if_hidden(list)) {
        return;
    }

    va_list args;
    va_start(args, format);
    fputs(list->count++ > 0 ? ", " : "", list->out);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vfprintf(list->out, format, args);
    va_end(args);
}

static void add_difference_of_numbers(struct differences *list, const char *name, const char *unit,
                                      uint32_t old, uint32_t now) {
    if (old != now) {
        add_difference(list, "%s %u -> %u%s", name, old, now, unit);
    }
}

static const char *member_kind_name(const struct conf_member *member) {
    if (member->witness) {
        return "witness";
    }
    return member->drained ? "drained member" : "member";
}

static void compare_members(struct differences *list, const struct conf *old,
                            const struct conf *now) {
    for (uint32_t i = 0; i < old->members; i++) {
        const struct conf_member *before = &old->member[i];
        const struct conf_member *after = conf_member_find(now, before->name);
        if (after == NULL) {
            add_difference(list, "%s %s removed", member_kind_name(before), before->name);
        } else if (before->witness != after->witness || before->drained != after->drained) {
            add_difference(list, "%s %s becomes a %s", member_kind_name(before), before->name,
                           member_kind_name(after));
        }
    }

    for (uint32_t i = 0; i < now->members; i++) {
        if (conf_member_find(old, now->member[i].name) == NULL) {
            add_difference(list, "%s %s added", member_kind_name(&now->member[i]),
                           now->member[i].name);
        }
    }
}

struct limit_text {
    char text[64];
};

static struct limit_text format_limit_value(const struct conf_limit *limit) {
    struct limit_text out;
    if (limit->seconds > 0 && limit->limit >= 0) {
        (void)snprintf(out.text, sizeof out.text, "%d per %s", (int)limit->limit,
                       value_format_window(limit->seconds).text);
    } else {
        (void)snprintf(out.text, sizeof out.text, "%d", (int)limit->limit);
    }
    return out;
}

/* Return a value of the option `first`, which ends at a newline; "": there is none.
 * @param position  as in conf_limit.first: its offset in conf->first plus 1, or 0 for none */
static const char *priority_list_at(const struct conf *conf, uint32_t position) {
    return position != 0 ? conf->first + position - 1 : "";
}

/* Return whether two values of the option `first` are equal. The positions are as above. */
static bool same_priority_list(const struct conf *old, uint32_t old_position,
                               const struct conf *now, uint32_t now_position) {
    const char *before = priority_list_at(old, old_position);
    const char *after = priority_list_at(now, now_position);
    const size_t length = strcspn(before, "\n");
    return length == strcspn(after, "\n") && memcmp(before, after, length) == 0;
}

/* The aspects in which two versions of a limit differ. */
struct limit_differences {
    bool number, warm_up, hours, first, enforce, count_per, names, pause_when;
};

static uint64_t hash_of_listed_names(const struct conf *conf, const struct conf_limit *limit) {
    return digest_add_listed_names(0, conf, limit, /* with_aliases = */ true);
}

/* Compare `before`, a limit of `old`, with `after`, the same limit in `now`. */
static struct limit_differences find_differences(const struct conf *old,
                                                 const struct conf_limit *before,
                                                 const struct conf *now,
                                                 const struct conf_limit *after) {
    return (struct limit_differences){
        .number = before->limit != after->limit || before->seconds != after->seconds,
        .warm_up = digest_add_warm_up(0, old, before) != digest_add_warm_up(0, now, after),
        .hours = hours_hash(old, before) != hours_hash(now, after),
        .first = !same_priority_list(old, before->first, now, after->first),
        .enforce = conf_is_observe_only(before) != conf_is_observe_only(after),
        .count_per = before->parts != after->parts || before->each != after->each,
        .names = hash_of_listed_names(old, before) != hash_of_listed_names(now, after),
        .pause_when = before->pause_when != after->pause_when,
    };
}

static void compare_limit(struct differences *list, const struct conf *old,
                          const struct conf_limit *before, const struct conf *now,
                          const struct conf_limit *after) {
    char section[CONF_SECTION_TEXT];
    struct limit_differences differs = find_differences(old, before, now, after);
    if (before->scope != after->scope) { /* these two are written in another way there */
        differs.count_per = false;
        differs.names = !quota_has_same_names(old, before, now, after);
    }
    if (memcmp(&differs, &(struct limit_differences){0}, sizeof differs) == 0) {
        return;
    }
    (void)conf_format_section_and_option(after, section);

    if (differs.number) {
        add_difference(list, "limit of %s %s -> %s", section, format_limit_value(before).text,
                       format_limit_value(after).text);
    }
    if (differs.warm_up) {
        add_difference(list, "warm_up of %s changed", section);
    }
    if (differs.hours) {
        add_difference(list, "hours of %s changed, or the limit within them", section);
    }
    if (differs.first) {
        add_difference(list, "the list 'first' in %s changed", section);
    }
    if (differs.enforce) {
        const char *change =
            conf_is_observe_only(after) ? "enforced -> only observed" : "only observed -> enforced";
        add_difference(list, "limit of %s %s", section, change);
    }
    if (differs.count_per) {
        add_difference(list, "count_per of %s changed", section);
    }
    if (differs.names) {
        add_difference(list, "names in %s changed", section);
    }
    if (differs.pause_when) {
        add_difference(list, "pause_when of %s changed", section);
    }
}

/* @param change  "added" or "removed" */
static void describe_presence(struct differences *list, const struct conf_limit *limit,
                              const char *change) {
    char section[CONF_SECTION_TEXT];

    (void)conf_format_section_and_option(limit, section);
    if (limit->limit < 0 && limit->hours != 0) {
        add_difference(list, "hours for %s %s", section, change);
    } else {
        add_difference(list, "limit of %s for %s %s", format_limit_value(limit).text, section,
                       change);
    }
}

static void describe_added_limit(struct differences *list, const struct conf_limit *limit) {
    char section[CONF_SECTION_TEXT];
    if (!conf_is_rate_limit(limit->option) || limit->limit < 0) {
        describe_presence(list, limit, "added");
        return;
    }

    add_difference(list, "added %s: %d %s per %s%s", section_format_header(limit, section),
                   (int)limit->limit, name_option[limit->option].unit,
                   value_format_window(limit->seconds).text,
                   conf_is_per_node(limit->option) ? " on each host" : "");
}

static void describe_removed_limit(struct differences *list, const struct conf_limit *limit) {
    list->removed++;
    if (!count_if_hidden(list)) {
        describe_presence(list, limit, "removed");
    }
}

static void describe_renamed_quota(struct differences *list, const struct conf_limit *before,
                                   const struct conf_limit *after) {
    char section[CONF_SECTION_TEXT];
    char header[CONF_SECTION_TEXT];

    if (!count_if_hidden(list)) {
        add_difference(list, "%s becomes %s", conf_format_section_and_option(before, section),
                       section_format_header(after, header));
    }
}

/* The limit of a pause is in no file, and one side can still have it when the pause has ended. */
static void compare_limits(struct differences *list, const struct quota_pairs *pairs) {
    const struct conf *old = pairs->current;
    const struct conf *now = pairs->next;

    for (const struct conf_limit *before = old->limit; before < old->limit + old->limits;
         before++) {
        if (conf_limit_is_pause(before)) {
            continue;
        }

        const struct conf_limit *after = quota_pairs_after(pairs, before);
        if (after == NULL) {
            describe_removed_limit(list, before);
            continue;
        }
        if (section_compare(before, after) != 0) {
            describe_renamed_quota(list, before, after);
        }
        compare_limit(list, old, before, now, after);
    }

    for (const struct conf_limit *after = now->limit; after < now->limit + now->limits; after++) {
        if (!conf_limit_is_pause(after) && quota_pairs_before(pairs, after) == NULL &&
            !count_if_hidden(list)) {
            describe_added_limit(list, after);
        }
    }
}

/* Return the raise that the same sender has on the other side of the edit; NULL: it has none.
 * @param conf  the side that has `raise` */
static const struct conf_raise *find_same_raise(const struct quota_pairs *pairs,
                                                const struct conf *conf,
                                                const struct conf_raise *raise) {
    const bool is_old = conf == pairs->current;
    const struct conf *other = is_old ? pairs->next : pairs->current;
    struct conf_override override = {0};
    char counter[SLOTSHARE_COUNTER_MAX + 1];

    (void)conf_override_set_counter(&override, raise->counter);
    const struct conf_limit section = conf_override_to_limit(&override);
    const struct conf_limit *limit = section_find(conf, conf->limits, &section);
    if (limit == NULL) {
        return NULL;
    }

    const struct conf_limit *there =
        is_old ? quota_pairs_after(pairs, limit) : quota_pairs_before(pairs, limit);
    if (there == NULL || !renamed_move_counter(raise->counter, limit, there, counter)) {
        return NULL;
    }

    for (size_t i = 0; i < other->raises; i++) {
        if (strcmp(other->raise[i].counter, counter) == 0) {
            return &other->raise[i];
        }
    }
    return NULL;
}

static void compare_raises(struct differences *list, const struct quota_pairs *pairs) {
    const struct conf *old = pairs->current;
    const struct conf *now = pairs->next;

    for (size_t i = 0; i < old->raises; i++) {
        if (find_same_raise(pairs, old, &old->raise[i]) == NULL) {
            add_difference(list, "%s no longer raised", limit_title(old->raise[i].counter).text);
        }
    }

    for (size_t i = 0; i < now->raises; i++) {
        const struct conf_raise *after = &now->raise[i];
        const struct conf_raise *before = find_same_raise(pairs, now, after);
        if (before == NULL || before->limit != after->limit) {
            add_difference(list, "%s raised to %d", limit_title(after->counter).text,
                           (int)after->limit);
        }
    }
}

static void compare_cluster_settings(struct differences *list, const struct conf *old,
                                     const struct conf *now) {
    if (strcmp(old->cluster, now->cluster) != 0) {
        add_difference(list, "name %s -> %s", old->cluster, now->cluster);
    }
    add_difference_of_numbers(list, "reserve", "%", old->reserve_percent, now->reserve_percent);
    add_difference_of_numbers(list, "session", " ms", old->session_ms, now->session_ms);
    add_difference_of_numbers(list, "drain", " ms", old->drain_ms, now->drain_ms);
    add_difference_of_numbers(list, "take_over_after", " ms", old->take_over_after_ms,
                              now->take_over_after_ms);
}

static void compare_absent_and_quarantined(struct differences *list, const struct conf *old,
                                           const struct conf *now) {
    for (uint32_t i = 0; i < now->members; i++) {
        const struct conf_member *before = conf_member_find(old, now->member[i].name);
        if (now->member[i].absent && (before == NULL || !before->absent)) {
            add_difference(list, "%s is gone, so the others divide this", now->member[i].name);
        }
    }

    if (old->quarantined_count > 0 && now->quarantined_count == 0) {
        add_difference(list, "rate limits are divided among all members again");
    }
}

/* End a list that has more differences than are shown. This changes list->count. */
static void summarize_the_rest(struct differences *list) {
    const unsigned hidden = list->count - SHOWN_MAX;
    list->count = SHOWN_MAX - 1; /* so that add_difference() writes once more */

    /* Removed limits deserve a mention, because the file may have been cut off. */
    if (list->removed > 0) {
        add_difference(list, "and %u more; %u limits are removed", hidden, list->removed);
    } else {
        add_difference(list, "and %u more", hidden);
    }
}

unsigned conf_describe_differences(const struct conf *old, const struct conf *now, char *out,
                                   size_t size) {
    struct quota_pairs pairs = {0};
    const bool can_compare = size > 0 && old != NULL && quota_pairs_find(old, now, &pairs);
    struct differences list = {.out = can_compare ? fmemopen(out, size, "w") : NULL};
    if (list.out == NULL) {
        (void)snprintf(out, size, "%s", old != NULL ? "out of memory" : "");
        quota_pairs_free(&pairs);
        return 1;
    }

    compare_cluster_settings(&list, old, now);
    compare_members(&list, old, now);
    compare_limits(&list, &pairs);
    compare_raises(&list, &pairs);
    quota_pairs_free(&pairs);
    if (!same_priority_list(old, old->first_all, now, now->first_all)) {
        add_difference(&list, "the list 'first' in [defaults] changed");
    }
    if (strcmp(old->notify, now->notify) != 0) {
        add_difference(&list, "notify in [defaults] changed");
    }
    compare_absent_and_quarantined(&list, old, now);

    const unsigned total = list.count;
    if (list.count > SHOWN_MAX) {
        summarize_the_rest(&list);
    }
    if (list.count == 0) {
        add_difference(&list, "nothing");
    }

    (void)fclose(list.out); /* writes as much as fits */
    out[size - 1] = '\0';
    return total;
}

/* ---- a file that was edited from an outdated version ----
 *
 * `base` is the version from which the file `edited` was made, and `current` is the version that
 * has replaced `base` since. A change from `base` to `current` is undone if `edited` lacks it. */

bool conf_limits_are_equal(const struct conf *one, const struct conf_limit *a,
                           const struct conf *other, const struct conf_limit *b) {
    if (a == NULL || b == NULL) {
        return a == b;
    }

    const struct limit_differences none = {0};
    const struct limit_differences found = find_differences(one, a, other, b);
    return memcmp(&found, &none, sizeof found) == 0;
}

/* Return whether the number of a limit has changed since `base`, and the edited file has the old
 * one. An argument is NULL if that configuration lacks the limit. */
static bool restores_number(const struct conf_limit *in_base, const struct conf_limit *in_current,
                            const struct conf_limit *in_edited) {
    if (in_base == NULL || in_current == NULL || in_edited == NULL) {
        return false;
    }
    return in_base->limit == in_edited->limit && in_base->limit != in_current->limit;
}

/* Describe how `edited` would undo a change of a limit, if it does.
 * @param key  any limit with the same section and option */
static void add_reverted_limit(struct differences *list, const struct conf *base,
                               const struct conf *current, const struct conf *edited,
                               const struct conf_limit *key) {
    const struct conf_limit *in_base = section_find(base, base->limits, key);
    const struct conf_limit *in_current = section_find(current, current->limits, key);
    const struct conf_limit *in_edited = section_find(edited, edited->limits, key);

    /* Apart from an old number, a limit counts only if the edited file has it exactly as `base`. */
    if (!restores_number(in_base, in_current, in_edited)) {
        if (conf_limits_are_equal(base, in_base, current, in_current)) {
            return;
        }
        if (!conf_limits_are_equal(base, in_base, edited, in_edited)) {
            return;
        }
    }

    if (in_current != NULL && in_edited != NULL) {
        compare_limit(list, current, in_current, edited, in_edited);
    } else if (in_current != NULL || in_edited != NULL) {
        const struct conf_limit *limit = in_current != NULL ? in_current : in_edited;
        const char *change = in_current != NULL ? "removed" : "added";
        describe_presence(list, limit, change);
    }
}

static void add_reverted_members(struct differences *list, const struct conf *base,
                                 const struct conf *current, const struct conf *edited) {
    for (uint32_t i = 0; i < current->members; i++) {
        const char *name = current->member[i].name;
        if (conf_member_find(base, name) == NULL && conf_member_find(edited, name) == NULL) {
            add_difference(list, "member %s removed", name);
        }
    }

    for (uint32_t i = 0; i < base->members; i++) {
        const char *name = base->member[i].name;
        if (conf_member_find(current, name) == NULL && conf_member_find(edited, name) != NULL) {
            add_difference(list, "member %s added", name);
        }
    }
}

unsigned conf_describe_reverted_changes(const struct conf *base, const struct conf *current,
                                        const struct conf *edited, char *out, size_t size) {
    struct differences list = {.out = fmemopen(out, size, "w")};
    if (list.out == NULL) {
        (void)snprintf(out, size, "out of memory");
        return 1;
    }

    for (size_t i = 0; i < current->limits; i++) {
        add_reverted_limit(&list, base, current, edited, &current->limit[i]);
    }
    for (size_t i = 0; i < base->limits; i++) {
        if (section_find(current, current->limits, &base->limit[i]) == NULL) {
            add_reverted_limit(&list, base, current, edited, &base->limit[i]);
        }
    }
    add_reverted_members(&list, base, current, edited);

    if (list.count > SHOWN_MAX) {
        fprintf(list.out, ", and %u more", list.count - SHOWN_MAX);
    }
    (void)fclose(list.out);
    out[size - 1] = '\0';
    return list.count;
}
