/* SPDX-License-Identifier: MIT */
#pragma once
/** Find out which quotas an edit has only renamed, or moved to another section. */
#include "conf/base/renamed.h"
#include "conf/conf.h"

/**
 * Pair the quotas that an edit removes with those that it adds, one to one. A *successor* has the
 * same option and count_per. It shares a name with the old quota, and one of each kind that both
 * list, or else neither lists any. All members find the same pairs.
 *
 * @return for each of current->limit its successor in `next`, or NULL; free() it. NULL: no memory
 */
const struct conf_limit **quota_find_successors(const struct conf *current,
                                                const struct conf *next);

/** Return the rate limit that the file of `conf` has in the same section; NULL: it has none. */
const struct conf_limit *quota_find_in_section(const struct conf *conf,
                                               const struct conf_limit *like);

static inline bool conf_is_quota_of_file(const struct conf_limit *limit) {
    return limit->seconds > CONF_SECONDS_STORED && conf_is_rate_of_file(limit);
}
