/* SPDX-License-Identifier: MIT */
/* Keep the numbers of deleted users in the limits that list them, so that their queued mail stays
 * limited. */
#include "conf/parse/deleted_users.h"

#include <stdlib.h>
#include <string.h>

#include "conf/base/parser.h"
#include "conf/check/senders.h"

static bool names_deleted_user(const struct conf *conf, const struct conf_limit *limit) {
    char number[SLOTSHARE_SENDER_MAX + 1];
    for (uint32_t i = limit->selector; i < limit->selector + limit->selectors; i++) {
        if (conf->selector[i].part == CONF_PART_SENDER &&
            sender_resolve_user(conf->selector[i].name, number) == NULL) {
            return true;
        }
    }
    return false;
}

static const struct conf_limit *find_limit(const struct conf *conf, const char *name) {
    for (size_t i = 0; i < conf->limits; i++) {
        if (conf->limit[i].scope == SLOTSHARE_SCOPE_LIMIT &&
            strcmp(conf->limit[i].binding, name) == 0) {
            return &conf->limit[i];
        }
    }
    return NULL;
}

/* Add the numbers that the same [limit] of `old` lists, and that no user has now. The longer list
 * does not fit in its place, so it goes to the end of conf->selector.
 * @return false: out of memory */
static bool keep_user_numbers(struct conf *conf, struct conf_limit *limit, const struct conf *old) {
    const struct conf_limit *old_limit = find_limit(old, limit->binding);
    if (old_limit == NULL) {
        return true;
    }

    const size_t listed = limit->selectors;
    struct conf_selector *selectors = reallocarray(
        conf->selector, conf->selectors + listed + old_limit->selectors, sizeof *selectors);
    if (selectors == NULL) {
        return false;
    }
    struct conf_selector *list = selectors + conf->selectors;
    memcpy(list, selectors + limit->selector, listed * sizeof *list);

    for (uint32_t i = 0; i < old_limit->selectors; i++) {
        struct conf_selector number = old->selector[old_limit->selector + i];
        number.is_alias = true;
        if (number.part != CONF_PART_SENDER) {
            continue;
        }

        const bool is_listed =
            bsearch(&number, list, listed, sizeof *list, section_compare_selectors) != NULL;
        if (!is_listed && sender_is_unused_number(number.name)) {
            list[limit->selectors++] = number;
        }
    }
    qsort(list, limit->selectors, sizeof *list, section_compare_selectors);

    conf->selector = selectors;
    limit->selector = (uint32_t)conf->selectors;
    conf->selectors += limit->selectors;
    return true;
}

bool conf_keep_deleted_users(struct conf *conf, const struct conf *old) {
    for (size_t i = 0; i < conf->limits; i++) {
        struct conf_limit *limit = &conf->limit[i];
        if (names_deleted_user(conf, limit) && !keep_user_numbers(conf, limit, old)) {
            return false;
        }
    }
    return true;
}

static void *duplicate(const void *bytes, size_t size) {
    void *copy = malloc(size);
    return copy != NULL ? memcpy(copy, bytes, size) : NULL;
}

int ruleset_compile_with_deleted_users(const struct conf *conf, const struct ruleset *in_force,
                                       void **out, size_t *size) {
    struct conf *old = NULL;
    if (!conf->names_users || conf->limits == 0 || ruleset_decompile(in_force, &old) != 0) {
        return ruleset_compile(conf, out, size);
    }

    /* `conf` must not change, so add the numbers to a shallow copy. */
    struct conf *copy = duplicate(conf, sizeof *conf);
    if (copy == NULL) {
        conf_free(old);
        return -1;
    }
    copy->limit = duplicate(conf->limit, conf->limits * sizeof *conf->limit);
    copy->selector = duplicate(conf->selector, conf->selectors * sizeof *conf->selector);

    int result = -1;
    if (copy->limit != NULL && copy->selector != NULL && conf_keep_deleted_users(copy, old)) {
        result = ruleset_compile(copy, out, size);
    }

    free(copy->limit);
    free(copy->selector);
    free(copy);
    conf_free(old);
    return result;
}
