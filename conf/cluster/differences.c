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

enum { SHOWN = 5 };

struct differences {
    FILE *out;
    unsigned count;
    unsigned removed;                    /* the number of limits that were removed */
    unsigned quotas_ended, quotas_begun; /* long rate limits whose counters end, and begin */
};

__attribute__((format(printf, 2, 3))) static void add_difference(struct differences *to,
                                                                 const char *format, ...) {
    if (to->count++ >= SHOWN) {
        return;
    }
    va_list args;
    va_start(args, format);
    fputs(to->count > 1 ? ", " : "", to->out);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vfprintf(to->out, format, args);
    va_end(args);
}

static void add_difference_of_numbers(struct differences *to, const char *name, const char *unit,
                                      uint32_t from, uint32_t now) {
    if (from != now) {
        add_difference(to, "%s %u -> %u%s", name, from, now, unit);
    }
}

static const char *member_kind_name(const struct conf_member *member) {
    return member->witness ? "witness" : member->drained ? "drained member" : "member";
}

static void compare_members(struct differences *to, const struct conf *from,
                            const struct conf *now) {
    for (uint32_t i = 0; i < from->members; i++) {
        const struct conf_member *a = &from->member[i];
        const struct conf_member *b = conf_member_find(now, a->name);
        if (b == NULL) {
            add_difference(to, "%s %s removed", member_kind_name(a), a->name);
        } else if (a->witness != b->witness || a->drained != b->drained) {
            add_difference(to, "%s %s becomes a %s", member_kind_name(a), a->name,
                           member_kind_name(b));
        }
    }
    for (uint32_t i = 0; i < now->members; i++) {
        if (conf_member_find(from, now->member[i].name) == NULL) {
            add_difference(to, "%s %s added", member_kind_name(&now->member[i]),
                           now->member[i].name);
        }
    }
}

struct number {
    char text[64];
};

static struct number format_limit_value(const struct conf_limit *limit) {
    struct number out;
    if (limit->seconds > 0 && limit->limit >= 0) {
        (void)snprintf(out.text, sizeof out.text, "%d per %s", (int)limit->limit,
                       value_format_window(limit->seconds).text);
    } else {
        (void)snprintf(out.text, sizeof out.text, "%d", (int)limit->limit);
    }
    return out;
}

/* Compare two lines of conf.first. */
static bool same_priority_list(const struct conf *from, uint32_t a, const struct conf *now,
                               uint32_t b) {
    const char *one = a != 0 ? from->first + a - 1 : "";
    const char *other = b != 0 ? now->first + b - 1 : "";
    const size_t length = strcspn(one, "\n");
    return length == strcspn(other, "\n") && memcmp(one, other, length) == 0;
}

static bool is_quota(const struct conf_limit *limit) {
    return limit->seconds > CONF_SECONDS_STORED && limit->limit > 0;
}

struct limit_differences {
    bool number, warm_up, hours, first, enforce, count_per, names;
};

static struct limit_differences find_differences(const struct conf *from,
                                                 const struct conf_limit *a, const struct conf *now,
                                                 const struct conf_limit *b) {
    return (struct limit_differences){.number = a->limit != b->limit || a->seconds != b->seconds,
                                      .warm_up = digest_add_warm_up(0, from, a) !=
                                                 digest_add_warm_up(0, now, b),
                                      .hours = hours_hash(from, a) != hours_hash(now, b),
                                      .first = !same_priority_list(from, a->first, now, b->first),
                                      .enforce = conf_is_observe_only(a) != conf_is_observe_only(b),
                                      .count_per = a->parts != b->parts || a->each != b->each,
                                      .names = digest_add_listed_names(0, from, a, true) !=
                                               digest_add_listed_names(0, now, b, true)};
}

static void compare_limit(struct differences *to, const struct conf *from,
                          const struct conf_limit *a, const struct conf *now,
                          const struct conf_limit *b) {
    char text[CONF_SECTION_TEXT];
    const struct limit_differences differs = find_differences(from, a, now, b);
    (void)conf_format_section_and_option(a, text);

    if (differs.number) {
        add_difference(to, "limit of %s %s -> %s", text, format_limit_value(a).text,
                       format_limit_value(b).text);
    }
    if (differs.warm_up) {
        add_difference(to, "warm_up of %s changed", text);
    }
    if (differs.hours) {
        add_difference(to, "hours of %s changed, or the limit within them", text);
    }
    if (differs.first) {
        add_difference(to, "the list 'first' in %s changed", text);
    }
    if (differs.enforce) {
        add_difference(to, "limit of %s %s", text,
                       conf_is_observe_only(b) ? "enforced -> only observed"
                                               : "only observed -> enforced");
    }
    if (differs.count_per) {
        add_difference(to, "count_per of %s changed", text);
        to->quotas_ended += is_quota(a);
        to->quotas_begun += is_quota(b);
    }
    if (differs.names) {
        add_difference(to, "names in %s changed", text);
    }
}

static void describe_added_limit(struct differences *to, const struct conf_limit *limit) {
    char text[CONF_SECTION_TEXT];
    if (!conf_is_rate_limit(limit->option) || limit->limit < 0) {
        add_difference(to, "limit %s of %s added", format_limit_value(limit).text,
                       conf_format_section_and_option(limit, text));
        return;
    }

    add_difference(to, "added %s: %d %s per %s%s", section_format_header(limit, text),
                   (int)limit->limit, name_option[limit->option].unit,
                   value_format_window(limit->seconds).text,
                   conf_is_per_node(limit->option) ? " on each host" : "");
}

static void compare_limits(struct differences *to, const struct conf *from,
                           const struct conf *now) {
    char text[CONF_SECTION_TEXT];
    for (size_t i = 0; i < from->limits; i++) {
        const struct conf_limit *a = &from->limit[i];
        const struct conf_limit *b = section_find(now, now->limits, a);
        if (b != NULL) {
            compare_limit(to, from, a, now, b);
        } else {
            add_difference(to, "limit %s of %s removed", format_limit_value(a).text,
                           conf_format_section_and_option(a, text));
            to->removed++;
            to->quotas_ended += is_quota(a);
        }
    }
    for (size_t i = 0; i < now->limits; i++) {
        const struct conf_limit *b = &now->limit[i];
        if (section_find(from, from->limits, b) == NULL) {
            describe_added_limit(to, b);
            to->quotas_begun += is_quota(b);
        }
    }
}

unsigned conf_describe_differences(const struct conf *from, const struct conf *now, char *out,
                                   size_t size) {
    struct differences to = {.out = size > 0 && from != NULL ? fmemopen(out, size, "w") : NULL};
    if (to.out == NULL) {
        (void)snprintf(out, size, "%s", from != NULL ? "out of memory" : "");
        return 1;
    }
    if (strcmp(from->cluster, now->cluster) != 0) {
        add_difference(&to, "name %s -> %s", from->cluster, now->cluster);
    }
    add_difference_of_numbers(&to, "reserve", "%", from->reserve_percent, now->reserve_percent);
    add_difference_of_numbers(&to, "session", " ms", from->session_ms, now->session_ms);
    add_difference_of_numbers(&to, "drain", " ms", from->drain_ms, now->drain_ms);
    add_difference_of_numbers(&to, "take_over_after", " ms", from->take_over_after_ms,
                              now->take_over_after_ms);
    compare_members(&to, from, now);
    compare_limits(&to, from, now);
    if (!same_priority_list(from, from->first_all, now, now->first_all)) {
        add_difference(&to, "the list 'first' in [defaults] changed");
    }
    for (uint32_t i = 0; i < now->members; i++) {
        const struct conf_member *before = conf_member_find(from, now->member[i].name);
        if (now->member[i].absent && (before == NULL || !before->absent)) {
            add_difference(&to, "%s is gone, so the others divide this", now->member[i].name);
        }
    }
    if (from->quarantined_count > 0 && now->quarantined_count == 0) {
        add_difference(&to, "rate limits are divided among all members again");
    }
    const unsigned count = to.count;
    if (to.count > SHOWN) {
        const unsigned more = to.count - SHOWN;
        to.count = SHOWN - 1; /* room for one more */
        if (to.removed > 0) { /* a file can be cut off */
            add_difference(&to, "and %u more; %u limits are removed", more, to.removed);
        } else {
            add_difference(&to, "and %u more", more);
        }
    }
    if (to.quotas_ended > 0 && to.quotas_begun > 0) {
        fputs("; a renamed rate limit starts from 0, so mail that was sent under the old name no "
              "longer counts",
              to.out);
    }
    if (to.count == 0) {
        add_difference(&to, "nothing");
    }
    (void)fclose(to.out); /* writes as much as fits */
    out[size - 1] = '\0';
    return count;
}

/* ---- a file that was edited from an outdated version ---- */

bool conf_limits_are_equal(const struct conf *one, const struct conf_limit *a,
                           const struct conf *other, const struct conf_limit *b) {
    if (a == NULL || b == NULL) {
        return a == b;
    }
    const struct limit_differences none = {0}, found = find_differences(one, a, other, b);
    return memcmp(&found, &none, sizeof found) == 0;
}

static void add_reverted_limit(struct differences *to, const struct conf *base,
                               const struct conf *current, const struct conf *edited,
                               const struct conf_limit *like) {
    const struct conf_limit *was = section_find(base, base->limits, like);
    const struct conf_limit *is = section_find(current, current->limits, like);
    const struct conf_limit *next = section_find(edited, edited->limits, like);
    char text[CONF_SECTION_TEXT];
    const bool old_number = was != NULL && is != NULL && next != NULL &&
                            was->limit == next->limit && was->limit != is->limit;
    if (!old_number && (conf_limits_are_equal(base, was, current, is) ||
                        !conf_limits_are_equal(base, was, edited, next))) {
        return;
    }
    if (is != NULL && next != NULL) {
        compare_limit(to, current, is, edited, next);
    } else if (is != NULL || next != NULL) {
        add_difference(to, "limit %s of %s %s", format_limit_value(is != NULL ? is : next).text,
                       conf_format_section_and_option(like, text),
                       is != NULL ? "removed" : "added");
    }
}

static void add_reverted_members(struct differences *to, const struct conf *base,
                                 const struct conf *current, const struct conf *edited) {
    for (uint32_t i = 0; i < current->members; i++) {
        const char *name = current->member[i].name;
        if (conf_member_find(base, name) == NULL && conf_member_find(edited, name) == NULL) {
            add_difference(to, "member %s removed", name);
        }
    }
    for (uint32_t i = 0; i < base->members; i++) {
        const char *name = base->member[i].name;
        if (conf_member_find(current, name) == NULL && conf_member_find(edited, name) != NULL) {
            add_difference(to, "member %s added", name);
        }
    }
}

unsigned conf_describe_reverted_changes(const struct conf *base, const struct conf *current,
                                        const struct conf *edited, char *out, size_t size) {
    struct differences to = {.out = fmemopen(out, size, "w")};
    if (to.out == NULL) {
        (void)snprintf(out, size, "out of memory");
        return 1;
    }
    for (size_t i = 0; i < current->limits; i++) {
        add_reverted_limit(&to, base, current, edited, &current->limit[i]);
    }
    for (size_t i = 0; i < base->limits; i++) {
        if (section_find(current, current->limits, &base->limit[i]) == NULL) {
            add_reverted_limit(&to, base, current, edited, &base->limit[i]);
        }
    }
    add_reverted_members(&to, base, current, edited);
    if (to.count > SHOWN) {
        fprintf(to.out, ", and %u more", to.count - SHOWN);
    }
    (void)fclose(to.out);
    out[size - 1] = '\0';
    return to.count;
}
