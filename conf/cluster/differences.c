/* SPDX-License-Identifier: MIT */
/* Describe how two configurations differ in the settings that all members must agree on. */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/value.h"
#include "conf/cluster/digest.h"
#include "conf/time/hours.h"

enum { SHOWN_MAX = 5 };

/* A list of differences that is being written. */
struct differences {
    FILE *out;
    unsigned count;                      /* of all, including those that are not shown */
    unsigned removed;                    /* the number of limits that were removed */
    unsigned quotas_ended, quotas_begun; /* long rate limits whose counters end, and begin */
};

__attribute__((format(printf, 2, 3))) static void add_difference(struct differences *list,
                                                                 const char *format, ...) {
    const unsigned earlier = list->count++;
    if (earlier >= SHOWN_MAX) {
        return;
    }

    va_list args;
    va_start(args, format);
    fputs(list->count > 1 ? ", " : "", list->out);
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
        const struct conf_member *a = &old->member[i];
        const struct conf_member *b = conf_member_find(now, a->name);
        if (b == NULL) {
            add_difference(list, "%s %s removed", member_kind_name(a), a->name);
        } else if (a->witness != b->witness || a->drained != b->drained) {
            add_difference(list, "%s %s becomes a %s", member_kind_name(a), a->name,
                           member_kind_name(b));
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

/* Compare two lines of conf.first. @param a, b  the offset of each, plus 1; 0: none */
static bool same_priority_list(const struct conf *old, uint32_t a, const struct conf *now,
                               uint32_t b) {
    const char *one = a != 0 ? old->first + a - 1 : "";
    const char *other = b != 0 ? now->first + b - 1 : "";
    const size_t length = strcspn(one, "\n");
    return length == strcspn(other, "\n") && memcmp(one, other, length) == 0;
}

static bool is_quota(const struct conf_limit *limit) {
    return limit->seconds > CONF_SECONDS_STORED && limit->limit > 0;
}

/* The aspects in which two versions of a limit differ. */
struct limit_differences {
    bool number, warm_up, hours, first, enforce, count_per, names;
};

static struct limit_differences find_differences(const struct conf *old, const struct conf_limit *a,
                                                 const struct conf *now,
                                                 const struct conf_limit *b) {
    return (struct limit_differences){
        .number = a->limit != b->limit || a->seconds != b->seconds,
        .warm_up = digest_add_warm_up(0, old, a) != digest_add_warm_up(0, now, b),
        .hours = hours_hash(old, a) != hours_hash(now, b),
        .first = !same_priority_list(old, a->first, now, b->first),
        .enforce = conf_is_observe_only(a) != conf_is_observe_only(b),
        .count_per = a->parts != b->parts || a->each != b->each,
        .names =
            digest_add_listed_names(0, old, a, true) != digest_add_listed_names(0, now, b, true),
    };
}

static void compare_limit(struct differences *list, const struct conf *old,
                          const struct conf_limit *a, const struct conf *now,
                          const struct conf_limit *b) {
    char text[CONF_SECTION_TEXT];
    const struct limit_differences differs = find_differences(old, a, now, b);
    (void)conf_format_section_and_option(a, text);

    if (differs.number) {
        add_difference(list, "limit of %s %s -> %s", text, format_limit_value(a).text,
                       format_limit_value(b).text);
    }
    if (differs.warm_up) {
        add_difference(list, "warm_up of %s changed", text);
    }
    if (differs.hours) {
        add_difference(list, "hours of %s changed, or the limit within them", text);
    }
    if (differs.first) {
        add_difference(list, "the list 'first' in %s changed", text);
    }
    if (differs.enforce) {
        const char *change =
            conf_is_observe_only(b) ? "enforced -> only observed" : "only observed -> enforced";
        add_difference(list, "limit of %s %s", text, change);
    }
    if (differs.count_per) {
        add_difference(list, "count_per of %s changed", text);

        /* Its counters get other names. */
        if (is_quota(a)) {
            list->quotas_ended++;
        }
        if (is_quota(b)) {
            list->quotas_begun++;
        }
    }
    if (differs.names) {
        add_difference(list, "names in %s changed", text);
    }
}

static void describe_added_limit(struct differences *list, const struct conf_limit *limit) {
    char text[CONF_SECTION_TEXT];
    if (!conf_is_rate_limit(limit->option) || limit->limit < 0) {
        add_difference(list, "limit %s of %s added", format_limit_value(limit).text,
                       conf_format_section_and_option(limit, text));
        return;
    }

    add_difference(list, "added %s: %d %s per %s%s", section_format_header(limit, text),
                   (int)limit->limit, name_option[limit->option].unit,
                   value_format_window(limit->seconds).text,
                   conf_is_per_node(limit->option) ? " on each host" : "");
}

static void compare_limits(struct differences *list, const struct conf *old,
                           const struct conf *now) {
    char text[CONF_SECTION_TEXT];
    for (size_t i = 0; i < old->limits; i++) {
        const struct conf_limit *a = &old->limit[i];
        const struct conf_limit *b = section_find(now, now->limits, a);
        if (b != NULL) {
            compare_limit(list, old, a, now, b);
        } else {
            add_difference(list, "limit %s of %s removed", format_limit_value(a).text,
                           conf_format_section_and_option(a, text));
            list->removed++;
            if (is_quota(a)) {
                list->quotas_ended++;
            }
        }
    }

    for (size_t i = 0; i < now->limits; i++) {
        const struct conf_limit *b = &now->limit[i];
        if (section_find(old, old->limits, b) == NULL) {
            describe_added_limit(list, b);
            if (is_quota(b)) {
                list->quotas_begun++;
            }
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
    const bool can_compare = size > 0 && old != NULL;
    struct differences list = {.out = can_compare ? fmemopen(out, size, "w") : NULL};
    if (list.out == NULL) {
        (void)snprintf(out, size, "%s", old != NULL ? "out of memory" : "");
        return 1;
    }

    compare_cluster_settings(&list, old, now);
    compare_members(&list, old, now);
    compare_limits(&list, old, now);
    if (!same_priority_list(old, old->first_all, now, now->first_all)) {
        add_difference(&list, "the list 'first' in [defaults] changed");
    }
    compare_absent_and_quarantined(&list, old, now);

    const unsigned count = list.count;
    if (list.count > SHOWN_MAX) {
        summarize_the_rest(&list);
    }
    if (list.quotas_ended > 0 && list.quotas_begun > 0) {
        fputs("; a renamed rate limit starts from 0, so mail that was sent under the old name no "
              "longer counts",
              list.out);
    }
    if (list.count == 0) {
        add_difference(&list, "nothing");
    }

    (void)fclose(list.out); /* writes as much as fits */
    out[size - 1] = '\0';
    return count;
}

/* ---- a file that was edited from an outdated version ---- */

bool conf_limits_are_equal(const struct conf *one, const struct conf_limit *a,
                           const struct conf *other, const struct conf_limit *b) {
    if (a == NULL || b == NULL) {
        return a == b;
    }

    const struct limit_differences none = {0};
    const struct limit_differences found = find_differences(one, a, other, b);
    return memcmp(&found, &none, sizeof found) == 0;
}

/* Has the number changed since `base`, and is it back in the edited file? NULL: one lacks it */
static bool restores_number(const struct conf_limit *in_base, const struct conf_limit *in_current,
                            const struct conf_limit *in_edited) {
    if (in_base == NULL || in_current == NULL || in_edited == NULL) {
        return false;
    }
    return in_base->limit == in_edited->limit && in_base->limit != in_current->limit;
}

/* Describe how `edited` would undo a change of this limit, if it does. */
static void add_reverted_limit(struct differences *list, const struct conf *base,
                               const struct conf *current, const struct conf *edited,
                               const struct conf_limit *section) {
    const struct conf_limit *in_base = section_find(base, base->limits, section);
    const struct conf_limit *in_current = section_find(current, current->limits, section);
    const struct conf_limit *in_edited = section_find(edited, edited->limits, section);
    char text[CONF_SECTION_TEXT];

    if (!restores_number(in_base, in_current, in_edited)) {
        const bool has_changed = !conf_limits_are_equal(base, in_base, current, in_current);
        if (!has_changed || !conf_limits_are_equal(base, in_base, edited, in_edited)) {
            return;
        }
    }

    if (in_current != NULL && in_edited != NULL) {
        compare_limit(list, current, in_current, edited, in_edited);
    } else if (in_current != NULL || in_edited != NULL) {
        const struct conf_limit *limit = in_current != NULL ? in_current : in_edited;
        const char *change = in_current != NULL ? "removed" : "added";
        add_difference(list, "limit %s of %s %s", format_limit_value(limit).text,
                       conf_format_section_and_option(section, text), change);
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
