/* SPDX-License-Identifier: MIT */
/*
 * Let overrides follow a renamed quota, and end those that an edit leaves without effect (edit.h).
 *
 * Each member does this to its own copy of the runtime changes, and gossip merges the copies. So a
 * move derives its stamp from that of the override, and is the same change on all members.
 */
#include <stdlib.h>

#include "base/macros.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/overrides/effect.h"
#include "conf/overrides/pause.h"
#include "conf/quota/edit.h"
#include "conf/quota/renamed.h"

static bool is_live_override_of_operator(const struct conf_override *override) {
    return !override->over && !conf_override_is_back_off(override) &&
           !conf_override_is_pause(override);
}

static const struct conf_limit *successor_of(const struct quota_edit *edit,
                                             const struct conf_limit *like) {
    const struct conf_limit *old = section_find(edit->current, edit->current->limits, like);
    return old != NULL ? edit->successor[old - edit->current->limit] : NULL;
}

/* Return the quota that replaces a [limit] of which nothing is left; NULL: there is none. */
static const struct conf_limit *successor_of_whole_limit(const struct quota_edit *edit,
                                                         struct conf_limit like) {
    const struct conf_limit *successor = NULL;

    for (like.option = CONF_OPEN; like.option < CONF_OPTIONS; like.option++) {
        const struct conf_limit *left = section_find(edit->next, edit->next->limits, &like);
        if (left != NULL && left->line != 0) {
            return NULL;
        }
        if (successor == NULL) {
            successor = successor_of(edit, &like);
        }
    }
    return successor;
}

/* Give an override the names that it has after the edit. @return false: they stay */
static bool follow_quota(const struct quota_edit *edit, struct conf_override *override) {
    const struct conf_limit section = conf_override_to_limit(override);
    const struct conf_limit *successor = successor_of(edit, &section);

    if (override->counter[0] == '\0') {
        if (successor == NULL && section.scope == SLOTSHARE_SCOPE_LIMIT) {
            successor = successor_of_whole_limit(edit, section);
        }
        if (successor == NULL) {
            return false;
        }
        override->scope = successor->scope;
        memcpy(override->binding, successor->binding, sizeof override->binding);
        memcpy(override->name, successor->name, sizeof override->name);
        return true;
    }

    char from[SLOTSHARE_COUNTER_MAX + 1];
    char to[SLOTSHARE_COUNTER_MAX + 1];
    char counter[SLOTSHARE_COUNTER_MAX + 1];
    if (successor == NULL) {
        return false;
    }
    renamed_name_stem(&section, from);
    renamed_name_stem(successor, to);
    return name_replace_stem(override->counter, from, to, counter) &&
           conf_override_set_counter(override, counter);
}

/* @return false: no memory */
static bool move_override(const struct conf_override *old, struct conf_override moved,
                          struct conf_changes *changes) {
    const struct conf_override *rival = conf_override_find(changes, &moved);
    const bool is_superseded =
        rival != NULL && !rival->over && conf_stamp_compare(&rival->last, &old->last) > 0;

    /* It must win against the tombstone that it has left under this name in an earlier edit. */
    moved.last.version = MAX(old->last.version, rival != NULL ? rival->last.version : 0) + 1;
    conf_override_find(changes, old)->over = true;
    if (is_superseded) {
        return true;
    }

    changes->version = MAX(changes->version, moved.last.version);
    return conf_override_put(changes, &moved) != NULL;
}

bool quota_edit_apply(const struct quota_edit *edit, struct conf_changes *changes) {
    struct conf_changes before;
    bool is_done = conf_changes_copy(&before, changes) == 0;

    for (uint32_t i = 0; is_done && i < before.overrides; i++) {
        struct conf_override moved = before.override[i];
        if (is_live_override_of_operator(&moved) && follow_quota(edit, &moved)) {
            is_done = move_override(&before.override[i], moved, changes);
        }
    }
    conf_changes_free(&before);

    if (edit->list.renamed != NULL && changes->version == 0) {
        changes->version = 1; /* or the list would not be written */
    }
    return is_done && renamed_set(changes, edit->list.renamed);
}

bool quota_edit_visit_ending_overrides(const struct quota_edit *edit, struct conf_changes *changes,
                                       quota_edit_visitor *visit, void *arg) {
    struct ruleset before = {.size = 0};
    struct ruleset after = {.size = 0};
    void *before_block = NULL;
    void *after_block = NULL;

    if (changes->overrides == conf_pauses_count(changes)) {
        return true;
    }
    const bool is_compiled = ruleset_compile(edit->current, &before_block, &before.size) == 0 &&
                             ruleset_compile(edit->next, &after_block, &after.size) == 0;
    before.base = before_block;
    after.base = after_block;

    for (uint32_t i = 0; is_compiled && i < changes->overrides; i++) {
        struct conf_override *override = &changes->override[i];
        if (!is_live_override_of_operator(override) ||
            conf_why_override_limits_nothing(edit->current, &before, override) != NULL) {
            continue;
        }

        struct conf_override moved = *override;
        (void)follow_quota(edit, &moved);
        const char *why = conf_why_override_limits_nothing(edit->next, &after, &moved);
        if (why != NULL) {
            visit(override, why, arg);
        }
    }

    free(before_block);
    free(after_block);
    return is_compiled;
}

struct listener {
    quota_edit_visitor *on_end;
    void *arg;
};

static void end_override(struct conf_override *override, const char *why, void *arg) {
    const struct listener *listener = arg;

    override->over = true;
    if (listener->on_end != NULL) {
        listener->on_end(override, why, listener->arg);
    }
}

bool quota_edit_commit(const struct conf *current, const struct conf *next,
                       struct conf_changes *changes, quota_edit_visitor *on_end, void *arg) {
    struct listener listener = {on_end, arg};
    struct quota_edit edit;
    const bool is_done =
        quota_edit_plan(current, changes->renamed, next, &edit) &&
        quota_edit_visit_ending_overrides(&edit, changes, end_override, &listener) &&
        quota_edit_apply(&edit, changes);

    quota_edit_free(&edit);
    return is_done;
}
