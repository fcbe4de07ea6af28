/* SPDX-License-Identifier: MIT */
#pragma once
/** Parts of conf_digest(), the hash of the settings that all members must agree on. Members of
 * different releases compare it, so its value for an existing file must never change. */
#include "conf/conf.h"

/** Add the warm_up of a limit to a digest, and return the result. */
uint64_t digest_add_warm_up(uint64_t digest, const struct conf *conf,
                            const struct conf_limit *limit);

/** Add the names that a [limit] lists to a digest, and return the result.
 * @param with_aliases  include the names that are marked with conf_selector.is_alias */
uint64_t digest_add_listed_names(uint64_t digest, const struct conf *conf,
                                 const struct conf_limit *limit, bool with_aliases);
