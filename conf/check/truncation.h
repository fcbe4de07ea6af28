/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A file that is being saved can be empty, or end after any section. It is valid then, but has lost
 * its limits. So nobody loads such a file unless an operator says that it is whole.
 */
#include <stdbool.h>

#include "conf/conf.h"

/** What to say about a file that conf_loses_limits(). */
#define CONF_LOSES_LIMITS                                                                          \
    "sets no limits, but limits are in force, so it may be cut off: nothing is loaded. If you "    \
    "want no limits, use 'slotshare reload --no-limits'"

/**
 * Return whether `next` sets no limit, although `now` has some. A limit that `next` sets to -1 is
 * removed on purpose, so then the file counts as whole. Overrides do not matter.
 */
bool conf_loses_limits(const struct conf *now, const struct conf *next);

/**
 * Return whether the file has no text, so that it may just be being saved.
 * @param conf  from this file. It has limits if they are in its directory
 */
bool conf_is_empty(const struct conf *conf, const char *path);
