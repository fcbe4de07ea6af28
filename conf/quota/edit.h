/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * What an edit of the file does to quotas and overrides. A quota that is renamed keeps its counters
 * (renamed.h), and its overrides follow it. Any other new quota counts from its loading.
 *
 * The result depends only on the two files and the former list of renamed quotas, so each member
 * works it out by itself.
 */
#include "conf/conf.h"
#include "conf/quota/successors.h"

struct quota_edit {
    const struct conf *current, *next;
    struct quota_pairs pairs;
    /** For each of next->limit, the limit of `current` whose usage it has; NULL: none. */
    const struct conf_limit **continues;
    struct conf_changes list; /**< has only the list of renamed quotas of `next` */
};

/** Compare two configurations, which must outlive *out. Free that with quota_edit_free().
 * @param renamed  the list that belongs to `current`; NULL: it is empty
 * @return false: no memory */
bool quota_edit_plan(const struct conf *current, const char *renamed, const struct conf *next,
                     struct quota_edit *out);
void quota_edit_free(struct quota_edit *edit);

/** Give runtime changes the new list of renamed quotas, and move their overrides to the new names.
 * @return false: no memory */
bool quota_edit_apply(const struct quota_edit *edit, struct conf_changes *changes);

/** @param why  a clause about the new file */
typedef void quota_edit_visitor(struct conf_override *override, const char *why, void *arg);

/** Visit each override of an operator that limits something before the edit, and nothing after it.
 * Call this before quota_edit_apply(). @return false: no memory */
bool quota_edit_visit_ending_overrides(const struct quota_edit *edit, struct conf_changes *changes,
                                       quota_edit_visitor *visit, void *arg);

/** Do all of that to the runtime changes as `next` replaces `current`. The overrides that end, and
 * the former names of those that move, become tombstones.
 * @param changes  with the list that belongs to `current`
 * @param on_end   is told of each override that ends; NULL: nobody is
 * @return false: no memory */
bool quota_edit_commit(const struct conf *current, const struct conf *next,
                       struct conf_changes *changes, quota_edit_visitor *on_end, void *arg);
