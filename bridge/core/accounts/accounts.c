/* SPDX-License-Identifier: MIT */
/*
 * The coordinator's accounts, one for each contended counter.
 *
 * An account has an upper bound on what each known member holds (`outstanding`), and one on what
 * all unknown members hold together (`unaccounted`). A member is *unknown* until it has joined
 * this coordinator. The coordinator grants only what the limit leaves after both bounds.
 * Accounts live in memory, and end with the leadership. So a new coordinator treats the whole limit
 * as taken until the members have joined.
 *
 * The *entry* of a member has four numbers of slots:
 *
 *     share        the newest grant
 *     outstanding  the most that it can hold; above a lowered share until the slots have drained
 *     held         the most that it can hold while it keeps its proposal and its session. Only
 *                  this counts against a lower limit that is pending, or against a throttle
 *     in_use       its usage as it last reported it, which is no bound
 *
 * A silent member is first *lost*: its session has expired. Later it is *gone*: it can hold only
 * its *reserve*, the small share that needs no session. What it has sent under a rate limit
 * counts for one more window.
 *
 * unaccounted.c has the invariant of the two bounds, and grant_limit.c the limit that is divided.
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "base/macros.h"
#include "bridge/core/internal.h"

void account_mark_dirty(struct core *core, struct account *account) {
    account->dirty = true;
    core->lead.dirty = true;
}

/* ---- members without a session ---- */

/* Rule 39: a member without a session will regain its whole reserve without asking, so borrowers
 * must return it in time. Rules 45 and 50: that includes its reserve under a higher or a lower
 * limit that is not committed yet. */
void account_reclaim_lent_reserve(struct core *core, struct account *account,
                                  const struct peer *peer) {
    struct account_entry *entry = account_entry(core, account, peer);
    int32_t reserve = account_reserve(core, account, peer);
    uint64_t return_due = peer->lead.contact + (uint64_t)LENT_SESSIONS * core->timers.session;

    if (limit_rises_before_commit(core, account->counter)) {
        reserve = core_max(reserve, limit_reserve_of_member(core, account->counter, peer->hash,
                                                            /* pending = */ true));
    }

    const bool reserve_is_lent = entry->peer != NULL && entry->outstanding < reserve;
    if (reserve_is_lent) {
        entry->outstanding = reserve;
        account->excess_is_expected = true;
    }

    /* The entry does not show what is lent of a lower limit, so that always gets a deadline. */
    if (reserve_is_lent || account_has_lower_grant_limit(account)) {
        account->recall_due = core_earlier(account->recall_due, return_due);
        account_mark_dirty(core, account);
    }
}

void accounts_shrink_unaccounted(struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        account_lower_unaccounted(core, now, &core->lead.account[i]);
        account_mark_dirty(core, &core->lead.account[i]);
    }
}

/* Rule 41: what a member has sent under a rate limit counts for one window after it is gone. */
void account_reduce_to_reserve(const struct core *core, uint64_t now, const struct account *account,
                               const struct peer *peer) {
    struct account_entry *entry = account_entry(core, account, peer);
    uint64_t counts_until = peer->lead.drains_from + local_drain_timeout_ms(core, account->counter);

    entry->usage_still_counts = local_window_ms(account->counter) != 0 && now <= counts_until;
    if (!entry->usage_still_counts) {
        entry->outstanding = core_min(entry->outstanding, entry->reserve);
        if (account->counter->usage_stored) {
            entry->in_use = 0;
        }
    }

    entry->share = entry->outstanding;
    entry->held = 0;
}

void account_expire_usage(struct core *core, uint64_t now, struct account *account) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].lead.state == PEER_GONE && account->entry[i].usage_still_counts) {
            account_reduce_to_reserve(core, now, account, &core->peer[i]);
        }
    }

    if (account->unaccounted > 0 && local_window_ms(account->counter) != 0) {
        account_lower_unaccounted(core, now, account);
    }
}

/* ---- the life of an account ---- */

/* Return true if a member that has reported nothing about this counter can have its base share in
 * use. Otherwise it has at most its reserve. Rule 60: that a member has left proves nothing if its
 * last join has omitted quotas. */
static bool was_at_base_share(const struct core *core, uint64_t now, const struct counter *counter,
                              const struct peer *peer) {
    const bool left_at_reserve = peer->lead.left && !partial_list_may_omit_counter(peer, counter);

    if (peer->lead.state != PEER_GONE) {
        return peer->lead.state == PEER_LIVE || (peer->lead.state == PEER_LOST && !left_at_reserve);
    }

    /* Rule 41: the events of a member that is gone count for one more window. */
    if (local_window_ms(counter) == 0 || peer->lead.drains_from == 0 || left_at_reserve) {
        return false;
    }
    return now <= peer->lead.drains_from + local_drain_timeout_ms(core, counter);
}

/* Rule 42: return the part of its share of a rate limit that a member has certainly not lent to
 * others lately. A host that has rebooted does not know what it had lent, so its part is 0. */
static int32_t rate_share_not_lent_out(const struct counter *counter,
                                       const struct account_entry *entry) {
    const struct coordinator_view *lead = &entry->peer->lead;

    if (counter->usage_stored && lead->grants_only) {
        return 0;
    }
    if (lead->joined == CORE_JOIN_VALID) {
        return entry->base_share;
    }
    return lead->joined == CORE_JOIN_EXPIRED ? entry->reserve : 0;
}

/* Fill the entry of a known member that has reported nothing about this counter.
 * @return the slots that are certainly its own, and so leave `unaccounted` (rule 13) */
static int32_t assume_share_of_unreported_member(const struct core *core, uint64_t now,
                                                 const struct counter *counter,
                                                 struct account_entry *entry) {
    const bool at_base_share = was_at_base_share(core, now, counter, entry->peer);

    entry->usage_still_counts = at_base_share && entry->peer->lead.state == PEER_GONE;
    entry->share = at_base_share ? entry->base_share : entry->reserve;
    entry->outstanding = entry->share;
    entry->wants = entry->outstanding; /* until it reports, keep what it may use */
    entry->priority_wants = 0;

    /* Unknown members may have the slots that this member's proposal has freed, or its reserve if
     * it has no session. */
    int32_t accounted = 0;
    if (at_base_share && entry->peer->lead.proposed == 0) {
        accounted = entry->outstanding;
    }
    if (local_window_ms(counter) != 0 && account_may_miss_usage(core, now, counter)) {
        accounted = core_min(rate_share_not_lent_out(counter, entry), accounted);
    }
    return accounted;
}

/* Fill the entry of a member that holds shares, in a new account. Subtract from `unaccounted` the
 * slots that are certainly its own. */
static void fill_entry_of_holder(const struct core *core, uint64_t now,
                                 const struct account *account, const struct counter *counter,
                                 const struct peer *peer, struct account_entry *entry,
                                 int64_t *unaccounted) {
    entry->base_share =
        limit_base_share_of_member(core, counter, peer->hash, /* pending = */ false);
    entry->reserve = limit_reserve_of_member(core, counter, peer->hash, /* pending = */ false);
    entry->peer = peer_is_unknown_to_coordinator(peer) ? NULL : peer;
    if (entry->peer != NULL) {
        *unaccounted -= assume_share_of_unreported_member(core, now, counter, entry);
    }
    entry->held = core_min(entry->outstanding, account_base_share(core, account, peer));
}

/* This cannot fail, because there is room for an account of each key. */
struct account *account_find_or_create(struct core *core, uint64_t now, uint32_t key) {
    struct counter *counter = &core->counter[key];

    if (counter->account != NULL) {
        return counter->account;
    }

    /* Rule 13: begin with the whole limit as taken, and subtract what known members hold. */
    const int32_t grant_limit = account_next_grant_limit(core, counter);
    int64_t unaccounted = core_max(grant_limit, counter->limit.slots);

    struct account *account = &core->lead.account[core->lead.accounts++];
    counter->account = account;
    *account = (struct account){.counter = counter,
                                .entry = &core->lead.entry[(size_t)key * CORE_MEMBERS_MAX],
                                .grant_limit = grant_limit,
                                .calm_since = CORE_NEVER,
                                .priority_only_since = now,
                                .recall_due = CORE_NEVER};
    schedule_broadcast_at(core, AT_ONCE); /* `ask_due` is 0, so ask for records at once */

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        struct account_entry *entry = &account->entry[i];

        *entry = (struct account_entry){.confirmed = true,
                                        .pending_cap = NO_CAP,
                                        .limit = LIMIT_UNREPORTED,
                                        .resend_due = CORE_NEVER};
        if (peer->lead.state != PEER_NONE) {
            fill_entry_of_holder(core, now, account, counter, peer, entry, &unaccounted);
        }
    }

    account->unaccounted = (int32_t)MAX(unaccounted, 0);
    account_lower_unaccounted(core, now, account);
    account_mark_dirty(core, account);
    return account;
}

/* The last account moves into the gap, so pointers to it become invalid. */
void account_drop(struct core *core, struct account *account) {
    struct account *last = &core->lead.account[--core->lead.accounts];

    /* If `account` is the last one, both lines set the same pointer, and NULL must win. */
    last->counter->account = account;
    account->counter->account = NULL;
    *account = *last;
}

void coordinator_step_down(struct core *core) {
    while (core->lead.accounts > 0) {
        account_drop(core, &core->lead.account[core->lead.accounts - 1]);
    }
    core->lead.leading = false;
}
