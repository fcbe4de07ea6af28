/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Load a configuration together with the members that were added or removed by command. `slotshare
 * join` and `slotshare member` do not rewrite the files of other hosts, so a warning about the
 * number of members must ask the bridge.
 */
#include "conf/conf.h"

/** Read the file of `conf` again, with the members that this host's bridge has added or removed.
 * @return conf_free() it; NULL: there are none, no bridge of that cluster answers, the file does
 * not load again, or there is no memory */
struct conf *load_config_with_live_members(const struct conf *conf);
