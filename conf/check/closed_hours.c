/* SPDX-License-Identifier: MIT */
/*
 * Search for a connection whose sections are never open together: see closed_hours.h.
 *
 * The candidates are made of the names in the sections that have hours, and ruleset_resolve() says
 * which sections apply to each. Each section's own names are tried first, and then its bindings
 * with the receivers of the others. A domain is never combined with the host of another section,
 * because only the DNS knows whether those are the same mail.
 */
#include "conf/check/closed_hours.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/base/array.h"
#include "conf/base/parser.h"
#include "conf/check/examples.h"
#include "conf/ruleset/ruleset.h"
#include "conf/time/hours.h"

/* Bounds the combinations of names from different sections, which grow with their square. */
enum { COMBINATIONS_MAX = 20000 };

/* A binding or a receiver, as a section with hours names it. NULL: any other name */
struct names {
    const char *binding, *domain, *host;
    uint64_t hours; /* hours_hash() of that section */
};

struct name_list {
    struct names *names;
    size_t count, capacity;
};

struct search {
    const struct conf *conf;
    struct ruleset rules;
    uint32_t now; /* in minutes */
    struct name_list bindings, receivers;
    bool *is_reported; /* for each limit */
    struct errors errors;
};

/* The sections that apply to one connection, and have hours. */
struct sections {
    const struct conf_limit *limit[SLOTSHARE_COUNTERS_MAX];
    size_t count;
};

/* A section with the limit 0 holds its mail on purpose. */
static bool is_closed_only_by_hours(const struct conf *conf, const struct conf_limit *limit) {
    return limit->hours != 0 && !limit->observed && hours_limit_while_open(conf, limit) != 0;
}

/* ---- the error ---- */

static uint32_t find_closed_week(const struct search *search, const struct sections *sections) {
    return hours_find_closed_week(search->conf, sections->limit, sections->count, search->now);
}

/* Leave only sections without which the mail would have open hours. */
static void drop_needless_sections(const struct search *search, struct sections *sections) {
    for (size_t i = sections->count; i > 0; i--) {
        struct sections fewer = *sections;
        fewer.limit[i - 1] = fewer.limit[--fewer.count];
        if (find_closed_week(search, &fewer) != 0) {
            *sections = fewer;
        }
    }
}

static int compare_by_line(const void *left, const void *right) {
    const struct conf_limit *a = *(const struct conf_limit *const *)left;
    const struct conf_limit *b = *(const struct conf_limit *const *)right;
    return (a->line > b->line) - (a->line < b->line);
}

static void write_name(FILE *out, const char *words, const char *name) {
    if (name != NULL) {
        fprintf(out, " %s %s", words, name);
    }
}

static void write_error(FILE *out, const struct search *search, const struct sections *sections,
                        const struct names *names) {
    char text[CONF_SECTION_TEXT];
    const struct conf_limit *last = sections->limit[sections->count - 1];

    fputs("the hours of", out);
    for (size_t i = 0; i + 1 < sections->count; i++) {
        const struct conf_limit *limit = sections->limit[i];
        fprintf(out, "%s %s (%s)", i > 0 ? "," : "", section_format_header(limit, text),
                errors_format_location(&search->errors, limit->line, last->line).text);
    }
    fprintf(out, " and %s are never open together", section_format_header(last, text));

    const uint32_t week = find_closed_week(search, sections);
    const time_t seconds = (time_t)week * MINUTE_S;
    struct tm day;
    if (week != search->now && gmtime_r(&seconds, &day) != NULL) {
        (void)strftime(text, sizeof text, "%F", &day);
        fprintf(out, " after the clocks change on %s", text);
    }

    fputs(", so no mail", out);
    write_name(out, "of", names->binding);
    write_name(out, "for", names->domain);
    write_name(out, "to", names->host);
    fputs(" would leave: write all hours of that mail in one section, or give the sections "
          "different mail",
          out);
}

/* Add an error at the last of the sections, unless that has one. */
static void report_closed_mail(struct search *search, struct sections sections,
                               const struct names *names) {
    drop_needless_sections(search, &sections);
    qsort(sections.limit, sections.count, sizeof(void *), compare_by_line);

    const struct conf_limit *last = sections.limit[sections.count - 1];
    bool *is_reported = &search->is_reported[last - search->conf->limit];
    if (*is_reported) {
        return;
    }
    *is_reported = true;

    char *text = NULL;
    size_t size = 0;
    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        search->errors.no_memory = true;
        return;
    }

    write_error(out, search, &sections, names);
    if (fclose(out) == 0) {
        errors_add(&search->errors, last->line, "%s", text);
    } else {
        search->errors.no_memory = true;
    }
    free(text);
}

/* ---- one connection ---- */

/* Return whether only the DNS knows if the section has this mail: `hosts = !*.google.com` may or
 * may not except a domain that another section names. */
static bool may_except_receiver(const struct conf_limit *limit, const struct names *names) {
    if ((limit->listed & CONF_PART_RECEIVER) != 0) {
        return false;
    }
    if (names->host == NULL) {
        return names->domain != NULL && (limit->listed & CONF_PART_NOT_HOST) != 0;
    }
    return names->domain == NULL && (limit->listed & CONF_PART_NOT_DOMAIN) != 0;
}

static void check_connection(struct search *search, const struct names *names) {
    const struct example binding = example_of_name(names->binding);
    const struct example domain = example_of_name(names->domain);
    const struct example host = example_of_name(names->host);
    const struct slotshare_connection connection = {binding.text, domain.text, host.text};
    struct ruleset_matches found;
    struct sections sections = {.count = 0};

    if (search->errors.cut ||
        ruleset_resolve(&search->rules, &connection, /* message = */ false, &found) != 0) {
        return;
    }
    for (uint32_t i = 0; i < found.count; i++) {
        if (!found.match[i].has_hours) {
            continue;
        }

        const struct conf_limit *limit = &search->conf->limit[found.match[i].rule - 1];
        if (is_closed_only_by_hours(search->conf, limit) && !may_except_receiver(limit, names)) {
            sections.limit[sections.count++] = limit;
        }
    }

    if (find_closed_week(search, &sections) != 0) {
        report_closed_mail(search, sections, names);
    }
}

/* ---- the candidates ---- */

static void add_names(struct search *search, struct name_list *list, struct names names) {
    struct names *added = array_add(&list->names, &list->count, &list->capacity, sizeof *added);
    if (added == NULL) {
        search->errors.no_memory = true;
        return;
    }
    *added = names;
}

/* Try each name of a section with the first of its other names, and list it for the combinations.
 */
static void check_own_names(struct search *search, const struct conf_limit *limit) {
    const struct conf *conf = search->conf;
    const struct names first = {.binding = section_first_name(conf, limit, PART_BINDING),
                                .domain = section_first_name(conf, limit, PART_DOMAIN),
                                .host = section_first_name(conf, limit, PART_HOST),
                                .hours = hours_hash(conf, limit)};

    check_connection(search, &first);
    add_names(search, &search->bindings, first);
    add_names(search, &search->receivers, first);

    for (uint32_t i = 0; i < limit->selectors; i++) {
        const struct conf_selector *selector = &conf->selector[limit->selector + i];
        struct name_list *list = &search->receivers;
        struct names names = first;

        if (selector->part == CONF_PART_DOMAIN) {
            names.domain = selector->name;
        } else if (selector->part == CONF_PART_HOST) {
            names.host = selector->name;
        } else if ((selector->part & section_listed[PART_BINDING].names) != 0) {
            names.binding = selector->name;
            list = &search->bindings;
        }

        if (names.binding != first.binding || names.domain != first.domain ||
            names.host != first.host) {
            check_connection(search, &names);
            add_names(search, list, names);
        }
    }
}

static int compare_names(const char *a, const char *b) {
    return strcmp(a != NULL ? a : "", b != NULL ? b : "");
}

static int compare_bindings(const void *left, const void *right) {
    const struct names *a = left;
    const struct names *b = right;
    return compare_names(a->binding, b->binding);
}

static int compare_receivers(const void *left, const void *right) {
    const struct names *a = left;
    const struct names *b = right;
    const int order = compare_names(a->domain, b->domain);
    return order != 0 ? order : compare_names(a->host, b->host);
}

static int compare_hours(const void *left, const void *right) {
    const struct names *a = left;
    const struct names *b = right;
    return (a->hours > b->hours) - (a->hours < b->hours);
}

static void drop_repetitions(struct name_list *list, int (*compare)(const void *, const void *)) {
    size_t kept = 0;

    array_sort(list->names, list->count, sizeof *list->names, compare);
    for (size_t i = 0; i < list->count; i++) {
        if (kept == 0 || compare(&list->names[kept - 1], &list->names[i]) != 0) {
            list->names[kept++] = list->names[i];
        }
    }
    list->count = kept;
}

/* Try each binding with each receiver. If those are too many, one name stands for all that have the
 * same hours. */
static void check_combinations(struct search *search) {
    struct name_list *bindings = &search->bindings;
    struct name_list *receivers = &search->receivers;

    drop_repetitions(bindings, compare_bindings);
    drop_repetitions(receivers, compare_receivers);
    if (bindings->count * receivers->count > COMBINATIONS_MAX) {
        drop_repetitions(bindings, compare_hours);
        drop_repetitions(receivers, compare_hours);
    }

    const size_t count = MIN(bindings->count * receivers->count, (size_t)COMBINATIONS_MAX);
    for (size_t i = 0; i < count; i++) {
        struct names names = receivers->names[i % receivers->count];
        names.binding = bindings->names[i / receivers->count].binding;
        check_connection(search, &names);
    }
}

static void check_all_connections(struct search *search) {
    const struct conf *conf = search->conf;

    for (size_t i = 0; i < conf->limits; i++) {
        if (is_closed_only_by_hours(conf, &conf->limit[i])) {
            check_own_names(search, &conf->limit[i]);
        }
    }
    check_combinations(search);
}

bool conf_hours_close_mail(const struct conf *conf, struct conf_errors *errors) {
    if (!hours_any_limit_has_schedule(conf)) {
        return false;
    }

    struct search search = {.conf = conf,
                            .now = (uint32_t)(time(NULL) / MINUTE_S),
                            .is_reported = calloc(conf->limits, sizeof(bool)),
                            .errors = {.file = conf->file, .files = conf->files}};
    void *compiled = NULL;

    if (search.is_reported != NULL && ruleset_compile(conf, &compiled, &search.rules.size) == 0) {
        search.rules.base = compiled;
        check_all_connections(&search);
    } else {
        search.errors.no_memory = true;
    }

    free(compiled);
    free(search.is_reported);
    free(search.bindings.names);
    free(search.receivers.names);

    const bool closes_mail = errors_any(&search.errors);
    errors_sort_and_export(&search.errors, closes_mail ? errors : NULL);
    return closes_mail;
}
