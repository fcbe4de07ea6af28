/* SPDX-License-Identifier: MIT */
/*
 * Keep the numbers of deleted users in the limits that list them, so that their queued mail stays
 * limited.
 *
 * For "senders = uid:alice", the parser adds a second *selector*, or listed name, with the user's
 * number, such as uid:1001, because mail servers pass only the number. Once the account is deleted,
 * the parser cannot find that number. So it is taken from the same [limit] of the rule set in
 * force.
 */
#include "conf/parse/deleted_users.h"

#include <stdlib.h>
#include <string.h>

#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "conf/check/senders.h"

/* Return whether the limit lists a sender uid:NAME for which this host has no account. */
static bool names_deleted_user(const struct conf *conf, const struct conf_limit *limit) {
    for (uint32_t i = limit->selector; i < limit->selector + limit->selectors; i++) {
        const char *name = conf->selector[i].name;
        if (conf->selector[i].part == CONF_PART_SENDER && sender_names_user(name) &&
            sender_find_user(name + strlen(USER_PREFIX)) < 0) {
            return true;
        }
    }
    return false;
}

static bool any_limit_names_deleted_user(const struct conf *conf) {
    for (size_t i = 0; conf->names_users && i < conf->limits; i++) {
        if (names_deleted_user(conf, &conf->limit[i])) {
            return true;
        }
    }
    return false;
}

/* Find a limit of the section [limit "name"]. @return NULL: there is none */
static const struct conf_limit *find_named_limit(const struct conf *conf, const char *name) {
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
    const struct conf_limit *old_limit = find_named_limit(old, limit->binding);
    if (old_limit == NULL) {
        return true;
    }

    const size_t listed_count = limit->selectors;
    struct conf_selector *selectors = reallocarray(
        conf->selector, conf->selectors + listed_count + old_limit->selectors, sizeof *selectors);
    if (selectors == NULL) {
        return false;
    }
    struct conf_selector *list = selectors + conf->selectors;
    memcpy(list, selectors + limit->selector, listed_count * sizeof *list);

    for (uint32_t i = 0; i < old_limit->selectors; i++) {
        struct conf_selector old_selector = old->selector[old_limit->selector + i];
        old_selector.is_alias = true;
        if (old_selector.part != CONF_PART_SENDER) {
            continue;
        }

        const bool is_listed = bsearch(&old_selector, list, listed_count, sizeof *list,
                                       section_compare_selectors) != NULL;
        if (!is_listed && sender_is_unused_number(old_selector.name)) {
            list[limit->selectors++] = old_selector;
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
    if (!any_limit_names_deleted_user(conf) || ruleset_decompile(in_force, &old) != 0) {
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
