/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A set of stems (renamed.h), which says whether the counters of a further limit could have the
 * same names as theirs. Apart from equal stems, only scopes overlap: [global] with count_per =
 * domain has the counter domain:example.net, and so has [domain "example.net"].
 */
#include <stdbool.h>
#include <stddef.h>

/** A zeroed set is empty. */
struct stems {
    void *tree; /**< all of them, as a tree of tsearch(3) */
    /** A wide stem is that of a scope with a counter for each binding, domain or host. */
    struct stem_list {
        struct stem **each;
        size_t count, capacity;
    } wide, narrow;
};

/** @param parts  renamed_dividing_parts() of its limit
 * @return false: no memory */
bool stems_add(struct stems *stems, const char *stem, unsigned parts);

bool stems_overlap(const struct stems *stems, const char *stem, unsigned parts);

void stems_free(struct stems *stems);
