/* SPDX-License-Identifier: MIT */
/*
 * Commit the pending configuration at the coordinator, which is the last step of a change
 * (config/change.c). All members must have promised that configuration, and each account must show
 * that they fit its limits.
 *
 * The commit then carries the accounts over. A connection limit that changes starts again from the
 * new base shares, so its account is dropped. Members keep their shares of a limit that only rises,
 * and of a rate limit, whose events still count; if a rate limit changes, they keep at most their
 * new base shares (rule 43). Those accounts stay, and count each member with what the commit gives
 * it. "Rule N" refers to docs/internals/protocol-rules.md.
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

/* Return true if all members fit the new limit according to this account. */
static bool account_fits_new_limit(const struct core *core, const struct account *account) {
    const struct counter *counter = account->counter;

    /* Rule 43: a commit does not wait for events to leave the window, if it gives nobody more. */
    if (local_window_ms(counter) != 0) {
        return kept_shares_fit_new_limit(core, account) || !commit_raises_share(core, account);
    }
    if (!local_limit_changes(core, counter)) {
        return kept_shares_fit_new_limit(core, account);
    }

    /* The counter starts again from its new base shares, so nobody may hold more than that. */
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

/* Count all of the new limit as taken that members have not reported in use. `unaccounted` can be
 * less than the unknown events, if those were sent under an earlier, higher limit. */
static void raise_unaccounted_bound(const struct core *core, struct account *account) {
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
 * @param before  quarantined_part_of_limit() before the account got its new base shares */
static void grow_quarantined_part(const struct core *core, struct account *account,
                                  int32_t before) {
    const struct counter *counter = account->counter;

    if (counter->pending.slots > counter->limit.slots && core->pending.quarantined != 0) {
        const int32_t after = quarantined_part_of_limit(core, account, counter->pending.slots);
        account->unaccounted += core_max(0, after - core_max(before, account->unaccounted));
    }
}

/* Rule 23: until a member reports under the new configuration, count it with what the commit gives
 * it. */
static void count_share_after_commit(const struct core *core, const struct account *account,
                                     const struct counter *counter, struct account_entry *entry,
                                     bool was_below_base_share) {
    entry->limit = LIMIT_UNREPORTED;

    const int32_t slots = account_min_share_after_raise(core, account, entry);
    if (local_rate_change_keeps_shares(core, counter) && entry->share > entry->base_share) {
        entry->share = entry->base_share;
    }
    if (entry->outstanding < slots) {
        entry->outstanding = slots;
        if (entry->grant == 0 && !was_below_base_share) {
            entry->share = slots;
        }
    }
}

/* Move one member's entry to the pending configuration, in which it has this reserve. */
static void carry_entry_over_commit(const struct core *core, struct account *account,
                                    const struct counter *counter, bool is_rate,
                                    const struct peer *peer, struct account_entry *entry,
                                    int32_t reserve) {
    /* Below its base share, it has stored what an earlier proposal had lowered, and keeps that. */
    const bool was_below_base_share = entry->outstanding < entry->base_share;
    entry->base_share = limit_base_share_of_member(core, counter, peer->hash, /* pending = */ true);
    entry->reserve = reserve;
    if (entry->peer == NULL) {
        return; /* it can join later */
    }

    /* Rule 44: what a member has sent still counts when it ceases to hold shares. */
    if (is_rate && !peer->pending_holds) {
        account->unaccounted = core_clamp(account->unaccounted + entry->outstanding);
        entry->outstanding = 0;
        entry->peer = NULL;
        return;
    }
    count_share_after_commit(core, account, counter, entry, was_below_base_share);
}

/* Move an account whose members keep their shares to the pending configuration. The events of a
 * rate limit can exceed the new limit. Then no share grows until they have left the window. */
static void keep_shares_at_commit(struct core *core, uint64_t now, struct account *account) {
    const struct counter *counter = account->counter;
    const bool is_rate = local_window_ms(counter) != 0;
    const int32_t quarantined = quarantined_part_of_limit(core, account, counter->limit.slots);

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        struct account_entry *entry = &account->entry[i];
        const int32_t reserve =
            limit_reserve_of_member(core, counter, peer->hash, /* pending = */ true);

        if (is_rate && peer->pending_holds && entry->peer == NULL) { /* it begins to hold shares */
            *entry = (struct account_entry){.peer = peer,
                                            .confirmed = true,
                                            .outstanding = reserve,
                                            .pending_cap = NO_CAP,
                                            .resend_due = CORE_NEVER};
        }
        carry_entry_over_commit(core, account, counter, is_rate, peer, entry, reserve);
    }

    if (is_rate) {
        grow_quarantined_part(core, account, quarantined);
        if (account_may_miss_usage(core, now, counter)) {
            raise_unaccounted_bound(core, account);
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

/* Rule 23: counters that change start again from their base shares, so drop their accounts. That
 * moves the last account into the gap, so the loop runs backwards. */
static void carry_accounts_over_commit(struct core *core, uint64_t now) {
    uint32_t i = core->lead.accounts;
    while (i > 0) {
        i--;
        const struct counter *counter = core->lead.account[i].counter;
        if (local_limit_changes(core, counter) && !local_rate_change_keeps_shares(core, counter)) {
            account_drop(core, &core->lead.account[i]);
        } else if (local_limit_rises(core, counter) || local_window_ms(counter) != 0) {
            keep_shares_at_commit(core, now, &core->lead.account[i]);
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

static void commit_pending_config(struct core *core, uint64_t now) {
    const uint64_t epoch = core->pending.epoch;

    note_bounds_of_leaving_members(core);
    carry_accounts_over_commit(core, now);
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].pending_holds) {
            offline_note_ends_for_member(core, &core->peer[i]);
        }
    }

    const bool committed = config_commit(core, now, epoch);
    for (int i = 0; i < core->peers; i++) {
        core->peer[i].leaving_bound = 0;
    }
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
