/* SPDX-License-Identifier: MIT */
/*
 * Commit the pending configuration at the coordinator, which is the last step of a change
 * (config/change.c). All members must have promised that configuration, and each account must show
 * that they fit its limits.
 *
 * What an account must show, and what the commit then does to it, depends on its limit:
 *
 *     limit                          it fits if                        its account is
 *     connections, unchanged         the kept shares fit               left alone
 *     connections, only rises        the kept shares fit               carried over
 *     connections, changes           nobody exceeds a new base share   dropped
 *     rate, changes to unlimited     they fit, or nobody gets more     dropped
 *     rate, otherwise                they fit, or nobody gets more     carried over
 *
 * A limit *changes* if it falls, is divided differently or switches its `enforce`. The counter of a
 * dropped account starts again from the new base shares. Otherwise members keep their shares.
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "bridge/core/internal.h"

/* Return true if all members together stay within the new limit after a commit that lets them
 * keep their shares. A higher limit normally gives them at most the increase, so it is enough
 * that they fit the old limit. Rule 45: they may exceed the old limit if the higher one is
 * allocated already. In that case, or if the parts of a rate limit change, count what each
 * member has after the commit. */
static bool kept_shares_fit_new_limit(const struct core *core, const struct account *account) {
    const int32_t unaccounted_events =
        local_window_ms(account->counter) != 0 ? account->unaccounted : 0;
    int64_t free_before = account->counter->limit.slots - unaccounted_events;
    int64_t free_after = account->counter->pending.slots - unaccounted_events;

    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        free_before -= entry->outstanding;
        if (entry->peer != NULL) {
            free_after -= account_min_share_after_raise(core, account, entry);
        }
    }

    if (free_before >= 0 && !rate_shares_will_change(core, account->counter)) {
        return true;
    }
    return free_after >= 0;
}

/* Return true if a member can use at once what a commit adds to its base share or its reserve.
 * Even a member without a session can, if its session ended long ago. The exceptions are a dead
 * member, and a new node, which counts its base share of each quota as sent (rule 57). Neither
 * of the two could be admitted before the commit. */
static bool member_can_use_raised_share(const struct counter *counter, const struct peer *peer) {
    if (peer->lead.state == PEER_LIVE) {
        return true;
    }
    if (peer->vouched_dead) {
        return false;
    }
    return !peer->lead.is_new || !counter->usage_stored;
}

/* Rule 43: return true if the commit would give this member more at once, because it has stored no
 * share. */
static bool member_gains_at_commit(const struct core *core, const struct account *account,
                                   const struct account_entry *entry) {
    if (entry->peer == NULL || !member_can_use_raised_share(account->counter, entry->peer)) {
        return false;
    }
    return account_min_share_after_raise(core, account, entry) > entry->outstanding;
}

static bool commit_raises_share(const struct core *core, const struct account *account) {
    bool any = false;

    for (int i = 0; i < core->peers; i++) {
        if (!any) {
            any = member_gains_at_commit(core, account, &account->entry[i]);
        }
    }
    return any;
}

/* Return true if no member holds more than its new base share, unless it is gone or will only
 * observe the limit. */
static bool members_fit_new_base_shares(const struct core *core, const struct account *account,
                                        const struct counter *counter) {
    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        const struct peer *peer = entry->peer;

        if (peer == NULL || peer->lead.state == PEER_GONE ||
            member_will_only_observe(counter, peer)) {
            continue;
        }
        if (entry->outstanding >
            limit_base_share_of_member(core, counter, peer->hash, /* pending = */ true)) {
            return false;
        }
    }
    return true;
}

/* Return true if all members fit the new limit according to this account. */
static bool account_fits_new_limit(const struct core *core, const struct account *account) {
    const struct counter *counter = account->counter;

    /* Rule 43: a commit does not wait for events to leave the window, if it gives nobody more. */
    if (local_window_ms(counter) != 0) {
        return kept_shares_fit_new_limit(core, account) || !commit_raises_share(core, account);
    }
    if (local_limit_changes(core, counter)) {
        return members_fit_new_base_shares(core, account, counter);
    }
    return kept_shares_fit_new_limit(core, account);
}

/* Return true if a member is ready for the commit. Rule 26: the proposal of a new node is enough,
 * because it holds nothing before it learns of the commit, and may not even receive messages from
 * this coordinator. That does not apply if all nodes are new, as nobody else would then remember
 * the promise. */
static bool member_is_ready_to_commit(const struct core *core, const struct peer *peer) {
    if (peer->hash == core->self) {
        return core->change.fits;
    }
    if (peer->lead.ready == core->pending.epoch &&
        peer->lead.ready_digest == core->pending.digest) {
        return true;
    }
    return peer->lead.is_new && peer->lead.proposed == core->pending.digest &&
           core->committed.epoch != 0;
}

/* Rules 22 and 23: a commit needs a majority in both configurations, all members joined and ready,
 * and every account within its new limit. */
static bool may_commit_pending_config(const struct core *core) {
    if (core->pending.members == 0 || !core->change.promised || core->change.promising) {
        return false;
    }
    if (core->lead.minority || core->lead.lease_epoch != core->pending.epoch) {
        return false;
    }

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->hash == 0 || peer->vouched_dead) {
            continue;
        }
        if (!member_is_ready_to_commit(core, peer) || peer_is_unknown_to_coordinator(peer)) {
            return false;
        }
    }

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        if (!account_fits_new_limit(core, &core->lead.account[i])) {
            return false;
        }
    }
    return true;
}

/* ---- carrying accounts over ----
 *
 * Invariant: an entry's `outstanding` bounds what its member can hold, whether or not that member
 * has learned of the commit, and `unaccounted` bounds all that no entry has. So `outstanding` rises
 * to what the commit gives the member, and never falls while the member holds shares. `share` is
 * what the member may take, and follows what the member does to its own share at the commit.
 *
 * For a rate limit, `unaccounted` then takes three steps, in this order:
 *
 *     1. move_usage_to_unaccounted()  takes over the `outstanding` of each former holder
 *     2. grow_quarantined_part()      raises it towards the quarantined part of a higher limit
 *     3. cover_unreported_usage()     raises it to all of the new limit that is not reported in use
 *
 * Step 1 only moves slots. Steps 2 and 3 never go beyond their bounds, towards which the earlier
 * steps count, so they add nothing twice.
 */

/* Count all of the new limit as taken that members have not reported in use. `unaccounted` can be
 * less than the unknown events, if those were sent under an earlier, higher limit. */
static void cover_unreported_usage(const struct core *core, struct account *account) {
    int64_t unreported = account->counter->pending.slots;

    for (int i = 0; i < core->peers; i++) {
        if (account->entry[i].peer != NULL) {
            unreported -= account->entry[i].in_use;
        }
    }

    if (unreported > account->unaccounted) {
        account->unaccounted = (int32_t)unreported;
    }
}

/* Return what the base shares in the account leave of a limit, if only the holders of the pending
 * configuration count. */
static int32_t quarantined_part_of_limit(const struct core *core, const struct account *account,
                                         int32_t limit) {
    int32_t remaining = limit;

    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].pending_holds) {
            remaining -= account->entry[i].base_share;
        }
    }
    return remaining;
}

/* A node that has left without a hand-over can have used its base share of an earlier, higher limit
 * without a report. So its quarantined part grows with the limit, as it does for a counter without
 * an account. Rule 44.
 * @param old_part  quarantined_part_of_limit() before the account got its new base shares */
static void grow_quarantined_part(const struct core *core, struct account *account,
                                  int32_t old_part) {
    const struct counter *counter = account->counter;

    if (counter->pending.slots > counter->limit.slots && core->pending.quarantined != 0) {
        /* Add the growth of the part, but stop when `unaccounted` covers the new part. */
        const int32_t new_part = quarantined_part_of_limit(core, account, counter->pending.slots);
        const int32_t covered = core_max(old_part, account->unaccounted);
        account->unaccounted += core_max(0, new_part - covered);
    }
}

/* Rule 44: what a member has sent still counts when it ceases to hold shares. */
static void move_usage_to_unaccounted(struct account *account, struct account_entry *entry) {
    account->unaccounted = core_clamp(account->unaccounted + entry->outstanding);
    entry->outstanding = 0;
    entry->peer = NULL;
}

/* Rule 43: of a rate limit that changes, a member keeps at most its new base share. */
static void cut_share_of_changed_rate(const struct core *core, const struct counter *counter,
                                      struct account_entry *entry) {
    if (local_rate_change_keeps_shares(core, counter) && entry->share > entry->base_share) {
        entry->share = entry->base_share;
    }
}

/* Rule 23: until a member reports under the new configuration, count it with what the commit gives
 * it. That also becomes its share, unless it keeps another one: a grant, or a share that it has
 * stored for an earlier proposal.
 * @param has_lowered_share  it has stored such a share */
static void count_slots_from_commit(struct account_entry *entry, int32_t slots_after_commit,
                                    bool has_lowered_share) {
    if (entry->outstanding < slots_after_commit) {
        entry->outstanding = slots_after_commit;

        const bool has_grant = entry->grant != 0;
        if (!has_grant && !has_lowered_share) {
            entry->share = slots_after_commit;
        }
    }
}

/* Move one member's entry to the pending configuration. */
static void carry_entry_over_commit(const struct core *core, struct account *account,
                                    const struct counter *counter, bool is_rate,
                                    const struct peer *peer, struct account_entry *entry,
                                    int32_t new_reserve) {
    /* Below its base share, it has stored what an earlier proposal had lowered, and keeps that. */
    const int32_t old_base_share = entry->base_share;
    const bool has_lowered_share = entry->outstanding < old_base_share;
    entry->base_share = limit_base_share_of_member(core, counter, peer->hash, /* pending = */ true);
    entry->reserve = new_reserve;
    if (entry->peer == NULL) {
        return; /* it can join later */
    }
    if (is_rate && !peer->pending_holds) {
        move_usage_to_unaccounted(account, entry);
        return;
    }

    entry->limit = LIMIT_UNREPORTED;

    /* This takes the base share and the reserve from the pending configuration, not from the entry,
     * so it is the number with which the account was checked. */
    const int32_t slots_after_commit = account_min_share_after_raise(core, account, entry);
    cut_share_of_changed_rate(core, counter, entry);
    count_slots_from_commit(entry, slots_after_commit, has_lowered_share);
}

/* Move an account whose members keep their shares to the pending configuration. The events of a
 * rate limit can exceed the new limit. Then no share grows until they have left the window. */
static void keep_shares_at_commit(struct core *core, uint64_t now, struct account *account) {
    const struct counter *counter = account->counter;
    const bool is_rate = local_window_ms(counter) != 0;
    const int32_t old_quarantined_part =
        quarantined_part_of_limit(core, account, counter->limit.slots);

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        struct account_entry *entry = &account->entry[i];
        const int32_t new_reserve =
            limit_reserve_of_member(core, counter, peer->hash, /* pending = */ true);

        if (is_rate && peer->pending_holds && entry->peer == NULL) {
            /* It begins to hold shares, and has its reserve. */
            *entry = (struct account_entry){.peer = peer,
                                            .confirmed = true,
                                            .outstanding = new_reserve,
                                            .pending_cap = NO_CAP,
                                            .resend_due = CORE_NEVER};
        }
        carry_entry_over_commit(core, account, counter, is_rate, peer, entry, new_reserve);
    }

    if (is_rate) {
        grow_quarantined_part(core, account, old_quarantined_part);
        if (account_may_miss_usage(core, now, counter)) {
            cover_unreported_usage(core, account);
        }
    }
    account->excess_is_expected = true;
    account_mark_dirty(core, account);
}

/* Rule 59: the bound of a member that ceases to hold shares comes from the accounts, so compute it
 * before the commit changes them. */
static void note_bounds_of_leaving_members(struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        struct peer *peer = &core->peer[i];
        if (peer->holds && !peer->pending_holds) {
            peer->leaving_bound = quarantine_bound_for_leaving_member(core, peer);
        } else {
            peer->leaving_bound = 0;
        }
    }
}

/* What a commit does to an account. */
enum account_fate {
    ACCOUNT_LEFT_ALONE,   /* a connection limit that stays as it is */
    ACCOUNT_CARRIED_OVER, /* members keep their shares: a limit that only rises, or a rate limit */
    ACCOUNT_DROPPED,      /* rule 23: the counter starts again from its new base shares */
};

static enum account_fate fate_at_commit(const struct core *core, const struct counter *counter) {
    if (local_limit_changes(core, counter) && !local_rate_change_keeps_shares(core, counter)) {
        return ACCOUNT_DROPPED;
    }
    if (local_limit_rises(core, counter) || local_window_ms(counter) != 0) {
        return ACCOUNT_CARRIED_OVER;
    }
    return ACCOUNT_LEFT_ALONE;
}

/* Dropping an account moves the last one into the gap, so the loop runs backwards. */
static void accounts_carry_over_commit(struct core *core, uint64_t now) {
    uint32_t i = core->lead.accounts;
    while (i > 0) {
        i--;
        const enum account_fate fate = fate_at_commit(core, core->lead.account[i].counter);
        if (fate == ACCOUNT_DROPPED) {
            account_drop(core, &core->lead.account[i]);
        } else if (fate == ACCOUNT_CARRIED_OVER) {
            keep_shares_at_commit(core, now, &core->lead.account[i]);
        }
    }
}

/* ---- the commit ---- */

static void forget_bounds_of_leaving_members(struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        core->peer[i].leaving_bound = 0;
    }
}

static void end_offline_note_for_next_holders(struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].pending_holds) {
            offline_note_ends_for_member(core, &core->peer[i]);
        }
    }
}

/* Rules 23 and 29: after a commit, a member without a session counts with its new base share. */
static void update_member_states_after_commit(struct core *core, uint64_t now) {
    for (int i = 0; i < core->peers; i++) {
        struct peer *peer = &core->peer[i];

        peer->lead.left = false; /* this was about its old reserves */
        if (peer->holds && peer->lead.state == PEER_GONE) {
            /* It has promised to hold at most its new base share. But that can be more than its
             * reserve, until it has drained. */
            peer->lead.state = PEER_LOST;
            peer->lead.ended = now;
        } else if (peer->holds != (peer->lead.state != PEER_NONE)) {
            /* It begins or ceases to hold shares. A new holder has its reserve, and joins. */
            peer->lead.state = peer->holds ? PEER_GONE : PEER_NONE;
            peer->lead.ended = 0;
        }
    }
}

/* The accounts change first, because that needs both configurations, and is never undone. So the
 * caller must exclude the reasons for which config_commit() refuses: a share or a promise that is
 * being stored. The only other one is a full queue, which has room reserved for the commit. */
static void commit_pending_config(struct core *core, uint64_t now) {
    const uint64_t epoch = core->pending.epoch;

    note_bounds_of_leaving_members(core);
    accounts_carry_over_commit(core, now);
    end_offline_note_for_next_holders(core);

    const bool committed = config_commit(core, now, epoch);
    forget_bounds_of_leaving_members(core);
    if (!committed) {
        return;
    }

    update_member_states_after_commit(core, now);
    core->lead.whole_due = AT_ONCE;
    schedule_broadcast_at(core, now);
}

void coordinator_commit_if_ready(struct core *core, uint64_t now) {
    if (!may_commit_pending_config(core) || core->member.applying != 0) {
        return;
    }
    if (!quarantine_commit_awaits_inheritance(core, now)) {
        commit_pending_config(core, now);
    }
}
