/* SPDX-License-Identifier: MIT */
/*
 * Move the coordinator's accounts (accounts.c) to the pending configuration, just before that is
 * committed. coordinator/commit.c has checked that they fit it. A *holder* is a member that holds
 * shares. The part of a rate limit that a former holder had is *quarantined*: nobody may use it.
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
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "bridge/core/internal.h"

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
void accounts_carry_over_commit(struct core *core, uint64_t now) {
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
