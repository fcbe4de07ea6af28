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
 * While a member is down, no configuration can be committed, but shares can already be parts of
 * a pending limit. That limit is then the account's *grant limit*.
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "base/macros.h"
#include "bridge/core/internal.h"

/* ---- what is known of the members ---- */

bool coordinator_knows_all_members(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].lead.state == PEER_UNKNOWN) {
            return false;
        }
    }
    return true;
}

/* ---- higher limits that are used before their commit ---- */

bool limit_rises_before_commit(const struct core *core, const struct counter *counter) {
    return core->persistent.raised != 0 && core->persistent.raised == core->pending.digest &&
           local_limit_rises(core, counter) && !local_limit_changes(core, counter);
}

bool core_uses_pending_higher_limit(const struct core *core) {
    for (uint32_t key = 0; key < core->keys; key++) {
        const struct counter *counter = &core->counter[key];
        if (counter->defined && limit_rises_before_commit(core, counter)) {
            return true;
        }
    }
    return false;
}

/* ---- the grant limit: the limit of which shares are a part ----
 *
 * A grant limit is of one of three kinds:
 *
 *     committed  GRANT_LIMIT_COMMITTED, or equal to the limit just after the commit of a raise
 *     higher     a raise is allocated before its commit (rule 47)
 *     lower      members lend each other their shares of a pending lower limit (rule 50)
 *
 * It begins as account_next_grant_limit(), the *next limit*, and follows that in each division:
 *
 *     from       to            when
 *     any        a higher one  at once; also if a join reveals it. The increase is `unaccounted`
 *     higher     next limit    the members hold no more than the next limit allows
 *     lower      next limit    no member can have borrowed slots any more
 *     committed  next limit    at once
 */

/* Rule 50: return true if the members can lend each other their shares of a lower limit, which
 * requires that all live members have proposed it. */
static bool lends_under_lower_limit(const struct core *core, const struct counter *counter) {
    if (!local_limit_drops_while_members_absent(core, counter)) {
        return false;
    }

    for (int i = 0; i < core->peers; i++) {
        const struct coordinator_view *lead = &core->peer[i].lead;
        if (lead->state == PEER_LIVE && lead->proposed != core->pending.digest) {
            return false;
        }
    }
    return true;
}

/* Rules 47 and 50: a share that is a part of the pending limit, not of the committed one, must name
 * that limit. */
int32_t account_next_grant_limit(const struct core *core, const struct counter *counter) {
    if (lends_under_lower_limit(core, counter) || limit_rises_before_commit(core, counter)) {
        return counter->pending.slots;
    }
    return GRANT_LIMIT_COMMITTED;
}

int32_t account_base_share(const struct core *core, const struct account *account,
                           const struct peer *peer) {
    const struct counter *counter = account->counter;
    const int32_t base_share = account_entry(core, account, peer)->base_share;

    if (!local_limit_drops_while_members_absent(core, counter)) {
        return base_share;
    }

    const int32_t lower_base_share =
        base_share_of(&core->slots.present, peer->hash, counter->hash, counter->pending.slots);
    return core_min(base_share, lower_base_share);
}

/* Rule 50: the shares must also fit a lower grant limit, so they are summed up a second time.
 * Members without a session count with their new reserves, and absent ones with nothing. Unknown
 * members count with their new base shares, and `unaccounted` covers what they have borrowed. */
int64_t account_free_slots_under_lower_limit(const struct core *core,
                                             const struct account *account) {
    if (!account_has_lower_grant_limit(account)) {
        return NO_CAP;
    }

    int64_t free_slots = account->grant_limit;
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        const int32_t held = account->entry[i].held;

        if (peer->lead.state == PEER_UNKNOWN) {
            free_slots -= account_base_share(core, account, peer);
        } else if (peer->lead.state == PEER_LIVE && peer->lead.reported) {
            free_slots -= held;
        } else if (!peer->absent) {
            const int32_t reserve =
                base_reserve_of(&core->slots.present, peer->hash, account->grant_limit);
            free_slots -= core_max(held, reserve);
        }
    }
    return free_slots;
}

/* Rule 47: an earlier coordinator may have granted all of a higher limit, so the increase counts as
 * taken. */
void account_raise_grant_limit(struct account *account, int32_t max_slots) {
    const int32_t covered = core_max(account->grant_limit, account->counter->limit.slots);

    if (max_slots > covered) {
        account->unaccounted += max_slots - covered;
        account->grant_limit = max_slots;
    }
}

/* Return true if the member may join the next coordinator in a session. */
static bool may_have_session(const struct core *core, uint64_t now,
                             const struct coordinator_view *lead) {
    const bool is_unknown = lead->state == PEER_UNKNOWN && !lead->was_gone;
    const bool is_lost = lead->state == PEER_LOST && !lead->left;

    if (!is_unknown && !is_lost && lead->state != PEER_LIVE) {
        return false;
    }

    const uint64_t last_renewal = core_later(lead->last_ack, core->lead.since);
    return now <= last_renewal + core_add_clock_drift(core->timers.session);
}

/* Rule 47: return true if each member that can have a session has stored the grant limit, so that
 * any of them can tell the next coordinator. */
static bool all_stored_grant_limit(const struct core *core, uint64_t now,
                                   const struct account *account) {
    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        const bool has_stored = entry->confirmed && entry->grant_limit == account->grant_limit;
        if (!has_stored && may_have_session(core, now, &core->peer[i].lead)) {
            return false;
        }
    }
    return true;
}

void account_assign_grant_number(struct core *core, const struct account *account,
                                 struct account_entry *entry) {
    /* Rule 47: the number encodes the grant limit. See limit_encoded_in_grant_number(). */
    core->lead.grant_sequence += GRANT_NUMBER_STEP;
    entry->grant = core->lead.grant_sequence - (uint64_t)account->grant_limit;

    if (entry->grant_limit != account->grant_limit) {
        entry->pending_cap = NO_CAP;
    }
    entry->grant_limit = account->grant_limit;
    entry->held = core_max(entry->held, entry->share);
    entry->confirmed = false;
}

/* Rule 44: parts of a rate limit change hands when a node starts or stops holding shares. */
bool rate_shares_will_change(const struct core *core, const struct counter *counter) {
    return local_window_ms(counter) != 0 && local_limit_changes(core, counter);
}

/* Rule 45: return what a member can hold once it learns that a higher limit was committed. Without
 * a session, it gets its new reserve. With one, it gets its new base share, unless it has stored a
 * share that was granted after its proposal: the commit leaves such a share as it is. */
int32_t account_min_share_after_raise(const struct core *core, const struct account *account,
                                      const struct account_entry *entry) {
    uint64_t member = entry->peer->hash;
    int32_t share_at_commit = 0;

    if (entry->peer->lead.state != PEER_LIVE) {
        share_at_commit =
            limit_reserve_of_member(core, account->counter, member, /* pending = */ true);
    } else if (!entry->share_stored) {
        share_at_commit =
            limit_base_share_of_member(core, account->counter, member, /* pending = */ true);
    }
    return core_max(entry->outstanding, share_at_commit);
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

bool member_will_only_observe(const struct counter *counter, const struct peer *peer) {
    return counter->pending.observed && peer->pending_holds;
}

/* Rule 35: a limit is enforced until the commit, so a promised configuration that only observes it
 * does not lower the reserve. */
int32_t account_reserve(const struct core *core, const struct account *account,
                        const struct peer *peer) {
    const int32_t reserve = account_entry(core, account, peer)->reserve;
    const bool has_promised = peer->lead.ready != 0 && peer->lead.ready == core->pending.epoch &&
                              peer->lead.ready_digest == core->pending.digest;

    if (!has_promised || !local_limit_changes(core, account->counter)) {
        return reserve;
    }
    if (member_will_only_observe(account->counter, peer)) {
        return reserve;
    }
    return core_min(
        reserve, limit_reserve_of_member(core, account->counter, peer->hash, /* pending = */ true));
}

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

/* ---- `unaccounted`: the bound on all that no entry of an account has ----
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
 * It falls in two places. A join moves that member's slots to its entry (coordinator/joins.c), and
 * account_lower_unaccounted() cuts it to what missing members can still have. For a rate limit,
 * that must wait while it may stand for unreported events. These predicates decide that:
 *
 *     usage_may_predate_segment()  a member: can it have forgotten its own events?
 *     account_may_miss_usage()     the time: can events from before the election still count?
 *     entry_may_lack_usage()       a member: can it have events that it has not reported here?
 *     must_keep_unaccounted()      the conclusion for one account, from the time and all members
 */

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
 * @param note_suffices  the inherited offline note bounds the usage of the members that it covers
 */
static bool entry_may_lack_usage(const struct core *core, uint64_t now,
                                 const struct account *account, const struct counter *counter,
                                 const struct peer *peer, bool note_suffices) {
    const bool is_bounded_by_note =
        note_suffices && counter->usage_stored && offline_note_covers_member(core, peer);

    if (!is_bounded_by_note && history_is_unknown(now, counter, peer)) {
        return true;
    }
    if (!peer->holds || !member_has_unlisted_quotas(core, peer)) {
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

    const bool limit_rises = limit_rises_before_commit(core, counter);
    const bool earlier_usage_counts = limit_rises ? window_precedes_election(core, now, counter)
                                                  : account_may_miss_usage(core, now, counter);
    if (!earlier_usage_counts) {
        return false;
    }

    /* Rule 45: unless an offline note includes the reports of its members, it can lack what they
     * sent before a limit was lowered. That matters for a raise, as long as such mail counts. */
    const bool note_suffices = !limit_rises || core->quota.inherited.reported ||
                               offline_usage_has_expired(core, now, counter);
    for (int i = 0; i < core->peers; i++) {
        if (entry_may_lack_usage(core, now, account, counter, &core->peer[i], note_suffices)) {
            return true;
        }
    }
    return false;
}

/* Rule 48: return true if the account has a higher grant limit, and no unknown member can have a
 * part of it, because all of them were gone before this leadership. */
static bool all_unknown_members_are_gone(const struct core *core, const struct account *account) {
    if (!account_has_higher_grant_limit(account)) {
        return false;
    }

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
static void account_lower_unaccounted(const struct core *core, uint64_t now,
                                      struct account *account) {
    const bool awaits_members =
        !coordinator_knows_all_members(core) && !all_unknown_members_are_gone(core, account);
    if (awaits_members || must_keep_unaccounted(core, now, account)) {
        return;
    }

    settle_unaccounted(account, most_held_by_missing_members(core, now, account));
}

void accounts_shrink_unaccounted(struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        account_lower_unaccounted(core, now, &core->lead.account[i]);
        account_mark_dirty(core, &core->lead.account[i]);
    }
}

/* Rule 50: return true if a member can have more than its base share of the lower grant limit, as a
 * loan. */
static bool members_may_have_borrowed_slots(const struct core *core,
                                            const struct account *account) {
    if (!local_limit_drops_while_members_absent(core, account->counter) ||
        account->grant_limit != account->counter->pending.slots) {
        return false;
    }

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->lead.proposed == core->pending.digest &&
            account->entry[i].held > account_base_share(core, account, peer)) {
            return true;
        }
    }
    return false;
}

enum grant_limit_step {
    GRANT_LIMIT_RISES,   /* to a next limit above both itself and the committed limit */
    GRANT_LIMIT_FOLLOWS, /* it becomes the next limit, which allows no more than before or than the
                            committed one */
    GRANT_LIMIT_WAITS,   /* it stays higher, until the members fit the next limit (rule 47) */
};

static enum grant_limit_step choose_grant_limit_step(const struct account *account,
                                                     int32_t committed_limit, int32_t next_limit,
                                                     bool fits_next_limit) {
    if (next_limit > core_max(account->grant_limit, committed_limit)) {
        return GRANT_LIMIT_RISES;
    }

    const bool is_higher = account->grant_limit > committed_limit;
    if (is_higher && !fits_next_limit) {
        return GRANT_LIMIT_WAITS;
    }
    return GRANT_LIMIT_FOLLOWS;
}

/* Rule 50: a lower grant limit stays until the borrowed slots are back. */
static int32_t next_limit_after_loans(const struct core *core, const struct account *account) {
    if (members_may_have_borrowed_slots(core, account)) {
        return account->grant_limit;
    }
    return account_next_grant_limit(core, account->counter);
}

static void move_grant_limit(const struct core *core, uint64_t now, struct account *account,
                             int32_t committed_limit, bool fits_next_limit) {
    const int32_t next_limit = next_limit_after_loans(core, account);
    const enum grant_limit_step step =
        choose_grant_limit_step(account, committed_limit, next_limit, fits_next_limit);

    if (step == GRANT_LIMIT_RISES) {
        account_raise_grant_limit(account, next_limit);
        account_lower_unaccounted(core, now, account);
    } else if (step == GRANT_LIMIT_FOLLOWS) {
        account->grant_limit = next_limit;
    }
}

/* Rule 47: `announced` is the grant limit that all members with a session know of, and only slots
 * up to it are granted. It falls with the grant limit at once, but rises only when all have stored
 * the higher one. */
static void update_announced_limit(const struct core *core, uint64_t now, struct account *account) {
    if (account->announced >= account->grant_limit || all_stored_grant_limit(core, now, account)) {
        account->announced = account->grant_limit;
    }
}

/* Bring the grant limit up to date, and the two things that follow from it: `announced`, and
 * `raised_at`, the last time at which any higher limit was in use before its commit.
 * @param fits_next_limit  the account has a grant limit, and account_free_slots() is not negative
 */
void account_set_grant_limit(struct core *core, uint64_t now, struct account *account,
                             bool fits_next_limit) {
    const int32_t committed_limit = account->counter->limit.slots;

    move_grant_limit(core, now, account, committed_limit, fits_next_limit);
    update_announced_limit(core, now, account);
    if (account->grant_limit > committed_limit) {
        core->change.raised_at = now;
    }
}

/* Return the part of `unaccounted` that stands for an unknown member which has sent nothing. */
static int32_t slots_of_idle_unknown_member(const struct core *core, const struct peer *peer,
                                            const struct account_entry *entry) {
    const bool at_reserve = offline_note_covers_member(core, peer) &&
                            (core->quota.inherited.at_base_share & peer->bit) == 0;

    return at_reserve ? entry->reserve : entry->base_share;
}

/* Return what members without a session are known to have sent of a quota. The usage of unknown
 * members is only in `unaccounted`, which also has their unused shares. So that bound shows that
 * they have sent mail only if it exceeds those shares, and then all of it counts. */
static int64_t usage_of_missing_members(const struct core *core, const struct account *account) {
    int64_t sent = 0;
    int64_t held_if_idle = 0;
    bool any_unknown = false;

    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        const struct peer *peer = &core->peer[i];

        if (peer_is_unknown_to_coordinator(peer)) {
            held_if_idle += slots_of_idle_unknown_member(core, peer, entry);
            any_unknown = true;
        } else if (peer->lead.state == PEER_LOST || peer->lead.state == PEER_GONE) {
            /* A member that waits for its admission counts as gone, too. */
            sent += entry->in_use;
        }
    }

    if (any_unknown && account->unaccounted > held_if_idle) {
        sent += account->unaccounted;
    }
    return sent;
}

/* Rule 20: the members with a session stay within a throttled limit. Rule 61: of a lower quota that
 * waits for its commit, they get only what the missing members have left. */
int32_t account_max_for_live_members(const struct core *core, const struct account *account) {
    const struct counter *counter = account->counter;
    const int32_t throttle =
        counter->throttle != COUNT_NONE ? decode_optional_count(counter->throttle) : NO_CAP;

    const bool lower_quota_is_pending = counter->usage_stored && !counter->pending.observed &&
                                        counter->pending.slots < counter->limit.slots;
    if (!lower_quota_is_pending) {
        return throttle;
    }

    const int64_t sent = usage_of_missing_members(core, account);
    if (sent <= 0) {
        return throttle;
    }

    const int64_t remaining = sent < counter->pending.slots ? counter->pending.slots - sent : 0;
    return core_min(throttle, (int32_t)remaining);
}

/* Rule 41: what a member has sent under a rate limit counts for one window after it is gone. */
void account_reduce_to_reserve(const struct core *core, uint64_t now, const struct account *account,
                               const struct peer *peer) {
    struct account_entry *entry = account_entry(core, account, peer);
    uint64_t counts_until = peer->lead.ended + local_drain_timeout_ms(core, account->counter);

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

/* ---- accounts: contended counters ---- */

void account_mark_dirty(struct core *core, struct account *account) {
    account->dirty = true;
    core->lead.dirty = true;
}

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
    if (local_window_ms(counter) == 0 || peer->lead.ended == 0 || left_at_reserve) {
        return false;
    }
    return now <= peer->lead.ended + local_drain_timeout_ms(core, counter);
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
