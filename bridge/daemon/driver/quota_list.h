/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Choose the quotas that a join or a report lists, if there are more than the core's table holds
 * (rule 60). The coordinator's table has the same size, and must take the lists of all members. So
 * each member lists only its part of it, and a part always stays free for the other limits.
 */
#include "bridge/core/core.h"
#include "shm/control/control.h"

/**
 * The state of one pass over the counters. It does not hold the quotas themselves.
 *
 * A member has two base shares of a quota: the *present* one, and the *final* one that it gets when
 * all quarantines have ended. A join refers to the first, and a report to the second.
 */
struct quota_list {
    /** The number of quotas so far, listed or not, whose usage is within or above the final share.
     */
    uint32_t seen_within_share, seen_above_share;
    enum core_omits omits;       /**< what is left out, judged by the final share */
    bool omits_above_base_share; /**< an omitted quota is above the present share */
};

struct daemon;

/** Count a counter in this pass, and record its omission if there is no room for it. Call this once
 * for each counter. One that is not a quota is always taken.
 * @return true: it is listed, so pass it to the core */
bool quota_list_take_or_omit(struct quota_list *list, struct daemon *daemon,
                             const struct control_counter *counter);

/** Return what a join with this list must declare as omitted. */
static inline enum core_omits quota_list_omissions_for_join(const struct quota_list *list) {
    return list->omits_above_base_share ? CORE_OMITS_ANY : list->omits;
}

/** Return whether this is a quota that has no key yet, and may get none, because only the part for
 * the other limits is left. */
bool quota_list_refuses_new_key(const struct daemon *daemon, const struct control_counter *counter);
