/* SPDX-License-Identifier: MIT */
#pragma once
/** Parts of conf_digest(), the hash of the settings that all members must agree on. Members of
 * different releases compare it, so its value for an existing file must never change. */
#include "conf/conf.h"

/** Return the digest with the warm_up of a limit. */
uint64_t digest_add_warm_up(uint64_t digest, const struct conf *conf,
                            const struct conf_limit *limit);

/** Return the digest with the names that a [limit] lists. */
uint64_t digest_add_listed_names(uint64_t digest, const struct conf *conf,
                                 const struct conf_limit *limit, bool with_aliases);
