/* SPDX-License-Identifier: MIT */
/* Guess the class (census.h) of mail that Postfix has not tried yet. Only Postfix knows where such
 * mail will go, so `learned` remembers the class in which mail with the same domains of sender and
 * recipient was last seen. The guess affects only the watcher's report. */
#include "base/macros.h"
#include "tools/adapters/postfix/watcher/queue/census_parts.h"

static struct table learned; /* by the domains of sender and recipient; either can be ANY */

void census_remember_class(struct table *table, uint64_t key, const struct route *route) {
    if (table_count(table) >= NAMES_MAX) {
        table_clear(table);
    }

    struct known_class *known = table_find_or_add(table, key, sizeof *known);
    if (known != NULL) {
        known->class_key = census_class_key(route);
    }
}

static uint64_t key_of_domains(uint64_t sender, uint64_t recipient) {
    return 3 * sender + recipient; /* the factor makes the order matter */
}

void census_learn_class_of_domains(const char *sender_domain, const char *recipient_domain,
                                   const struct route *route) {
    (void)census_class_of(route);
    census_remember_class(
        &learned,
        key_of_domains(limits_hash_name(sender_domain), limits_hash_name(recipient_domain)), route);
}

const struct known_class *census_guess_class(uint64_t sender, uint64_t domain) {
    const uint64_t any = limits_hash_name(ANY);
    const uint64_t order[][2] = {{sender, domain}, {any, domain}, {sender, any}, {any, any}};

    for (size_t i = 0; i < ARRAY_SIZE(order); i++) {
        const struct known_class *known =
            table_find(&learned, key_of_domains(order[i][0], order[i][1]));
        if (known != NULL) {
            return known;
        }
    }
    return NULL;
}
