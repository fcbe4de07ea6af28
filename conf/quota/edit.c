/* SPDX-License-Identifier: MIT */
/*
 * Choose the stored stem (renamed.h) of each rate limit of an edited file. To keep the invariant of
 * that list, the limits choose in this order:
 *
 *  1. One that stays in its section, with its count_per, keeps its stem.
 *  2. A successor gets the stem of the quota that it replaces, unless that overlaps an earlier one.
 *  3. Any other uses its own stem. If a renamed quota has that, it gets one that nobody has.
 */
#include "conf/quota/edit.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "conf/base/hash.h"
#include "conf/base/name.h"
#include "conf/base/renamed.h"
#include "conf/quota/stems.h"
#include "conf/quota/successors.h"

struct plan {
    struct quota_edit *edit;
    char **stored;        /* for each of current->limit, its stem in the list; NULL: it has none */
    char **next_stored;   /* the same for next->limit */
    size_t list_length;   /* of the new list */
    struct stems chosen;  /* of steps 1 and 2 */
    struct stems renamed; /* in either list. While both files are in force, so are both lists */
};

static bool read_former_list(struct plan *plan, const char *list) {
    const struct conf *current = plan->edit->current;
    struct renamed_limit line;

    while (renamed_next(current, &list, &line)) {
        char **stored = &plan->stored[line.limit - current->limit];
        free(*stored);
        *stored = strdup(line.stem);
        if (*stored == NULL ||
            !stems_add(&plan->renamed, line.stem, renamed_dividing_parts(line.limit))) {
            return false;
        }
    }
    return true;
}

static const char *stored_stem(const struct plan *plan, const struct conf_limit *old,
                               char buffer[SLOTSHARE_COUNTER_MAX + 1]) {
    const char *stored = plan->stored[old - plan->edit->current->limit];
    if (stored != NULL) {
        return stored;
    }
    renamed_name_stem(old, buffer);
    return buffer;
}

/* Let a limit of the new file count under this stem. @return false: no memory */
static bool choose_stem(struct plan *plan, const struct conf_limit *limit, const char *stem) {
    const unsigned parts = renamed_dividing_parts(limit);
    char name[SLOTSHARE_COUNTER_MAX + 1];

    renamed_name_stem(limit, name);
    if (strcmp(name, stem) != 0) {
        char **line = &plan->next_stored[limit - plan->edit->next->limit];
        renamed_name_section(limit, name);
        plan->list_length += strlen(name) + strlen(stem) + strlen(" \n");
        *line = strdup(stem);
        if (*line == NULL || !stems_add(&plan->renamed, stem, parts)) {
            return false;
        }
    }
    return stems_add(&plan->chosen, stem, parts);
}

static bool continue_limit(struct plan *plan, const struct conf_limit *old,
                           const struct conf_limit *limit) {
    char buffer[SLOTSHARE_COUNTER_MAX + 1];

    plan->edit->continues[limit - plan->edit->next->limit] = old;
    return choose_stem(plan, limit, stored_stem(plan, old, buffer));
}

static bool keep_stems(struct plan *plan) {
    const struct quota_edit *edit = plan->edit;
    const struct conf *next = edit->next;

    for (const struct conf_limit *limit = next->limit; limit < next->limit + next->limits;
         limit++) {
        const struct conf_limit *old = quota_find_in_section(edit->current, limit);
        if (!conf_is_rate_of_file(limit) || old == NULL) {
            continue;
        }

        const bool stays = quota_pairs_after(&edit->pairs, old) == limit &&
                           renamed_dividing_parts(old) == renamed_dividing_parts(limit);
        if (stays && !continue_limit(plan, old, limit)) {
            return false;
        }
    }
    return true;
}

/* The last part of the list is left to step 3, whose lines cannot be done without. */
static bool pass_stems_to_successors(struct plan *plan) {
    const struct quota_edit *edit = plan->edit;
    char buffer[SLOTSHARE_COUNTER_MAX + 1];

    for (size_t i = 0; i < edit->current->limits; i++) {
        const struct conf_limit *old = &edit->current->limit[i];
        const struct conf_limit *successor = edit->pairs.successor[i];
        if (successor == NULL || plan->list_length > (size_t)RENAMED_TEXT_MAX / 4 * 3) {
            continue;
        }
        if (stems_overlap(&plan->chosen, stored_stem(plan, old, buffer),
                          renamed_dividing_parts(old))) {
            continue;
        }
        if (!continue_limit(plan, old, successor)) {
            return false;
        }
    }
    return true;
}

/* Replace a stem by that of a [limit] whose name is a hash of it. */
static void scramble_stem(char stem[SLOTSHARE_COUNTER_MAX + 1], enum conf_option option) {
    const uint64_t hash = hash_name(stem, strlen(stem));
    (void)snprintf(stem, SLOTSHARE_COUNTER_MAX + 1, "limit:%016" PRIx64 "%s", hash,
                   name_option[option].suffix);
}

static bool give_stems_to_new_limits(struct plan *plan) {
    const struct conf *next = plan->edit->next;
    char stem[SLOTSHARE_COUNTER_MAX + 1];

    for (size_t i = 0; i < next->limits; i++) {
        const struct conf_limit *limit = &next->limit[i];
        if (!conf_is_rate_of_file(limit) || plan->edit->continues[i] != NULL) {
            continue;
        }

        /* Patterns of one scope have the same stem, so begin with the whole header. */
        renamed_name_stem(limit, stem);
        if (stems_overlap(&plan->renamed, stem, renamed_dividing_parts(limit))) {
            renamed_name_section(limit, stem);
            do {
                scramble_stem(stem, limit->option);
            } while (stems_overlap(&plan->renamed, stem, renamed_dividing_parts(limit)));
        }
        if (!choose_stem(plan, limit, stem)) {
            return false;
        }
    }
    return true;
}

/* The digest depends on the order of the lines. So it is that of the limits, and not that of the
 * steps above, which differs when the same limits are loaded again. */
static bool write_list(const struct plan *plan) {
    const struct conf *next = plan->edit->next;
    char section[SLOTSHARE_COUNTER_MAX + 1];

    for (size_t i = 0; i < next->limits; i++) {
        if (plan->next_stored[i] == NULL) {
            continue;
        }
        renamed_name_section(&next->limit[i], section);
        if (!renamed_add(&plan->edit->list, section, plan->next_stored[i])) {
            return false;
        }
    }
    return true;
}

static void free_stems(char **stem, size_t count) {
    for (size_t i = 0; stem != NULL && i < count; i++) {
        free(stem[i]);
    }
    free(stem);
}

bool quota_edit_plan(const struct conf *current, const char *renamed, const struct conf *next,
                     struct quota_edit *out) {
    *out = (struct quota_edit){
        .current = current, .next = next, .continues = calloc(next->limits + 1, sizeof(void *))};
    struct plan plan = {.edit = out,
                        .stored = calloc(current->limits + 1, sizeof(char *)),
                        .next_stored = calloc(next->limits + 1, sizeof(char *))};

    const bool has_memory = quota_pairs_find(current, next, &out->pairs) &&
                            out->continues != NULL && plan.stored != NULL &&
                            plan.next_stored != NULL;
    const bool is_done = has_memory && read_former_list(&plan, renamed) && keep_stems(&plan) &&
                         pass_stems_to_successors(&plan) && give_stems_to_new_limits(&plan) &&
                         write_list(&plan);

    free_stems(plan.stored, current->limits);
    free_stems(plan.next_stored, next->limits);
    stems_free(&plan.chosen);
    stems_free(&plan.renamed);
    return is_done;
}

void quota_edit_free(struct quota_edit *edit) {
    quota_pairs_free(&edit->pairs);
    free(edit->continues);
    conf_changes_free(&edit->list);
}
