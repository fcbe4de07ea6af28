/* SPDX-License-Identifier: MIT */
/* The coordinator's accounts, one for each contended counter. An account has an upper bound on what
 * each known member holds (`outstanding`), and one on what all unknown members hold together
 * (`unaccounted`). The coordinator grants only what the limit leaves after both. Accounts live in
 * memory, and end with the leadership. */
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

/* ---- `unaccounted`: what unknown members can hold ---- */

bool limit_rises_before_commit(const struct core *core, const struct counter *counter) {
    return core->persistent.raised != 0 && core->persistent.raised == core->pending.digest &&
           local_limit_rises(core, counter) && !local_limit_changes(core, counter);
}

bool core_uses_pending_higher_limit(const struct core *core) {
    bool raises = false;

    for (uint32_t key = 0; !raises && key < core->keys; key++) {
        raises = core->counter[key].defined && limit_rises_before_commit(core, &core->counter[key]);
    }
    return raises;
}

/* ---- the grant limit: the limit of which shares are a part ---- */

/* Rules 47, 50. */
int32_t account_next_grant_limit(const struct core *core, const struct counter *counter) {
    bool lowers = local_limit_drops_while_members_absent(core, counter);

    for (int i = 0; lowers && i < core->peers; i++) {
        const struct coordinator_view *lead = &core->peer[i].lead;
        lowers = lead->state != PEER_LIVE || lead->proposed == core->pending.digest;
    }
    return lowers || limit_rises_before_commit(core, counter) ? counter->pending.slots : 0;
}

int32_t account_base_share(const struct core *core, const struct account *account,
                           const struct peer *peer) {
    const struct counter *counter = account->counter;
    int32_t base_share = account_entry(core, account, peer)->base_share;

    if (!local_limit_drops_while_members_absent(core, counter)) {
        return base_share;
    }
    return core_min(base_share, base_share_of(&core->slots.present, peer->hash, counter->hash,
                                              counter->pending.slots));
}

/* Members without a session count with their new reserves, and absent ones with nothing. Unknown
 * members count with their new base shares, and `unaccounted` covers what they have borrowed. Rule
 * 50. */
int64_t free_slots_under_lower_limit(const struct core *core, const struct account *account) {
    int64_t left = account->grant_limit;

    if (!account_has_lower_grant_limit(account)) {
        return INT32_MAX;
    }
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        int32_t held = account->entry[i].held;
        if (peer->lead.state == PEER_UNKNOWN) {
            left -= account_base_share(core, account, peer);
        } else if (peer->lead.state == PEER_LIVE && peer->lead.reported) {
            left -= held;
        } else if (!peer->absent) {
            left -= core_max(
                held, base_reserve_of(&core->slots.present, peer->hash, account->grant_limit));
        }
    }
    return left;
}

/* Rule 47. */
void account_raise_grant_limit(struct account *account, int32_t most) {
    int32_t before = core_max(account->grant_limit, account->counter->limit.slots);

    if (most > before) {
        account->unaccounted += most - before;
        account->grant_limit = most;
    }
}

/* Return true if the member may join the next coordinator in a session. */
static bool may_have_session(const struct core *core, uint64_t now,
                             const struct coordinator_view *lead) {
    bool unknown = lead->state == PEER_UNKNOWN && !lead->was_gone;

    return (unknown || lead->state == PEER_LIVE || (lead->state == PEER_LOST && !lead->left)) &&
           now <= core_later(lead->last_ack, core->lead.since) +
                      core_add_clock_drift(core->timers.session);
}

/* Return true if each member that can have a session has stored the grant limit. Rule 47. */
static bool all_stored_grant_limit(const struct core *core, uint64_t now,
                                   const struct account *account) {
    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        if ((!entry->confirmed || entry->grant_limit != account->grant_limit) &&
            may_have_session(core, now, &core->peer[i].lead)) {
            return false;
        }
    }
    return true;
}

void account_assign_grant_number(struct core *core, const struct account *account,
                                 struct account_entry *entry) {
    core->lead.grant_sequence += GRANT_NUMBER_STEP;
    entry->grant = core->lead.grant_sequence - (uint64_t)account->grant_limit;
    entry->pending_cap =
        entry->grant_limit == account->grant_limit ? entry->pending_cap : INT32_MAX;
    entry->grant_limit = account->grant_limit;
    entry->held = core_max(entry->held, entry->share);
    entry->confirmed = false;
}

/* Rule 44. */
bool rate_shares_will_change(const struct core *core, const struct counter *counter) {
    return local_window_ms(counter) != 0 && local_limit_changes(core, counter);
}

int32_t min_share_after_raise(const struct core *core, const struct account *account,
                              const struct account_entry *entry) {
    uint64_t member = entry->peer->hash;
    int32_t least = 0;

    if (entry->peer->lead.state != PEER_LIVE) {
        least = member_reserve(core, account->counter, member, true);
    } else if (!entry->recorded) {
        least = member_base_share(core, account->counter, member, true);
    }
    return core_max(entry->outstanding, least);
}

int64_t sum_reserves_of_unknown_members(const struct core *core, const struct counter *counter,
                                        bool pending) {
    int64_t sum = 0;
    for (int i = 0; i < core->peers; i++) {
        if (peer_is_unknown_to_coordinator(&core->peer[i])) {
            sum += member_reserve(core, counter, core->peer[i].hash, pending);
        }
    }
    return sum;
}

bool member_will_only_observe(const struct counter *counter, const struct peer *peer) {
    return counter->pending.observed && peer->pending_holds;
}

/* Rule 35. */
int32_t account_reserve(const struct core *core, const struct account *account,
                        const struct peer *peer) {
    int32_t reserve = account_entry(core, account, peer)->reserve;
    bool promised = peer->lead.ready != 0 && peer->lead.ready == core->pending.epoch &&
                    peer->lead.ready_digest == core->pending.digest;

    if (!promised || !local_limit_changes(core, account->counter) ||
        member_will_only_observe(account->counter, peer)) {
        return reserve;
    }
    return core_min(reserve, member_reserve(core, account->counter, peer->hash, true));
}

/* Rules 39, 45, 50. */
void account_reclaim_lent_reserve(struct core *core, struct account *account,
                                  const struct peer *peer) {
    struct account_entry *entry = account_entry(core, account, peer);
    int32_t reserve = account_reserve(core, account, peer);
    uint64_t due = peer->lead.contact + (uint64_t)LENT_SESSIONS * core->timers.session;

    if (limit_rises_before_commit(core, account->counter)) {
        reserve = core_max(reserve, member_reserve(core, account->counter, peer->hash, true));
    }
    if (entry->peer != NULL && entry->outstanding < reserve) {
        entry->outstanding = reserve;
        account->too_much = true;
    } else if (!account_has_lower_grant_limit(account)) {
        return;
    }
    account->recall = core_earlier(account->recall, due);
    account_mark_dirty(core, account);
}

/* ---- rate limits: events count even if no member reports them ---- */

/* Rules 42, 57. */
bool usage_may_predate_segment(uint64_t now, const struct counter *counter,
                               const struct peer *peer) {
    uint32_t lingers = local_window_ms(counter);
    return lingers != 0 && now <= peer->lead.created + core_add_clock_drift(lingers) &&
           (!counter->usage_stored || peer->lead.lost_state);
}

/* Return true if events from before this leadership can still count. */
static bool window_precedes_election(const struct core *core, uint64_t now,
                                     const struct counter *counter) {
    uint64_t silent =
        core->lead.minority ? core_reserve_recovery_ms(&core->timers) : core_drain_timeout_ms(core);
    return now <= core->lead.since + silent + core_add_clock_drift(local_window_ms(counter));
}

/* Rule 42. */
bool account_may_miss_usage(const struct core *core, uint64_t now, const struct counter *counter) {
    if (counter->usage_stored && core->quota.starts_known) {
        return false;
    }
    return window_precedes_election(core, now, counter);
}

/* Return true if events of this rate limit can count that no member has reported in this
 * leadership. They are part of `unaccounted`. Rules 42, 44, 60. */
static bool usage_may_be_unreported(const struct core *core, uint64_t now,
                                    const struct account *account) {
    const struct counter *counter = account->counter;

    if (local_window_ms(counter) == 0) {
        return false;
    }
    if (quarantine_affects_counter(core, now, account)) {
        return true;
    }
    const bool raises = limit_rises_before_commit(core, counter);
    if (raises ? !window_precedes_election(core, now, counter)
               : !account_may_miss_usage(core, now, counter)) {
        return false;
    }
    /* Without their reports, an offline note can lack what its members sent before the limit was
     * lowered, as long as that counts. Rule 45. */
    const bool trusts_note =
        !raises || core->quota.inherited.reported || offline_usage_has_expired(core, now, counter);
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        bool noted = trusts_note && counter->usage_stored && offline_note_covers_member(core, peer);
        if (peer->lead.state != PEER_NONE && !noted &&
            (peer->lead.joined == CORE_JOIN_NO || usage_may_predate_segment(now, counter, peer))) {
            return true;
        }
        if (peer->holds && member_has_unlisted_quotas(core, peer) &&
            join_may_omit_counter(peer, counter) && account_lacks_record_of(core, account, peer)) {
            return true;
        }
    }
    return false;
}

/* Return true if no unknown member can have a part of a higher limit, because all were gone.
 * Rule 48. */
static bool all_unknown_members_are_gone(const struct core *core, const struct account *account) {
    bool only = account->grant_limit > account->counter->limit.slots;

    for (int i = 0; only && i < core->peers; i++) {
        only = core->peer[i].lead.state != PEER_UNKNOWN || core->peer[i].lead.was_gone;
    }
    return only;
}

/* Rule 13. */
static void lower_unaccounted_slots(const struct core *core, uint64_t now,
                                    struct account *account) {
    bool known = coordinator_knows_all_members(core) || all_unknown_members_are_gone(core, account);

    if (known && !usage_may_be_unreported(core, now, account)) {
        int64_t most = sum_reserves_of_unknown_members(core, account->counter, false);
        int32_t noted = offline_usage_bound(core, now, account);
        const struct counter *counter = account->counter;
        int32_t limit = core_max(counter->limit.slots, account_next_grant_limit(core, counter));
        most = (most > noted ? most : noted) + quarantine_usage_bound(core, now, counter, limit);
        account->unaccounted = account->unaccounted < most ? account->unaccounted : (int32_t)most;
        account->unaccounted_raised = 0;
    }
}

void accounts_shrink_unaccounted(struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        lower_unaccounted_slots(core, now, &core->lead.account[i]);
        account_mark_dirty(core, &core->lead.account[i]);
    }
}

/* Return true if a member can have more than its base share of the lower grant limit, as a loan.
 * Rule
 * 50. */
static bool members_may_have_borrowed_slots(const struct core *core,
                                            const struct account *account) {
    bool lowered = local_limit_drops_while_members_absent(core, account->counter) &&
                   account->grant_limit == account->counter->pending.slots;

    for (int i = 0; lowered && i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->lead.proposed == core->pending.digest &&
            account->entry[i].held > account_base_share(core, account, peer)) {
            return true;
        }
    }
    return false;
}

/* Rules 47, 50. */
void account_set_grant_limit(struct core *core, uint64_t now, struct account *account, bool fits) {
    int32_t limit = account->counter->limit.slots;
    int32_t next = members_may_have_borrowed_slots(core, account)
                       ? account->grant_limit
                       : account_next_grant_limit(core, account->counter);

    if (next > core_max(account->grant_limit, limit)) {
        account_raise_grant_limit(account, next);
        lower_unaccounted_slots(core, now, account);
    } else if (fits || account->grant_limit <= limit) {
        account->grant_limit = next;
    }
    if (account->announced >= account->grant_limit || all_stored_grant_limit(core, now, account)) {
        account->announced = account->grant_limit;
    }
    core->change.raised_at = account->grant_limit > limit ? now : core->change.raised_at;
}

/* Return what members without a session are known to have sent of a quota. Of those that have not
 * joined, `unaccounted` shows that if it is more than they would hold without having used any. */
static int64_t usage_of_missing_members(const struct core *core, const struct account *account) {
    int64_t sent = 0, if_idle = 0;
    bool unknown = false;

    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        const struct peer *peer = &core->peer[i];
        if (peer_is_unknown_to_coordinator(peer)) {
            const bool left = offline_note_covers_member(core, peer) &&
                              (core->quota.inherited.at_base_share & peer->bit) == 0;
            if_idle += left ? entry->reserve : entry->base_share;
            unknown = true;
        } else if (peer->lead.state == PEER_LOST || peer->lead.state == PEER_GONE) {
            sent += entry->in_use; /* a member that waits for its admission is gone, too */
        }
    }
    return sent + (unknown && account->unaccounted > if_idle ? account->unaccounted : 0);
}

/* Rules 20, 61. */
int32_t account_max_for_live_members(const struct core *core, const struct account *account) {
    const struct counter *counter = account->counter;
    const int32_t throttle = counter->lowered != 0 ? counter->lowered - 1 : INT32_MAX;

    if (!counter->usage_stored || counter->pending.observed ||
        counter->pending.slots >= counter->limit.slots) {
        return throttle;
    }
    const int64_t sent = usage_of_missing_members(core, account);
    const int64_t left = sent < counter->pending.slots ? counter->pending.slots - sent : 0;
    return sent > 0 ? core_min(throttle, (int32_t)left) : throttle;
}

/* Rule 41. */
void account_reduce_to_reserve(const struct core *core, uint64_t now, const struct account *account,
                               const struct peer *peer) {
    struct account_entry *entry = account_entry(core, account, peer);
    uint64_t until = peer->lead.ended + local_drain_timeout_ms(core, account->counter);

    entry->lingers = local_window_ms(account->counter) != 0 && now <= until;
    if (!entry->lingers) {
        entry->outstanding = core_min(entry->outstanding, entry->reserve);
        entry->in_use = account->counter->usage_stored ? 0 : entry->in_use;
    }
    entry->share = entry->outstanding;
    entry->held = 0;
}

void account_expire_usage(struct core *core, uint64_t now, struct account *account) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].lead.state == PEER_GONE && account->entry[i].lingers) {
            account_reduce_to_reserve(core, now, account, &core->peer[i]);
        }
    }
    if (account->unaccounted > 0 && local_window_ms(account->counter) != 0) {
        lower_unaccounted_slots(core, now, account);
    }
}

/* ---- accounts: contended counters ---- */

void account_mark_dirty(struct core *core, struct account *account) {
    account->dirty = true;
    core->lead.dirty = true;
}

/* The member has reported nothing about this counter. Can it have its base share in use? Otherwise
 * it has at most its reserve. Rules 41, 60. */
static bool was_at_base_share(const struct core *core, uint64_t now, const struct counter *counter,
                              const struct peer *peer) {
    const bool left = peer->lead.left && !join_may_omit_counter(peer, counter);

    if (peer->lead.state == PEER_GONE) { /* its events may still count */
        return local_window_ms(counter) != 0 && peer->lead.ended != 0 && !left &&
               now <= peer->lead.ended + local_drain_timeout_ms(core, counter);
    }
    return peer->lead.state == PEER_LIVE || (peer->lead.state == PEER_LOST && !left);
}

/* Return the part of a rate limit that nobody else has used lately, because the member knows what
 * it had lent. A host that has restarted does not know that. Rule 42. */
static int32_t rate_share_not_lent_out(const struct counter *counter,
                                       const struct account_entry *entry) {
    const bool forgot = counter->usage_stored && entry->peer->lead.grants_only;
    enum core_join joined = forgot ? CORE_JOIN_FRESH : entry->peer->lead.joined;

    return joined == CORE_JOIN_VALID     ? entry->base_share
           : joined == CORE_JOIN_EXPIRED ? entry->reserve
                                         : 0;
}

/* Count a member that has reported nothing about this counter, like all others.
 * @return the slots that are not part of `unaccounted` Rule 13. */
static int32_t assume_share_of_unreported_member(const struct core *core, uint64_t now,
                                                 const struct counter *counter,
                                                 struct account_entry *entry) {
    bool base_share = was_at_base_share(core, now, counter, entry->peer);

    entry->lingers = base_share && entry->peer->lead.state == PEER_GONE;
    entry->outstanding = entry->share = base_share ? entry->base_share : entry->reserve;
    entry->wants = entry->outstanding; /* until it reports, keep what it may use */
    entry->first = 0;
    /* Unknown members may have what a proposal has lowered, and a reserve without a session. */
    int32_t known = base_share && entry->peer->lead.proposed == 0 ? entry->outstanding : 0;
    bool new = local_window_ms(counter) != 0 && account_may_miss_usage(core, now, counter);
    return new ? core_min(rate_share_not_lent_out(counter, entry), known) : known;
}

struct account *account_find_or_create(struct core *core, uint64_t now, uint32_t key) {
    struct counter *counter = &core->counter[key];

    if (counter->account != NULL) {
        return counter->account;
    }
    int32_t grant_limit = account_next_grant_limit(core, counter);
    int64_t unaccounted = core_max(grant_limit, counter->limit.slots);
    struct account *account = counter->account = &core->lead.account[core->lead.accounts++];
    *account = (struct account){.counter = counter,
                                .entry = &core->lead.entry[(size_t)key * CORE_MEMBERS_MAX],
                                .grant_limit = grant_limit,
                                .calm_since = CORE_NEVER,
                                .all_first = now,
                                .recall = CORE_NEVER};
    schedule_broadcast_at(core, 0); /* row->ask_due is 0: ask for records at once */
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        struct account_entry *entry = &account->entry[i];
        *entry = (struct account_entry){
            .confirmed = true, .pending_cap = INT32_MAX, .limit = -1, .resend = CORE_NEVER};
        if (peer->lead.state != PEER_NONE) {
            entry->base_share = member_base_share(core, counter, peer->hash, false);
            entry->reserve = member_reserve(core, counter, peer->hash, false);
            entry->peer = peer_is_unknown_to_coordinator(peer) ? NULL : peer;
            unaccounted -= entry->peer != NULL
                               ? assume_share_of_unreported_member(core, now, counter, entry)
                               : 0;
            entry->held = core_min(entry->outstanding, account_base_share(core, account, peer));
        }
    }
    account->unaccounted = unaccounted > 0 ? (int32_t)unaccounted : 0;
    lower_unaccounted_slots(core, now, account);
    account_mark_dirty(core, account);
    return account;
}

void account_drop(struct core *core, struct account *account) {
    struct account *last = &core->lead.account[--core->lead.accounts];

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
