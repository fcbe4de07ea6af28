/* SPDX-License-Identifier: MIT */
/*
 * Store the two sorted lists in struct conf_changes: the overrides, which are allocated, and the
 * changes of nodes, which are a fixed array. merge.c merges the lists of two members.
 *
 * An override that has ended is `over`. It stays in the list as a *tombstone* until the time
 * `keep`, so that a late message cannot revive it. A full list makes room by evicting a tombstone,
 * a raise (room.h), or a change of a node that has no effect.
 */
#include "conf/overrides/change_lists.h"

#include <stdlib.h>
#include <string.h>

#include "conf/base/array.h"
#include "conf/base/parser.h"
#include "conf/base/renamed.h"
#include "conf/overrides/room.h"

/* A list of overrides stores no capacity: it is allocated up to the next multiple of this. */
enum { CAPACITY_STEP = 32 };

size_t conf_overrides_rounded_capacity(uint32_t overrides) {
    return ((size_t)overrides + CAPACITY_STEP - 1) / CAPACITY_STEP * CAPACITY_STEP;
}

void conf_changes_free(struct conf_changes *changes) {
    free(changes->override);
    free(changes->renamed);
    *changes = (struct conf_changes){0};
}

int conf_changes_copy(struct conf_changes *out, const struct conf_changes *from) {
    struct conf_override *override = NULL;
    if (from->overrides > 0) {
        override =
            reallocarray(NULL, conf_overrides_rounded_capacity(from->overrides), sizeof *override);
        if (override == NULL) {
            *out = (struct conf_changes){0};
            return -1;
        }
        memcpy(override, from->override, from->overrides * sizeof *override);
    }

    *out = *from;
    out->override = override;
    out->renamed = NULL;
    if (!renamed_set(out, from->renamed)) {
        conf_changes_free(out);
        return -1;
    }
    return 0;
}

int conf_overrides_compare(const void *left, const void *right) {
    const struct conf_override *a = left;
    const struct conf_override *b = right;
    if (a->scope != b->scope) {
        return a->scope < b->scope ? -1 : 1;
    }

    int order = strcmp(a->binding, b->binding);
    if (order == 0) {
        order = strcmp(a->name, b->name);
    }
    if (order == 0) {
        order = (int)a->option - (int)b->option;
    }
    if (order == 0) {
        order = strcmp(a->counter, b->counter);
    }
    return order;
}

struct conf_override *conf_override_find(const struct conf_changes *changes,
                                         const struct conf_override *like) {
    return array_search(like, changes->override, changes->overrides, sizeof *like,
                        conf_overrides_compare);
}

void conf_override_remove(struct conf_changes *changes, struct conf_override *override) {
    const size_t following = (size_t)(changes->override + changes->overrides - (override + 1));
    memmove(override, override + 1, following * sizeof *override);
    changes->overrides--;
}

bool conf_overrides_evict_tombstone(struct conf_changes *changes) {
    struct conf_override *oldest = NULL;
    for (uint32_t i = 0; i < changes->overrides; i++) {
        struct conf_override *override = &changes->override[i];
        if (override->over && (oldest == NULL || override->keep < oldest->keep)) {
            oldest = override;
        }
    }
    if (oldest == NULL) {
        return false;
    }

    conf_override_remove(changes, oldest);
    return true;
}

/* Keep the capacity at conf_overrides_rounded_capacity() of one more. @return false: no memory */
static bool make_room_for_override(struct conf_changes *changes) {
    struct conf_override *list = changes->override;
    const bool may_be_full = changes->overrides % CAPACITY_STEP == 0;
    if (may_be_full) {
        list = reallocarray(list, changes->overrides + CAPACITY_STEP, sizeof *list);
    }
    if (list == NULL) {
        return false;
    }

    changes->override = list;
    return true;
}

struct conf_override *conf_override_put(struct conf_changes *changes,
                                        const struct conf_override *override) {
    struct conf_override *found = conf_override_find(changes, override);
    if (found != NULL) {
        *found = *override;
        return found;
    }
    if (changes->overrides == CONF_OVERRIDES_CAPACITY && !conf_overrides_evict_tombstone(changes)) {
        if (override->is_raise || override->over || !conf_overrides_evict_raise(changes)) {
            return NULL;
        }
    }

    if (!make_room_for_override(changes)) {
        return NULL;
    }

    /* Insert it so that the list stays sorted. */
    uint32_t index = changes->overrides;
    while (index > 0 && conf_overrides_compare(&changes->override[index - 1], override) > 0) {
        index--;
    }
    struct conf_override *added = &changes->override[index];
    memmove(added + 1, added, (changes->overrides - index) * sizeof *added);
    *added = *override;
    changes->overrides++;
    return added;
}

void conf_changes_expire_tombstones(struct conf_changes *changes, uint64_t now) {
    uint32_t kept = 0;
    for (uint32_t i = 0; i < changes->overrides; i++) {
        const struct conf_override *override = &changes->override[i];
        if (!override->over || override->keep > now) {
            changes->override[kept++] = *override;
        }
    }
    changes->overrides = kept;
}

uint32_t conf_overrides_count(const struct conf_changes *changes) {
    uint32_t count = 0;
    for (uint32_t i = 0; i < changes->overrides; i++) {
        if (!changes->override[i].over) {
            count++;
        }
    }
    return count;
}

struct conf_node *conf_find_node_change(const struct conf_changes *changes, const char *node) {
    return array_find(changes->node, changes->nodes, sizeof changes->node[0], node);
}

/* Would the configuration be the same without this entry? */
static bool has_no_effect(const struct conf_node *node) {
    return !node->drained && (node->listed == CONF_LISTED_IN_FILE || node->redundant);
}

static bool drains_or_adds(const struct conf_node *node) {
    return node->drained || node->listed == CONF_LISTED_MEMBER ||
           node->listed == CONF_LISTED_WITNESS;
}

/* Make space for `entry`, by removing the oldest one that has no effect.
 * @return false: nothing was removed, so `entry` cannot be added */
static bool evict_oldest_node_change(struct conf_changes *changes, const struct conf_node *entry) {
    struct conf_node *oldest = NULL;
    for (uint32_t i = 0; i < changes->nodes; i++) {
        struct conf_node *node = &changes->node[i];
        if (has_no_effect(node) && (oldest == NULL || node->last.version < oldest->last.version)) {
            oldest = node;
        }
    }
    if (oldest == NULL) {
        return false;
    }

    /* If the entry is even older, and drains or adds no node, another member has evicted it. */
    if (!drains_or_adds(entry) && entry->last.version <= oldest->last.version) {
        return false;
    }

    changes->nodes--;
    const size_t following = (size_t)(changes->node + changes->nodes - oldest);
    memmove(oldest, oldest + 1, following * sizeof *oldest);
    return true;
}

struct conf_node *conf_put_node_change(struct conf_changes *changes, const struct conf_node *node) {
    struct conf_node *found = conf_find_node_change(changes, node->name);
    if (found != NULL) {
        *found = *node;
        return found;
    }
    if (changes->nodes == CONF_MEMBERS_MAX && !evict_oldest_node_change(changes, node)) {
        return NULL;
    }

    changes->node[changes->nodes++] = *node;
    qsort(changes->node, changes->nodes, sizeof *node, array_compare_names);
    return conf_find_node_change(changes, node->name);
}
