/* SPDX-License-Identifier: MIT */
/*
 * Keep the numbers of named users from one rule set to the next: see deleted_users.h.
 *
 * For "senders = uid:alice", the parser adds a second *selector*, or listed name, with the user's
 * number, such as uid:1001, because mail servers pass only the number. A pause does likewise. Once
 * the account is gone, neither can find that number again.
 */
#include "conf/parse/deleted_users.h"

#include <stdlib.h>
#include <string.h>

#include "conf/base/local_user.h"
#include "conf/base/parser.h"
#include "conf/check/senders.h"
#include "conf/overrides/pause.h"
#include "conf/ruleset/format.h"

/* ---- reading a rule set ---- */

/* The senders that one rule lists. Other processes can write to the rule set meanwhile. */
struct listed_senders {
    const struct compiled *compiled;
    uint32_t first, count;
    char limit[SLOTSHARE_BINDING_MAX + 1];
};

static struct listed_senders senders_of_rule(const struct compiled *compiled, uint32_t index) {
    const struct compiled_rule *rule = &compiled->rule[index];
    struct listed_senders list = {compiled, load32(&rule->selector), load32(&rule->selectors), ""};

    if ((uint64_t)list.first + list.count > compiled->selectors) {
        list.count = 0;
    }
    *compiled_copy_string(compiled, &rule->binding, SLOTSHARE_BINDING_MAX, list.limit) = '\0';
    return list;
}

/* @return `out`, which is "" for a selector of another kind */
static const char *copy_sender(const struct listed_senders *list, uint32_t index,
                               char out[SLOTSHARE_SENDER_MAX + 1]) {
    const struct compiled_selector *selector = &list->compiled->selector[list->first + index];

    *out = '\0';
    if (load32(&selector->part) == CONF_PART_SENDER) {
        *compiled_copy_string(list->compiled, &selector->name, SLOTSHARE_SENDER_MAX, out) = '\0';
    }
    return out;
}

/* @param wanted  NULL: any user that is listed by name */
static bool lists_user(const struct listed_senders *list, const char *wanted) {
    char sender[SLOTSHARE_SENDER_MAX + 1];

    for (uint32_t i = 0; i < list->count; i++) {
        if (sender_names_user(copy_sender(list, i, sender)) &&
            (wanted == NULL || strcmp(sender, wanted) == 0)) {
            return true;
        }
    }
    return false;
}

static void write_numbers(FILE *out, const struct listed_senders *list) {
    char sender[SLOTSHARE_SENDER_MAX + 1];
    char number[SLOTSHARE_SENDER_MAX + 1];

    for (uint32_t i = 0; i < list->count; i++) {
        if (local_user_number(copy_sender(list, i, sender), number)) {
            fprintf(out, "%s %s\n", sender, list->limit);
        }
    }
}

char *ruleset_user_numbers(const struct ruleset *rules) {
    struct compiled compiled;
    char *text = NULL;
    size_t size = 0;

    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        return NULL;
    }

    const uint32_t count = compiled_rule_set_open(rules, &compiled) ? compiled.rules : 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct listed_senders list = senders_of_rule(&compiled, i);
        if (lists_user(&list, /* wanted = */ NULL)) {
            write_numbers(out, &list);
        }
    }

    if (fclose(out) != 0) {
        free(text);
        return NULL;
    }
    return text;
}

static bool find_heir_in_list(const struct listed_senders *list,
                              char out[SLOTSHARE_SENDER_MAX + 1]) {
    for (uint32_t i = 0; i < list->count; i++) {
        if (!local_user_is_of_this_host(copy_sender(list, i, out))) {
            continue;
        }

        (void)local_user_number(out, out);
        local_user_add_name(out);
        const struct sender_forms forms = sender_forms(out);
        if (sender_names_user(forms.counted) && !lists_user(list, forms.counted)) {
            return true;
        }
    }
    *out = '\0';
    return false;
}

void ruleset_find_heir(const struct ruleset *rules, const char *limit,
                       char out[SLOTSHARE_SENDER_MAX + 1]) {
    struct compiled compiled;
    const uint32_t count = compiled_rule_set_open(rules, &compiled) ? compiled.rules : 0;

    *out = '\0';
    for (uint32_t i = 0; i < count; i++) {
        const struct listed_senders list = senders_of_rule(&compiled, i);
        if (strcmp(list.limit, limit) == 0 && find_heir_in_list(&list, out)) {
            return;
        }
    }
}

/* ---- adding to a configuration ---- */

static bool keeps_numbers(const struct conf *conf, const struct conf_limit *limit) {
    const bool is_pause = conf_limit_is_pause(limit);
    if (!is_pause && !conf->names_users) {
        return false;
    }

    for (uint32_t i = limit->selector; i < limit->selector + limit->selectors; i++) {
        const char *name = conf->selector[i].name;
        if (conf->selector[i].part == CONF_PART_SENDER && sender_names_user(name) &&
            (is_pause || sender_find_user(name + strlen(USER_PREFIX)) < 0)) {
            return true;
        }
    }
    return false;
}

static bool any_limit_keeps_numbers(const struct conf *conf) {
    for (size_t i = 0; i < conf->limits; i++) {
        if (keeps_numbers(conf, &conf->limit[i])) {
            return true;
        }
    }
    return false;
}

/* Read the next line of a limit, and advance *text. @return false: there is none */
static bool read_number(const char **text, const char *limit, struct conf_selector *out) {
    char number[SLOTSHARE_SENDER_MAX + 1];

    while (**text != '\0') {
        const char *line = *text;
        const char *end = strchrnul(line, '\n');
        const size_t length = strcspn(line, " \n");
        *text = *end == '\n' ? end + 1 : end;

        if (length > SLOTSHARE_SENDER_MAX || (size_t)(end - line) != length + 1 + strlen(limit) ||
            strncmp(line + length + 1, limit, strlen(limit)) != 0) {
            continue;
        }
        *out = (struct conf_selector){.part = CONF_PART_SENDER, .is_alias = true};
        memcpy(out->name, line, length);
        if (local_user_number(out->name, number)) {
            return true;
        }
    }
    return false;
}

/* The longer list does not fit in its place, so it goes to the end of conf->selector.
 * @return false: out of memory */
static bool keep_user_numbers(struct conf *conf, struct conf_limit *limit, const char *numbers) {
    struct conf_selector number;
    size_t room = limit->selectors;
    for (const char *next = numbers; read_number(&next, limit->binding, &number);) {
        room++;
    }

    struct conf_selector *selectors =
        reallocarray(conf->selector, conf->selectors + room, sizeof *selectors);
    if (selectors == NULL) {
        return false;
    }
    struct conf_selector *list = selectors + conf->selectors;
    const size_t listed_count = limit->selectors;
    memcpy(list, selectors + limit->selector, listed_count * sizeof *list);

    for (const char *next = numbers; read_number(&next, limit->binding, &number);) {
        const bool is_listed =
            bsearch(&number, list, listed_count, sizeof *list, section_compare_selectors) != NULL;
        if (!is_listed && (conf_limit_is_pause(limit) || sender_is_unused_number(number.name))) {
            list[limit->selectors++] = number;
        }
    }
    limit->selectors = section_sort_unique_selectors(list, limit->selectors);

    conf->selector = selectors;
    limit->selector = (uint32_t)conf->selectors;
    conf->selectors += limit->selectors;
    return true;
}

bool conf_keep_deleted_users(struct conf *conf, const char *numbers) {
    for (size_t i = 0; i < conf->limits; i++) {
        struct conf_limit *limit = &conf->limit[i];
        if (keeps_numbers(conf, limit) && !keep_user_numbers(conf, limit, numbers)) {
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
    if (!any_limit_keeps_numbers(conf)) {
        return ruleset_compile(conf, out, size);
    }

    /* `conf` must not change, so add the numbers to a shallow copy. */
    struct conf *copy = duplicate(conf, sizeof *conf);
    if (copy == NULL) {
        return -1;
    }
    copy->limit = duplicate(conf->limit, conf->limits * sizeof *conf->limit);
    copy->selector = duplicate(conf->selector, conf->selectors * sizeof *conf->selector);
    char *numbers = ruleset_user_numbers(in_force);

    int result = -1;
    if (copy->limit != NULL && copy->selector != NULL && numbers != NULL &&
        conf_keep_deleted_users(copy, numbers)) {
        result = ruleset_compile(copy, out, size);
    }

    free(numbers);
    free(copy->limit);
    free(copy->selector);
    free(copy);
    return result;
}
