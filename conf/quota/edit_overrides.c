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
#include "conf/base/renamed.h"
#include "conf/overrides/effect.h"
#include "conf/overrides/pause.h"
#include "conf/quota/edit.h"
#include "conf/quota/successors.h"

static bool is_live_override_of_operator(const struct conf_override *override) {
    return !override->over && !conf_override_is_back_off(override) &&
           !conf_override_is_pause(override);
}

static const struct conf_limit *successor_of(const struct quota_edit *edit,
                                             const struct conf_limit *like) {
    const struct conf_limit *old = section_find(edit->current, edit->current->limits, like);
    return old != NULL ? edit->pairs.successor[old - edit->current->limit] : NULL;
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

/* A member can receive another's move before its own commit. If the override's name now belongs to
 * another quota, it must not move on with that one. So there, only a committed override moves. */
static bool has_moved_already(const struct quota_edit *edit, const struct conf_override *override) {
    const struct conf_limit section = conf_override_to_limit(override);
    if (!edit->current->clustered || quota_find_in_section(edit->next, &section) == NULL) {
        return false;
    }

    const struct conf_override *committed = conf_override_find(&edit->current->changes, override);
    return committed == NULL || conf_stamp_compare(&committed->last, &override->last) != 0;
}

/* Give an override the names that it has after the edit. @return false: they stay */
static bool follow_quota(const struct quota_edit *edit, struct conf_override *override) {
    const struct conf_limit section = conf_override_to_limit(override);
    const struct conf_limit *successor = successor_of(edit, &section);
    const bool is_of_section = override->counter[0] == '\0';

    if (successor == NULL && is_of_section && section.scope == SLOTSHARE_SCOPE_LIMIT) {
        successor = successor_of_whole_limit(edit, section);
    }
    if (successor == NULL || has_moved_already(edit, override)) {
        return false;
    }

    if (is_of_section) {
        override->scope = successor->scope;
        memcpy(override->binding, successor->binding, sizeof override->binding);
        memcpy(override->name, successor->name, sizeof override->name);
        return true;
    }

    char counter[SLOTSHARE_COUNTER_MAX + 1];
    return renamed_move_counter(override->counter, &section, successor, counter) &&
           conf_override_set_counter(override, counter);
}

/* End the overrides that move, and list them under their new names. @return false: no memory */
static bool take_out_moving_overrides(const struct quota_edit *edit, struct conf_changes *changes,
                                      struct conf_changes *out) {
    for (uint32_t i = 0; i < changes->overrides; i++) {
        struct conf_override moved = changes->override[i];
        if (!is_live_override_of_operator(&moved) || !follow_quota(edit, &moved)) {
            continue;
        }

        changes->override[i].over = true;
        if (conf_override_put(out, &moved) == NULL) {
            return false;
        }
    }
    return true;
}

/* @return false: no memory */
static bool put_moved_override(struct conf_override moved, struct conf_changes *changes) {
    const struct conf_override *rival = conf_override_find(changes, &moved);
    if (rival != NULL && !rival->over && conf_stamp_compare(&rival->last, &moved.last) > 0) {
        return true; /* an operator has used the new name since */
    }

    /* It must also win against a tombstone of that name. */
    moved.last.version = MAX(moved.last.version, rival != NULL ? rival->last.version : 0) + 1;
    changes->version = MAX(changes->version, moved.last.version);
    return conf_override_put(changes, &moved) != NULL;
}

bool quota_edit_apply(const struct quota_edit *edit, struct conf_changes *changes) {
    struct conf_changes moved = {0};
    bool is_done = take_out_moving_overrides(edit, changes, &moved);

    for (uint32_t i = 0; is_done && i < moved.overrides; i++) {
        is_done = put_moved_override(moved.override[i], changes);
    }
    conf_changes_free(&moved);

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
