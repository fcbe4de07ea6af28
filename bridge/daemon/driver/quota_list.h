/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Choose the quotas that a join or a report lists, if there are more than the core's table holds
 * (rule 60). The coordinator's table has the same size, and must take the lists of all members. So
 * each member lists only its part of it, and a part always stays free for the other limits.
 */
#include "bridge/core/core.h"
#include "shm/control/control.h"

struct quota_list {
    /** The quotas so far that are within their base shares after all quarantines, and above. */
    uint32_t within, above;
    enum core_omits omits;       /**< what a report leaves out */
    bool omits_above_base_share; /**< by the present base share, which a join refers to */
};

struct daemon;

/** Return whether to pass this counter to the core. Otherwise the list notes what it omits. */
bool quota_list_admits_counter(struct quota_list *list, struct daemon *daemon,
                               const struct control_counter *counter);

/** Return what a join omits that has this list. */
static inline enum core_omits quota_list_omissions_for_join(const struct quota_list *list) {
    return list->omits_above_base_share ? CORE_OMITS_ANY : list->omits;
}

/** Return whether this is a quota that has no key yet, and may get none, because only the part for
 * the other limits is left. */
bool quota_list_refuses_new_key(const struct daemon *daemon, const struct control_counter *counter);
