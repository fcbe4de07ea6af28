/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The room in the list of overrides. Raises are many and can wait, while a pause is an emergency.
 * So a raise needs room among all overrides, but any other counts only those that are no raises.
 *
 * The list can then have more than CONF_OVERRIDES_MAX entries in force, as it can after members
 * have set some at the same time. At CONF_OVERRIDES_CAPACITY, a raise gives way, which only lowers
 * a limit. All members choose the same one.
 */
#include "conf/conf.h"

/** Return whether these entries can be set, all together. Some may replace or end others. */
bool conf_overrides_have_room(const struct conf_changes *changes,
                              const struct conf_override *entries, uint32_t count);

/** Return the error for an entry that has no room. */
const char *conf_why_there_is_no_room(const struct conf_override *entry);

/** Remove the raise that would end first. @return false: there is none */
bool conf_overrides_evict_raise(struct conf_changes *changes);
