/* SPDX-License-Identifier: MIT */
/*
 * Decide when an account's `unaccounted` may fall. That is the coordinator's bound on all that no
 * member's entry has. A member is *unknown* until it has joined this coordinator, and *gone* when
 * it can hold only its reserve. A rate limit counts *events*, each for the time of its window.
 *
 * Invariant: `unaccounted` and the `outstanding` of all entries add up to at least what the cluster
 * can hold of the counter. So `unaccounted` covers these things, without keeping them apart:
 *
 *     what                                added by                     until
 *     slots of unknown members            account_find_or_create()     they join, or are gone
 *     the increase of a grant limit       account_raise_grant_limit()  the same
 *     reserves that may be lent           a join, as a *top-up*        the next join
 *     events of former members            a commit                     they leave the window
 *     events that no member has reported  creation, or a commit        the same, or a report
 *
 * Take a limit of 12 and three members, each with a reserve of 1. A is elected, and C is off:
 *
 *                                                       connections  quota
 *     A is elected                                          12         12
 *     A and B join in their sessions, and can each use 4     4          4
 *     C is gone, 38 s after the election                     1          4   C may have sent them
 *     one window later                                       1          1
 *
 * If an offline note says that C has used at most 2 of the quota, the third row has 2 instead.
 *
 * `unaccounted` falls in two places. A join moves that member's slots to its entry
 * (join_holdings.c), and account_lower_unaccounted() cuts it to what missing members can still
 * have. For a rate limit, that must wait while it may stand for unreported events. These predicates
 * decide that:
 *
 *     usage_may_predate_segment()  a member: can it have forgotten its own events?
 *     account_may_miss_usage()     the time: can events from before the election still count?
 *     entry_may_lack_usage()       a member: can it have events that it has not reported here?
 *     must_keep_unaccounted()      the conclusion for one account, from the time and all members
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "base/macros.h"
#include "bridge/core/internal.h"

bool all_members_joined_or_gone(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].lead.state == PEER_UNKNOWN) {
            return false;
        }
    }
    return true;
}

int64_t account_reserves_of_unknown_members(const struct core *core, const struct counter *counter,
                                            bool pending) {
    int64_t sum = 0;

    for (int i = 0; i < core->peers; i++) {
        if (peer_is_unknown_to_coordinator(&core->peer[i])) {
            sum += limit_reserve_of_member(core, counter, core->peer[i].hash, pending);
        }
    }
    return sum;
}

/* Rules 42 and 57: a member whose segment is younger than the window does not know what it sent
 * before, unless it has stored that usage and still has its disk. */
bool usage_may_predate_segment(uint64_t now, const struct counter *counter,
                               const struct peer *peer) {
    const uint32_t window_ms = local_window_ms(counter);

    if (window_ms == 0) {
        return false;
    }

    const bool is_young = now <= peer->lead.created + core_add_clock_drift(window_ms);
    return is_young && (!counter->usage_stored || peer->lead.lost_state);
}

/* Return true if events from before this leadership can still count. */
static bool window_precedes_election(const struct core *core, uint64_t now,
                                     const struct counter *counter) {
    uint64_t wait_ms =
        core->lead.minority ? core_reserve_recovery_ms(&core->timers) : core_drain_timeout_ms(core);

    return now <= core->lead.since + wait_ms + core_add_clock_drift(local_window_ms(counter));
}

/* Rule 42: mail counts even if no member remembers it. Only stored usage can be known in full
 * before a window has passed. */
bool account_may_miss_usage(const struct core *core, uint64_t now, const struct counter *counter) {
    if (counter->usage_stored && core->quota.usage_known) {
        return false;
    }
    return window_precedes_election(core, now, counter);
}

/* Return true if a member that holds shares has not joined, or can have forgotten events. */
static bool history_is_unknown(uint64_t now, const struct counter *counter,
                               const struct peer *peer) {
    if (peer->lead.state == PEER_NONE) {
        return false;
    }
    return peer->lead.joined == CORE_JOIN_NO || usage_may_predate_segment(now, counter, peer);
}

/* Return true if the account can lack events of this member. Rule 60: a member that has omitted
 * quotas from its lists must first send a record of this one.
 * @param offline_note_suffices  the inherited offline note bounds the usage of the members that it
 *                               covers */
static bool entry_may_lack_usage(const struct core *core, uint64_t now,
                                 const struct account *account, const struct counter *counter,
                                 const struct peer *peer, bool offline_note_suffices) {
    const bool is_bounded_offline =
        offline_note_suffices && counter->usage_stored && offline_note_covers_member(core, peer);

    if (!is_bounded_offline && history_is_unknown(now, counter, peer)) {
        return true;
    }
    if (!peer->holds || !member_has_omitted_quotas(core, peer)) {
        return false;
    }
    return partial_list_may_omit_counter(peer, counter) &&
           account_lacks_record_of(core, account, peer);
}

/* Return true if events of this rate limit can count that no member has reported in this
 * leadership. Rules 42 and 44: such events must stay in `unaccounted`. */
static bool must_keep_unaccounted(const struct core *core, uint64_t now,
                                  const struct account *account) {
    const struct counter *counter = account->counter;

    if (local_window_ms(counter) == 0) {
        return false;
    }
    if (quarantine_affects_counter(core, now, account)) {
        return true;
    }

    /* Normally the wait ends early once quota.usage_known is set. But an offline note is enough to
     * set that, and a raise needs more than a note gives. So a raise looks at each member again. */
    const bool limit_rises = limit_rises_before_commit(core, counter);
    const bool earlier_usage_counts = limit_rises ? window_precedes_election(core, now, counter)
                                                  : account_may_miss_usage(core, now, counter);
    if (!earlier_usage_counts) {
        return false;
    }

    /* Rule 45: unless an offline note includes the reports of its members, it can lack what they
     * sent before a limit was lowered. That matters for a raise, as long as such mail counts. Say
     * that C has sent its base share of 10 under a limit of 30, the limit falls to 12, and the note
     * has only C's new base share of 4. If the limit rose to 30 again, 26 would seem to be left,
     * and not 20. */
    const bool offline_note_suffices = !limit_rises || core->quota.inherited.reported ||
                                       offline_usage_has_expired(core, now, counter);
    for (int i = 0; i < core->peers; i++) {
        if (entry_may_lack_usage(core, now, account, counter, &core->peer[i],
                                 offline_note_suffices)) {
            return true;
        }
    }
    return false;
}

/* Rule 48: return true if the previous coordinator had named as gone each member for which this one
 * still waits. Those have no part of a higher grant limit. */
static bool awaited_members_were_gone(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].lead.state == PEER_UNKNOWN && !core->peer[i].lead.was_gone) {
            return false;
        }
    }
    return true;
}

/* Return the most that no entry has, once all members have joined or are gone: the reserves of the
 * unknown ones. Of a quota, it is also what offline and former members can have sent. */
static int64_t most_held_by_missing_members(const struct core *core, uint64_t now,
                                            const struct account *account) {
    const int64_t reserves =
        account_reserves_of_unknown_members(core, account->counter, /* pending = */ false);
    const int32_t offline_usage = offline_usage_bound(core, now, account);
    const struct counter *counter = account->counter;
    const int32_t limit = core_max(counter->limit.slots, account_next_grant_limit(core, counter));

    return MAX(reserves, offline_usage) + quarantine_usage_bound(core, now, counter, limit);
}

/* Cut `unaccounted` to a bound that includes the reserves of all unknown members. Whether or not
 * that lowers it, what remains is final, so a later join has no top-up to take back. */
static void settle_unaccounted(struct account *account, int64_t bound) {
    if (account->unaccounted >= bound) {
        account->unaccounted = (int32_t)bound;
    }
    account->unaccounted_top_up = 0;
}

/* Rule 13: `unaccounted` shrinks once all members have joined or are gone. */
void account_lower_unaccounted(const struct core *core, uint64_t now, struct account *account) {
    const bool need_not_wait =
        account_has_higher_grant_limit(account) && awaited_members_were_gone(core);
    const bool awaits_members = !all_members_joined_or_gone(core) && !need_not_wait;
    if (awaits_members || must_keep_unaccounted(core, now, account)) {
        return;
    }

    settle_unaccounted(account, most_held_by_missing_members(core, now, account));
}
