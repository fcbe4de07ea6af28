/* SPDX-License-Identifier: MIT */
#pragma once
/** `join` and `member` change a cluster without rewriting the files of its members. So a file alone
 * does not say how many members there are, and warnings about their number need the bridge. */
#include "conf/conf.h"

/** Read the file of `conf` again, with the members that this host's bridge has added or removed.
 * @return conf_free() it; NULL: there are none, or no bridge of that cluster answers */
struct conf *load_config_with_live_members(const struct conf *conf);
