/* SPDX-License-Identifier: MIT */
/* Find the limits whose counters could have the same names: see stems.h. */
#include "conf/quota/stems.h"

#include <search.h>
#include <stdio.h>
#include <stdlib.h>

#include "conf/base/array.h"
#include "conf/base/name.h"

struct stem {
    char text[SLOTSHARE_COUNTER_MAX + 1]; /* the first field, for array_compare_names() */
    struct name_parts fixed;
    unsigned divided_by;
};

static void read_stem(const char *text, unsigned parts, struct stem *out) {
    (void)snprintf(out->text, sizeof out->text, "%s", text);
    (void)name_split_counter(text, &out->fixed);
    out->divided_by = parts;
}

static bool is_wide(const struct stem *stem) {
    return stem->fixed.limit == NULL &&
           (stem->divided_by & (CONF_PART_BINDING | CONF_PART_RECEIVER)) != 0;
}

static bool add_to_list(struct stem_list *list, struct stem *stem) {
    struct stem **added = array_add(&list->each, &list->count, &list->capacity, sizeof(void *));
    if (added == NULL) {
        free(stem);
        return false;
    }
    *added = stem;
    return true;
}

bool stems_add(struct stems *stems, const char *text, unsigned parts) {
    struct stem *stem = malloc(sizeof *stem);
    if (stem == NULL) {
        return false;
    }

    read_stem(text, parts, stem);
    return add_to_list(is_wide(stem) ? &stems->wide : &stems->narrow, stem) &&
           tsearch(stem, &stems->tree, array_compare_names) != NULL;
}

/* Can one part of two counters' names be equal? A part that a connection lacks is left out of the
 * name, so it can be missing from both.
 * @param fixed_a, fixed_b  what the stems have there; NULL: nothing */
static bool part_can_be_equal(unsigned part, const struct stem *a, const char *fixed_a,
                              const struct stem *b, const char *fixed_b) {
    if (fixed_a != NULL && fixed_b != NULL) {
        return strcmp(fixed_a, fixed_b) == 0;
    }
    if (fixed_a != NULL) {
        return (b->divided_by & part) != 0;
    }
    return fixed_b == NULL || (a->divided_by & part) != 0;
}

static bool scopes_overlap(const struct stem *a, const struct stem *b) {
    const struct slotshare_connection *of_a = &a->fixed.connection;
    const struct slotshare_connection *of_b = &b->fixed.connection;

    return a->fixed.limit == NULL && b->fixed.limit == NULL && a->fixed.option == b->fixed.option &&
           part_can_be_equal(CONF_PART_BINDING, a, of_a->binding, b, of_b->binding) &&
           part_can_be_equal(CONF_PART_DOMAIN, a, of_a->domain, b, of_b->domain) &&
           part_can_be_equal(CONF_PART_HOST, a, of_a->host, b, of_b->host);
}

static bool list_overlaps(const struct stem_list *list, const struct stem *stem) {
    for (size_t i = 0; i < list->count; i++) {
        if (scopes_overlap(list->each[i], stem)) {
            return true;
        }
    }
    return false;
}

bool stems_overlap(const struct stems *stems, const char *text, unsigned parts) {
    struct stem stem;
    read_stem(text, parts, &stem);

    if (tfind(&stem, &stems->tree, array_compare_names) != NULL) {
        return true;
    }
    return list_overlaps(&stems->wide, &stem) ||
           (is_wide(&stem) && list_overlaps(&stems->narrow, &stem));
}

static void free_list(struct stem_list *list) {
    for (size_t i = 0; i < list->count; i++) {
        free(list->each[i]);
    }
    free(list->each);
}

static void leave_to_list(void *stem) {
    (void)stem;
}

void stems_free(struct stems *stems) {
    tdestroy(stems->tree, leave_to_list);
    free_list(&stems->wide);
    free_list(&stems->narrow);
    *stems = (struct stems){0};
}
