/* SPDX-License-Identifier: MIT */
#pragma once
/** Find out which quotas an edit has only renamed, or moved to another section. */
#include "conf/base/renamed.h"
#include "conf/conf.h"

/** The quotas that an edit removes, paired one to one with those that it adds. A *successor* has
 * the same option and count_per. It shares a name with the old quota, and one of each kind that
 * both list, or else neither lists any. All members find the same pairs. */
struct quota_pairs {
    const struct conf *current, *next;
    const struct conf_limit **successor;   /**< for each of current->limit; NULL: it has none */
    const struct conf_limit **predecessor; /**< the reverse, for each of next->limit */
};

/** Compare two configurations, which must outlive *out. Call quota_pairs_free() in any case.
 * @return false: no memory */
bool quota_pairs_find(const struct conf *current, const struct conf *next, struct quota_pairs *out);
void quota_pairs_free(struct quota_pairs *pairs);

/** Return what any limit of `current` is after the edit: its successor, or else the limit in the
 * same section, unless that succeeds another. NULL: it is removed */
const struct conf_limit *quota_pairs_after(const struct quota_pairs *pairs,
                                           const struct conf_limit *before);

/** The reverse, for a limit of `next`. NULL: it is added */
const struct conf_limit *quota_pairs_before(const struct quota_pairs *pairs,
                                            const struct conf_limit *after);

/** Return whether two limits have the same names, be they in the header or in a list. */
bool quota_has_same_names(const struct conf *conf, const struct conf_limit *limit,
                          const struct conf *other_conf, const struct conf_limit *other);

/** Return the rate limit that the file of `conf` has in the same section; NULL: it has none. */
const struct conf_limit *quota_find_in_section(const struct conf *conf,
                                               const struct conf_limit *like);

static inline bool conf_is_quota_of_file(const struct conf_limit *limit) {
    return limit->seconds > CONF_SECONDS_STORED && conf_is_rate_of_file(limit);
}
