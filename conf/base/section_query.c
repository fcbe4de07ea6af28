/* SPDX-License-Identifier: MIT */
/*
 * Queries on the sections of a parsed configuration: compare them, format their headers, and test
 * whether they apply to a name. parser.h declares these functions. Two kinds of sections set
 * limits:
 *
 *     [binding "bulk" domain "example.net"]   a *scope*, which has its names in the header
 *     [limit "yahoo"]                         lists its names in options, such as `hosts`
 *
 * Each name or pattern that a [limit] lists is a *selector*. A connection has four *parts* that a
 * section can name: its binding, domain, host and sender.
 */
#include "conf/base/parser.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "conf/base/array.h"
#include "conf/base/local_user.h"
#include "conf/base/name.h"
#include "conf/base/spelling.h"

/* Return the parts that a section names. [global] counts each domain. */
uint8_t section_default_count_per(enum slotshare_scope scope) {
    static const uint8_t parts[] = {
        [SLOTSHARE_SCOPE_BINDING_HOST] = CONF_PART_BINDING | CONF_PART_HOST,
        [SLOTSHARE_SCOPE_HOST] = CONF_PART_HOST,
        [SLOTSHARE_SCOPE_BINDING_DOMAIN] = CONF_PART_BINDING | CONF_PART_DOMAIN,
        [SLOTSHARE_SCOPE_BINDING] = CONF_PART_BINDING,
        [SLOTSHARE_SCOPE_DOMAIN] = CONF_PART_DOMAIN,
        [SLOTSHARE_SCOPE_GLOBAL] = CONF_PART_DOMAIN,
        [SLOTSHARE_SCOPE_LIMIT] = 0, /* and SLOTSHARE_SCOPE_NONE */
    };
    return parts[scope];
}

enum slotshare_scope section_scope_with_names(bool has_binding, bool has_domain, bool has_host) {
    uint8_t parts = has_binding ? CONF_PART_BINDING : 0;
    if (has_domain) {
        parts |= CONF_PART_DOMAIN;
    }
    if (has_host) {
        parts |= CONF_PART_HOST;
    }

    /* The scopes are numbered from SLOTSHARE_SCOPE_BINDING_HOST to SLOTSHARE_SCOPE_GLOBAL. What one
     * counts by, by default, are the names in its header. */
    enum slotshare_scope scope = SLOTSHARE_SCOPE_BINDING_HOST;
    while (scope < SLOTSHARE_SCOPE_GLOBAL && section_default_count_per(scope) != parts) {
        scope++;
    }
    return scope;
}

const char *conf_format_section_and_option(const struct conf_limit *limit, char *out) {
    const size_t length = strlen(section_format_header(limit, out));
    (void)snprintf(out + length, CONF_SECTION_TEXT - length, "%s", name_option[limit->option].text);
    return out;
}

/* Does the host alone decide what this limit counts? Then domains need not be replicated. */
static bool counts_by_host_only(const struct conf_limit *limit) {
    if (limit->scope != SLOTSHARE_SCOPE_LIMIT) {
        return limit->scope <= SLOTSHARE_SCOPE_HOST;
    }

    const bool lists_hosts = (limit->listed & CONF_PART_HOST) != 0;
    const bool uses_domains =
        ((limit->listed | limit->parts) & (CONF_PART_DOMAIN | CONF_PART_NOT_DOMAIN)) != 0;
    return lists_hosts && !uses_domains;
}

const char *section_replication_error(const struct conf *conf, const struct conf_limit *limit) {
    if (!conf->clustered || conf->replicate_domains || counts_by_host_only(limit)) {
        return NULL;
    }
    return "a limit outside the host scopes needs \"replicate = outbound_domains\" in "
           "[cluster]";
}

int section_compare(const void *left, const void *right) {
    const struct conf_limit *a = left;
    const struct conf_limit *b = right;
    if (a->scope != b->scope) {
        return a->scope < b->scope ? -1 : 1;
    }
    if (a->option != b->option) {
        return a->option < b->option ? -1 : 1;
    }

    const int order = strcmp(a->binding, b->binding);
    return order != 0 ? order : strcmp(a->name, b->name);
}

bool section_is_same(const struct conf_limit *one, const struct conf_limit *other) {
    return one->scope == other->scope && strcmp(one->binding, other->binding) == 0 &&
           strcmp(one->name, other->name) == 0;
}

/* A longer pattern is more specific than a shorter one, and a plain name more than any pattern. */
static size_t pattern_specificity(const struct conf_limit *limit) {
    return name_is_pattern(limit->name) ? strlen(limit->name) : SIZE_MAX;
}

bool section_takes_precedence(const struct conf_limit *a, const struct conf_limit *b) {
    if (a->scope != b->scope) {
        return a->scope < b->scope;
    }
    return pattern_specificity(a) > pattern_specificity(b);
}

struct conf_limit *section_find(const struct conf *conf, size_t limits,
                                const struct conf_limit *same) {
    return array_search(same, conf->limit, limits, sizeof *same, section_compare);
}

const struct conf_limit *section_find_named(const struct conf *conf, size_t limits,
                                            const char *name) {
    for (size_t i = 0; i < limits; i++) {
        if (conf->limit[i].scope == SLOTSHARE_SCOPE_LIMIT &&
            strcmp(conf->limit[i].binding, name) == 0) {
            return &conf->limit[i];
        }
    }
    return NULL;
}

int section_compare_selectors(const void *left, const void *right) {
    const struct conf_selector *a = left;
    const struct conf_selector *b = right;
    if (a->part != b->part) {
        return a->part - b->part;
    }
    return strcmp(a->name, b->name);
}

const struct section_listed section_listed[] = {
    [PART_BINDING] = {.names = CONF_PART_BINDING | CONF_PART_PREFIX, .part = CONF_PART_BINDING},
    [PART_DOMAIN] = {.names = CONF_PART_DOMAIN,
                     .exceptions = CONF_PART_NOT_DOMAIN,
                     .part = CONF_PART_DOMAIN},
    [PART_HOST] = {.names = CONF_PART_HOST,
                   .exceptions = CONF_PART_NOT_HOST,
                   .part = CONF_PART_HOST},
    [PART_SENDER] = {.names = CONF_PART_SENDER,
                     .exceptions = CONF_PART_NOT_SENDER,
                     .part = CONF_PART_SENDER},
};

/* Does a pattern such as new-* among the limit's selectors match this binding? */
static bool lists_prefix_of(const struct conf_limit *limit, const struct conf_selector *selector,
                            const char *binding) {
    for (uint32_t i = 0; i < limit->selectors; i++) {
        const char *pattern = selector[i].name;
        if (selector[i].part == CONF_PART_PREFIX &&
            strncmp(pattern, binding, strlen(pattern) - 1) == 0) {
            return true;
        }
    }
    return false;
}

uint32_t section_sort_unique_selectors(struct conf_selector *list, uint32_t count) {
    uint32_t kept = 0;

    qsort(list, count, sizeof *list, section_compare_selectors);
    for (uint32_t i = 0; i < count; i++) {
        if (kept == 0 || section_compare_selectors(&list[kept - 1], &list[i]) != 0) {
            list[kept++] = list[i];
        } else if (!list[i].is_alias) {
            list[kept - 1].is_alias = false;
        }
    }
    return kept;
}

static bool read_listed_name(const struct listed_names *names, uint32_t index,
                             char out[SLOTSHARE_SENDER_MAX + 1]) {
    const struct conf *conf = names->owner;

    (void)snprintf(out, SLOTSHARE_SENDER_MAX + 1, "%.*s", SLOTSHARE_SENDER_MAX,
                   conf->selector[index].name);
    return conf->selector[index].part == names->part;
}

bool section_lists_name(const struct conf *conf, const struct conf_limit *limit, uint8_t part,
                        const char *name) {
    const struct conf_selector *selector = &conf->selector[limit->selector];
    const struct listed_names listed = {conf, limit->selector, limit->selectors, part,
                                        read_listed_name};
    const bool is_sender = part == CONF_PART_SENDER || part == CONF_PART_NOT_SENDER;
    struct conf_selector key = {.part = part};

    (void)snprintf(key.name, sizeof key.name, "%s", name);
    if (is_sender) {
        const struct sender_forms forms = sender_forms(name);
        memcpy(key.name, forms.also, sizeof forms.also);
        if (bsearch(&key, selector, limit->selectors, sizeof key, section_compare_selectors) !=
            NULL) {
            return true;
        }
        memcpy(key.name, forms.counted, sizeof forms.counted);
    }

    /* Try the name, and then ever wider patterns for it. */
    do {
        const struct conf_selector *found =
            bsearch(&key, selector, limit->selectors, sizeof key, section_compare_selectors);
        if (found != NULL && !(is_sender && spelling_is_look_alike(name, found->name, &listed))) {
            return true;
        }
    } while (part != CONF_PART_BINDING && name_widen_to_parent_wildcard(key.name));

    if (part != CONF_PART_BINDING || (limit->listed & CONF_PART_PREFIX) == 0) {
        return false;
    }
    return lists_prefix_of(limit, selector, name);
}

const char *section_name(const struct conf_limit *limit, int part) {
    const struct slotshare_connection names = conf_limit_names(limit);
    if (limit->scope == SLOTSHARE_SCOPE_LIMIT || part == PART_SENDER) {
        return "";
    }
    if (part == PART_BINDING) {
        return names.binding;
    }
    return part == PART_DOMAIN ? names.domain : names.host;
}

/* Without a list of names, a section covers all but its exceptions. */
static bool lists_cover_name(const struct conf *conf, const struct conf_limit *limit,
                             const struct section_listed *listed, bool has_list, const char *name) {
    if (has_list && !section_lists_name(conf, limit, listed->part, name)) {
        return false;
    }

    const bool has_exceptions = (limit->listed & listed->exceptions) != 0;
    if (has_exceptions && section_lists_name(conf, limit, listed->exceptions, name)) {
        return false;
    }
    return true;
}

bool section_matches_name(const struct conf *conf, const struct conf_limit *limit, int part,
                          const char *name) {
    const struct section_listed listed = section_listed[part];
    const char *name_in_header = section_name(limit, part);
    const bool needs_name = *name_in_header != '\0' || (limit->listed & listed.names) != 0;
    if (name == NULL) {
        return !needs_name;
    }

    return *name_in_header != '\0' ? name_pattern_covers(name_in_header, name)
                                   : lists_cover_name(conf, limit, &listed, needs_name, name);
}

bool section_matches_receiver(const struct conf *conf, const struct conf_limit *limit,
                              const char *domain, const char *host) {
    return section_matches_name(conf, limit, PART_DOMAIN, domain) &&
           section_matches_name(conf, limit, PART_HOST, host);
}

const char *section_format_header(const struct conf_limit *limit, char *out) {
    const bool has_binding = *limit->binding != '\0';

    if (limit->scope == SLOTSHARE_SCOPE_LIMIT || limit->scope == SLOTSHARE_SCOPE_NONE) {
        const char *keyword = limit->scope == SLOTSHARE_SCOPE_LIMIT ? "limit" : "binding_group";
        (void)snprintf(out, CONF_SECTION_TEXT, "[%s \"%s\"]", keyword, limit->binding);
    } else if (*limit->name != '\0') {
        const char *before_binding = has_binding ? "binding \"" : "";
        const char *after_binding = has_binding ? "\" " : "";
        const char *keyword = limit->scope <= SLOTSHARE_SCOPE_HOST ? "host" : "domain";
        (void)snprintf(out, CONF_SECTION_TEXT, "[%s%s%s%s \"%s\"]", before_binding, limit->binding,
                       after_binding, keyword, limit->name);
    } else {
        (void)snprintf(out, CONF_SECTION_TEXT, has_binding ? "[binding \"%s\"]" : "[global]",
                       limit->binding);
    }
    return out;
}
