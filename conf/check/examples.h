/* SPDX-License-Identifier: MIT */
#pragma once
/** Make up the names of a connection that a section has, to look it up as a worker would. */
#include <stdio.h>
#include <string.h>

#include "conf/base/parser.h"

struct example {
    char text[SLOTSHARE_DOMAIN_MAX + 1];
};

/** Return the name itself, or for a pattern one that only that pattern and wider ones match.
 * @param name  NULL: return one that no section has */
static inline struct example example_of_name(const char *name) {
    struct example example;
    (void)snprintf(example.text, sizeof example.text, "%s", name != NULL ? name : "*");

    char *star = example.text[0] == '*' ? example.text : strchr(example.text, '\0') - 1;
    if (*star == '*') {
        *star = '~';
    }
    return example;
}

/** Return the name in the section's header, or the first that it lists. NULL: it has any name
 * @param part  as for section_name() */
static inline const char *section_first_name(const struct conf *conf,
                                             const struct conf_limit *limit, int part) {
    for (uint32_t i = 0; i < limit->selectors; i++) {
        const struct conf_selector *selector = &conf->selector[limit->selector + i];
        if ((selector->part & section_listed[part].names) != 0) {
            return selector->name;
        }
    }

    const char *in_header = section_name(limit, part);
    return *in_header != '\0' ? in_header : NULL;
}
