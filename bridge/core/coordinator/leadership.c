/* SPDX-License-Identifier: MIT */
/* The part of the coordinator in the protocol: leadership, members without contact, and commits.
 * accounts/accounts.c has its accounts, coordinator/heartbeat.c processes heartbeats,
 * accounts/allocate.c divides the slots of one counter, and coordinator/broadcast.c sends
 * allocation messages. */
#include "bridge/core/internal.h"

/* ---- leadership ---- */

/* Rule 45. */
void coordinator_assume_leadership(struct core *core, uint64_t now) {
    core->lead.leading = true;
    core->lead.since = core->election.reached_most = now;
    core->quota.starts_known = false;
    core->quota.inherited = (struct offline){.id = 0};
    core->quota.published = (struct core_offline){.id = 0};
    core->quota.from_dead = (struct inheritance_from_dead){.began = 0};
    core->persistent.term = core->election.term;
    core->persistent_dirty = true;
    core->member.contended_time = 0;
    core->lead.grant_sequence = GRANT_NUMBER_FIRST;
    core->lead.session_number = 0;
    for (int i = 0; i < core->peers; i++) {
        struct peer *peer = &core->peer[i];
        peer->lead = (struct coordinator_view){.state = peer->holds ? PEER_UNKNOWN : PEER_NONE,
                                               .created = UINT64_MAX / 2};
    }
    core->lead.full_due = now;
    core->lead.publish_due = core->lead.whole_due = core->lead.publish_next = 0;
    core->stats.takeovers++;
    schedule_heartbeat_soon(core, now);
}

/* Step down for a member that reaches more members, that has the proposal of the majority, or that
 * stays if this one will be removed. Rules 26, 45, 49. */
static void step_down_for_better_peer(struct core *core, uint64_t now) {
    bool better = has_better_connected_peer(core, now) || peers_outvote_own_proposal(core, now);
    core->election.reached_most = better ? core->election.reached_most : now;
    bool successor = now > core->election.reached_most + core->timers.session;

    if (now < core->election.give_way_due) {
        return;
    }
    for (int i = 0; pending_config_removes(core, core->self) && i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        successor = successor || (peer->hash != core->self && peer->committed && peer->pending &&
                                  peer->last.proposed == core->pending.digest &&
                                  core_in_contact(core, now, peer));
    }
    if (successor) {
        /* If no other member can lead, this one leads again for a while. */
        core->election.give_way_due = now + 5 * (uint64_t)core->timers.session;
        core->election.coordinator_received = now;
        coordinator_step_down(core);
    }
}

/* ---- members without contact ---- */

/* Rule 16. */
static void mark_member_lost(struct core *core, struct peer *peer) {
    /* Its last heartbeat may not be acknowledged yet. An acknowledgement now would prolong a
     * session that has ended here. */
    peer->lead.ack = 0;
    peer->lead.admit = false;
    peer->lead.state = PEER_LOST;
    peer->lead.ended = peer->lead.last_ack;
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        account_reclaim_lent_reserve(core, &core->lead.account[i], peer);
    }
}

/* Return true if its session has ended, or if others must return what it has lent. */
static bool session_has_expired(const struct core *core, uint64_t now, const struct peer *peer) {
    return now > peer->lead.last_ack + core_add_clock_drift(core->timers.session) ||
           (peer->lead.reported && now > peer->lead.contact + 2 * (uint64_t)core->timers.session);
}

static void mark_member_gone(struct core *core, uint64_t now, struct peer *peer) {
    peer->lead.state = PEER_GONE;
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        struct account *account = &core->lead.account[i];
        struct account_entry *entry = account_entry(core, account, peer);
        account_reclaim_lent_reserve(core, account, peer);
        account_reduce_to_reserve(core, now, account, peer);
        entry->confirmed = true;
        entry->wants = entry->first = 0;
        account_mark_dirty(core, account);
    }
}

static void expire_silent_members(struct core *core, uint64_t now) {
    bool changed = false;

    for (int i = 0; i < core->peers; i++) {
        struct peer *peer = &core->peer[i];
        if (peer->lead.state == PEER_LIVE &&
            (peer->vouched_dead || session_has_expired(core, now, peer))) {
            mark_member_lost(core, peer);
        }
        if (peer->lead.state == PEER_LOST &&
            (peer->vouched_dead || now > peer->lead.ended + core_drain_timeout_ms(core))) {
            mark_member_gone(core, now, peer);
        }
        /* Without a majority, another coordinator can exist, and lend the reserves of these
         * members. */
        uint64_t silent = core->lead.minority ? core_reserve_recovery_ms(&core->timers)
                                              : core_drain_timeout_ms(core);
        if (peer->lead.state == PEER_UNKNOWN &&
            (now > core->lead.since + silent || peer->vouched_dead)) {
            peer->lead.state = PEER_UNKNOWN_GONE;
            changed = true;
        }
    }
    if (changed) {
        accounts_shrink_unaccounted(core, now);
    }
}

/* ---- commit of a pending configuration ---- */

/* Return true if a commit that ends no shares keeps all members together within the new limit. A
 * higher limit gives them at most what is added to the old one. But they can have more than that if
 * it is allocated already, and if the parts of a rate limit change. Rule 45. */
static bool kept_shares_fit_new_limit(const struct core *core, const struct account *account) {
    int32_t starts = local_window_ms(account->counter) != 0 ? account->unaccounted : 0;
    int64_t before = account->counter->limit.slots - starts;
    int64_t after = account->counter->pending.slots - starts;

    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        before -= entry->outstanding;
        after -= entry->peer != NULL ? min_share_after_raise(core, account, entry) : 0;
    }
    return (before >= 0 && !rate_shares_will_change(core, account->counter)) || after >= 0;
}

/* Return true if a member can use at once what a commit adds to its base share or its reserve. One
 * without a session can, if that ended long ago. A dead member cannot, and a new node counts its
 * base share of each quota as sent (57). Neither could be admitted before the commit. */
static bool member_can_use_raised_share(const struct counter *counter, const struct peer *peer) {
    return peer->lead.state == PEER_LIVE ||
           !(peer->vouched_dead || (peer->lead.is_new && counter->usage_stored));
}

/* Return true if a commit gives more to a member at once, because it has stored no share. Rule 43.
 */
static bool commit_raises_share(const struct core *core, const struct account *account) {
    bool more = false;

    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        more = more ||
               (entry->peer != NULL && member_can_use_raised_share(account->counter, entry->peer) &&
                min_share_after_raise(core, account, entry) > entry->outstanding);
    }
    return more;
}

/* Return true if all members fit the new limits according to the accounts. */
static bool accounts_fit_new_limits(const struct core *core, const struct account *account) {
    const struct counter *counter = account->counter;

    if (local_window_ms(counter) != 0) { /* it could take long until all events fit */
        return kept_shares_fit_new_limit(core, account) || !commit_raises_share(core, account);
    }
    if (!local_limit_changes(core, counter)) {
        return kept_shares_fit_new_limit(core, account);
    }
    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        const struct peer *peer = entry->peer;
        if (peer != NULL && peer->lead.state != PEER_GONE &&
            !member_will_only_observe(counter, peer) &&
            entry->outstanding > member_base_share(core, counter, peer->hash, true)) {
            return false;
        }
    }
    return true;
}

/* Return true if a member is ready for the commit. The proposal of a new node is enough, because it
 * holds nothing before it learns of the commit. It may not even receive messages from this
 * coordinator. But if all nodes are new, nobody else remembers the promise. Rule 26. */
static bool member_is_ready_to_commit(const struct core *core, const struct peer *peer) {
    if (peer->hash == core->self) {
        return core->change.fits;
    }
    return (peer->lead.ready == core->pending.epoch &&
            peer->lead.ready_digest == core->pending.digest) ||
           (peer->lead.is_new && peer->lead.proposed == core->pending.digest &&
            core->committed.epoch != 0);
}

/* Rule 22. */
static bool may_commit_pending_config(const struct core *core) {
    if (core->pending.members == 0 || !core->change.promised || core->lead.minority ||
        core->change.promising || core->lead.lease_epoch != core->pending.epoch) {
        return false;
    }
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        bool asked = peer->hash != 0 && !peer->vouched_dead;
        if (asked &&
            (!member_is_ready_to_commit(core, peer) || peer_is_unknown_to_coordinator(peer))) {
            return false;
        }
    }
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        if (!accounts_fit_new_limits(core, &core->lead.account[i])) {
            return false;
        }
    }
    return true;
}

/* `unaccounted` can be less than the unknown events, if they were made under a higher limit than
 * the last. */
static void raise_unaccounted_bound(const struct core *core, struct account *account) {
    int64_t unaccounted = account->counter->pending.slots;

    for (int i = 0; i < core->peers; i++) {
        unaccounted -= account->entry[i].peer != NULL ? account->entry[i].in_use : 0;
    }
    account->unaccounted =
        unaccounted > account->unaccounted ? (int32_t)unaccounted : account->unaccounted;
}

/* Return what the base shares in the account leave of a limit, if only the holders of the pending
 * configuration count. */
static int32_t quarantined_part_of_limit(const struct core *core, const struct account *account,
                                         int32_t limit) {
    for (int i = 0; i < core->peers; i++) {
        limit -= core->peer[i].pending_holds ? account->entry[i].base_share : 0;
    }
    return limit;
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

/* Members keep their shares of this counter. Count them with what the commit gives them until they
 * report under the new configuration. Starts of a rate limit can exceed the new limit, so no share
 * grows until they count no more. Those of members that hold no shares any longer are part of
 * `unaccounted`. Rules 23, 44. */
static void keep_shares_at_commit(struct core *core, uint64_t now, struct account *account) {
    const struct counter *counter = account->counter;
    bool rate = local_window_ms(counter) != 0;
    const int32_t quarantined = quarantined_part_of_limit(core, account, counter->limit.slots);

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        struct account_entry *entry = &account->entry[i];
        int32_t reserve = member_reserve(core, counter, peer->hash, true);
        if (rate && peer->pending_holds && entry->peer == NULL) { /* it begins to hold shares */
            *entry = (struct account_entry){.peer = peer,
                                            .confirmed = true,
                                            .outstanding = reserve,
                                            .pending_cap = INT32_MAX,
                                            .resend = CORE_NEVER};
        }
        /* It has stored what an earlier proposal had lowered, and keeps that. */
        bool less = entry->outstanding < entry->base_share;
        entry->base_share = member_base_share(core, counter, peer->hash, true);
        entry->reserve = reserve;
        if (entry->peer == NULL) {
            continue; /* it can join later */
        }
        if (rate && !peer->pending_holds) {
            account->unaccounted = core_clamp(account->unaccounted + entry->outstanding);
            entry->outstanding = 0;
            entry->peer = NULL;
            continue;
        }
        entry->limit = -1;
        int32_t most = min_share_after_raise(core, account, entry);
        if (local_rate_change_keeps_shares(core, counter) && entry->share > entry->base_share) {
            entry->share = entry->base_share;
        }
        if (entry->outstanding < most) {
            entry->outstanding = most;
            entry->share = entry->grant == 0 && !less ? most : entry->share;
        }
    }
    if (rate) {
        grow_quarantined_part(core, account, quarantined);
    }
    if (rate && account_may_miss_usage(core, now, counter)) {
        raise_unaccounted_bound(core, account);
    }
    account->too_much = true;
    account_mark_dirty(core, account);
}

/* Rules 22, 29. */
static void commit_pending_config(struct core *core, uint64_t now) {
    uint64_t epoch = core->pending.epoch;

    for (int i = 0; i < core->peers; i++) {
        struct peer *peer = &core->peer[i];
        peer->leaves_with = peer->holds && !peer->pending_holds
                                ? quarantine_bound_for_leaving_member(core, peer)
                                : 0;
    }
    /* Counters that change start again from their base shares. */
    for (uint32_t i = core->lead.accounts; i-- > 0;) {
        const struct counter *counter = core->lead.account[i].counter;
        if (local_limit_changes(core, counter) && !local_rate_change_keeps_shares(core, counter)) {
            account_drop(core, &core->lead.account[i]);
        } else if (local_limit_rises(core, counter) || local_window_ms(counter) != 0) {
            keep_shares_at_commit(core, now, &core->lead.account[i]);
        }
    }
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].pending_holds) {
            offline_note_ends_for_member(core, &core->peer[i]);
        }
    }
    const bool committed = config_commit(core, now, epoch);
    for (int i = 0; i < core->peers; i++) {
        core->peer[i].leaves_with = 0;
    }
    if (!committed) {
        return;
    }
    for (int i = 0; i < core->peers; i++) {
        struct peer *peer = &core->peer[i];
        peer->lead.left = false; /* this was about its old reserves */
        if (peer->holds && peer->lead.state == PEER_GONE) {
            /* It has promised to hold at most its new base share. But that can be more than its
             * reserve, until it has drained. */
            peer->lead.state = PEER_LOST;
            peer->lead.ended = now;
        } else if (peer->holds != (peer->lead.state != PEER_NONE)) {
            /* A new member has its reserve, and joins. */
            peer->lead.state = peer->holds ? PEER_GONE : PEER_NONE;
            peer->lead.ended = 0;
        }
    }
    core->lead.whole_due = 0;
    schedule_broadcast_at(core, now);
}

/* ---- what is due ---- */

/* Accounts change slowly with time, so check only a part of them. Each is checked once a second. */
static void check_next_batch_of_accounts(struct core *core, uint64_t now) {
    uint64_t count = core_later(core->lead.accounts / (1000 / FULL_PASS_MS) + 1, SLICE_ACCOUNTS);

    if (core->lead.slice == 0 || core->lead.slice > core->lead.accounts) {
        core->lead.slice = core->lead.accounts;
    }
    for (; core->lead.slice > 0 && count > 0; count--) {
        /* This can drop the account and move the last one here, so the loop runs backwards. */
        divide_slots_among_members(core, now, &core->lead.account[--core->lead.slice]);
    }
}

static void check_dirty_accounts(struct core *core, uint64_t now) {
    for (uint32_t i = core->lead.accounts; core->lead.dirty && i-- > 0;) {
        struct account *account = &core->lead.account[i];
        if (account->dirty) {
            account->dirty = false;
            divide_slots_among_members(core, now, account);
        }
    }
    core->lead.dirty = false;
}

void coordinator_run(struct core *core, uint64_t now) {
    if (core_is_coordinator(core, now) && now >= core->lead.full_due) {
        core->lead.full_due = now + FULL_PASS_MS;
        expire_silent_members(core, now);
        step_down_for_better_peer(core, now);
        if (!core->lead.leading) {
            return;
        }
        config_note_raise_before_commit(
            core, now, peers_allow_raise_before_commit(core, now) ? core->pending.digest : 0);
        if (may_commit_pending_config(core) && core->member.applying == 0 &&
            !commit_awaits_dead_members_usage(core, now)) {
            commit_pending_config(core, now);
        }
        check_next_batch_of_accounts(core, now);
    }
    if (core_is_coordinator(core, now)) {
        check_dirty_accounts(core, now);
    }
}

uint64_t coordinator_next_deadline(const struct core *core) {
    uint64_t publish = core_later(core->lead.publish_due, core->lead.publish_next);
    return core_earlier(publish, core_earlier(core->lead.lease_end, core->lead.full_due));
}
