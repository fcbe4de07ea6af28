/* SPDX-License-Identifier: MIT */
/*
 * The periodic work of the coordinator, from the start of its leadership until it steps down.
 * Every PASS_MS, coordinator_run() does the following:
 * - It writes off silent members. A LIVE member becomes LOST when its session expires, and GONE
 *   when its connections above its reserve must have ended. A member that has not joined this
 *   coordinator is UNKNOWN, and after a similar wait UNKNOWN_GONE.
 * - It steps down if another member is better suited to lead.
 * - It commits the pending configuration if all members are ready, and adapts the accounts.
 * - It divides the slots of a batch of accounts (accounts/allocate.c).
 *
 * Accounts that an event has made dirty are divided at once. "Rule N" refers to
 * docs/internals/protocol-rules.md.
 */
#include "bridge/core/internal.h"

enum {
    /* A coordinator steps down for another member at most once in so many session times. */
    GIVE_WAY_SESSIONS = 5,
    PASSES_PER_SECOND = 1000 / PASS_MS,
};

/* A time that never comes, and to which a duration can still be added without overflow. */
#define FAR_FUTURE (UINT64_MAX / 2)

/* ---- leadership ---- */

/* Rules 9 and 13: a leadership begins with empty accounts, and with all members unknown. Rule 45:
 * `persistent.raised` stays, so that higher limits remain in use under the new coordinator. */
void coordinator_assume_leadership(struct core *core, uint64_t now) {
    core->lead.leading = true;
    core->election.last_without_better_peer = now;
    core->lead.since = now;

    core->quota.usage_known = false;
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
        /* Until a heartbeat reports its age, each member's segment counts as young (rule 42). */
        peer->lead = (struct coordinator_view){.state = peer->holds ? PEER_UNKNOWN : PEER_NONE,
                                               .created = FAR_FUTURE};
    }

    core->lead.pass_due = now;
    core->lead.broadcast_next = 0;
    core->lead.whole_due = AT_ONCE;
    core->lead.broadcast_due = AT_ONCE;
    core->stats.takeovers++;
    schedule_heartbeat_soon(core, now);
}

/* Return true if another member could lead the change to the pending configuration, because it
 * belongs to both configurations and has proposed the same. */
static bool can_lead_pending_change(const struct core *core, uint64_t now,
                                    const struct peer *peer) {
    if (peer->hash == core->self || !peer->committed || !peer->pending) {
        return false;
    }
    return peer->last.proposed == core->pending.digest && core_in_contact(core, now, peer);
}

/* Rules 26, 45 and 49: step down in favour of another member in three cases: the pending
 * configuration removes this node and keeps that member; that member has the proposal of the
 * majority; or it reaches more members. */
static void step_down_for_better_peer(struct core *core, uint64_t now) {
    if (!peers_have_better_connected(core, now) && !peers_outvote_own_proposal(core, now)) {
        core->election.last_without_better_peer = now;
    }
    if (now < core->election.give_way_due) {
        return;
    }

    /* The other member must have been better for a whole session. */
    bool has_successor = now > core->election.last_without_better_peer + core->timers.session;
    for (int i = 0; config_pending_removes(core, core->self) && i < core->peers; i++) {
        if (!has_successor) {
            has_successor = can_lead_pending_change(core, now, &core->peer[i]);
        }
    }
    if (!has_successor) {
        return;
    }

    /* If no other member can lead, this one leads again for a while. */
    core->election.give_way_due = now + GIVE_WAY_SESSIONS * (uint64_t)core->timers.session;
    core->election.coordinator_received = now;
    coordinator_step_down(core);
}

/* ---- members without contact ---- */

/* Rule 16: the member's session has expired, but its connections may still be open. */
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

/* Rule 16: a session expires if no heartbeat was acknowledged for its length. It also counts as
 * expired if the member has not reported having it for twice as long, because others must then
 * return what it has lent. */
static bool session_has_expired(const struct core *core, uint64_t now, const struct peer *peer) {
    if (now > peer->lead.last_ack + core_add_clock_drift(core->timers.session)) {
        return true;
    }
    return peer->lead.reported && now > peer->lead.contact + 2 * (uint64_t)core->timers.session;
}

/* Rule 16: the member's connections above its reserve must have ended by now. */
static void mark_member_gone(struct core *core, uint64_t now, struct peer *peer) {
    peer->lead.state = PEER_GONE;

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        struct account *account = &core->lead.account[i];
        struct account_entry *entry = account_entry(core, account, peer);

        account_reclaim_lent_reserve(core, account, peer);
        account_reduce_to_reserve(core, now, account, peer);
        entry->confirmed = true;
        entry->priority_wants = 0;
        entry->wants = 0;
        account_mark_dirty(core, account);
    }
}

/* Write off silent members step by step, or at once if an operator has declared them dead. */
static void expire_silent_members(struct core *core, uint64_t now) {
    bool unknown_member_is_gone = false;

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
        uint64_t wait_ms = core->lead.minority ? core_reserve_recovery_ms(&core->timers)
                                               : core_drain_timeout_ms(core);
        if (peer->lead.state == PEER_UNKNOWN &&
            (now > core->lead.since + wait_ms || peer->vouched_dead)) {
            peer->lead.state = PEER_UNKNOWN_GONE;
            unknown_member_is_gone = true;
        }
    }

    if (unknown_member_is_gone) {
        accounts_shrink_unaccounted(core, now);
    }
}

/* ---- commit of a pending configuration ---- */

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

/* ---- what is due ---- */

/* Accounts change slowly with time, so check only a part of them. Each is checked once a second. */
static void check_next_batch_of_accounts(struct core *core, uint64_t now) {
    uint64_t remaining = core_max_u64(core->lead.accounts / PASSES_PER_SECOND + 1, BATCH_ACCOUNTS);

    if (core->lead.unchecked == 0 || core->lead.unchecked > core->lead.accounts) {
        core->lead.unchecked = core->lead.accounts;
    }

    /* A check can drop the account and move the last one into its place, so go backwards. */
    while (core->lead.unchecked > 0 && remaining > 0) {
        struct account *accounts = core->lead.account;
        core->lead.unchecked--;
        account_divide_slots(core, now, &accounts[core->lead.unchecked]);
        remaining--;
    }
}

static void check_dirty_accounts(struct core *core, uint64_t now) {
    for (uint32_t i = core->lead.accounts; core->lead.dirty && i-- > 0;) {
        struct account *account = &core->lead.account[i];
        if (account->dirty) {
            account->dirty = false;
            account_divide_slots(core, now, account);
        }
    }
    core->lead.dirty = false;
}

static void commit_if_ready(struct core *core, uint64_t now) {
    if (!may_commit_pending_config(core) || core->member.applying != 0) {
        return;
    }
    if (!quarantine_commit_awaits_inheritance(core, now)) {
        commit_pending_config(core, now);
    }
}

void coordinator_run(struct core *core, uint64_t now) {
    if (core_is_coordinator(core, now) && now >= core->lead.pass_due) {
        core->lead.pass_due = now + PASS_MS;
        expire_silent_members(core, now);
        step_down_for_better_peer(core, now);
        if (!core->lead.leading) {
            return;
        }

        const uint64_t raised_digest =
            peers_allow_raise_before_commit(core, now) ? core->pending.digest : 0;
        config_note_raise_before_commit(core, now, raised_digest);
        commit_if_ready(core, now);
        check_next_batch_of_accounts(core, now);
    }

    if (core_is_coordinator(core, now)) {
        check_dirty_accounts(core, now);
    }
}

uint64_t coordinator_next_deadline(const struct core *core) {
    uint64_t publish = core_later(core->lead.broadcast_due, core->lead.broadcast_next);

    return core_earlier(publish, core_earlier(core->lead.lease_end, core->lead.pass_due));
}
