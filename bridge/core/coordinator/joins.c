/* SPDX-License-Identifier: MIT */
/*
 * Process joins at the coordinator. A member that this coordinator has not admitted yet sends a
 * *join*, which lists all that it holds and asks for a session. The coordinator counts that in
 * its accounts, and answers with an *admission*, which replaces all shares of the member.
 *
 * A join of the kind CORE_JOIN_VALID comes *in a session* of an earlier coordinator, so what it
 * lists is the member's own. After a join *without a session*, others may have been granted the
 * same slots. Counting a join moves slots from the account's `unaccounted`, the bound for all
 * unknown members, to the member's own bound, `outstanding`. Together, these bounds never fall
 * below what the cluster can hold. From the counting of a join until its admission,
 * account->join_record is the join's record of that counter, or NULL. Later it is stale.
 *
 * A member's entry in an account has three numbers:
 *
 *     outstanding  the most slots that it can hold, whatever happens
 *     held         the most that it can hold while it keeps its proposal and its session
 *     share        its newest grant; an admission never grants more than `outstanding`
 *
 * A join changes the member's state by the first line that applies:
 *
 *     the member is leaving                           PEER_LOST
 *     it has no session, and others are unknown       PEER_GONE, unless it was PEER_LIVE
 *     rule 40 or 48 makes it wait                     no change, but see mark_member_as_known()
 *     otherwise it is admitted                        PEER_LIVE
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "base/macros.h"
#include "bridge/core/internal.h"

/* Note why a member gets no session, if it asks for one. */
void join_refuse(struct core *core, const struct core_heartbeat *heartbeat, int rule,
                 const char *reason) {
    if (heartbeat->join != CORE_JOIN_NO) {
        core->refusal = (struct core_refusal){
            .what = "join", .reason = reason, .member = heartbeat->from, .rule = rule};
    }
}

/* ---- what a joining member holds ---- */

/* Return the slots that a member with a session claims in its join. Rule 42: of a rate limit, that
 * is only what it may send now, because its usage can stem from a higher limit, or be assumed. */
static int32_t slots_reported_by_member(const struct account *account) {
    bool is_rate = local_window_ms(account->counter) != 0;

    return core_clamp(is_rate ? account->join_record->cap : account->join_record->held);
}

/* Return true if a join omits a quota although the member may have lent its base share before it
 * was restarted. Rule 42: its session says nothing about such a loan. */
static bool may_have_lent_unlisted_quota(const struct core_heartbeat *heartbeat,
                                         const struct account *account) {
    return heartbeat->grants_only && account->counter->usage_stored && account->join_record == NULL;
}

/* Rules 13 and 17: return the slots that leave `unaccounted` because this member has joined. These
 * are only the slots that no unknown member can have. */
static int32_t slots_accounted_for_by_join(const struct core_heartbeat *heartbeat,
                                           const struct account *account,
                                           const struct account_entry *entry) {
    const int32_t outstanding = entry->outstanding;
    const int32_t reported = account->join_record != NULL ? slots_reported_by_member(account) : 0;
    const bool is_rate = local_window_ms(account->counter) != 0;

    if (may_have_lent_unlisted_quota(heartbeat, account)) {
        return 0;
    }

    /* Without a session, unknown members may have its reserve, or slots that have drained since
     * its last reading. */
    if (heartbeat->join != CORE_JOIN_VALID) {
        return 0;
    }

    /* It may have reported less than its base share or reserve to the previous coordinator. Then
     * unknown members may have the rest. */
    const bool may_have_freed_slots =
        heartbeat->proposed != 0 || (is_rate && account->join_record != NULL);
    return may_have_freed_slots ? MIN(reported, outstanding) : outstanding;
}

/* The other unknown members have at least their reserves, even if known members have borrowed
 * those. So raise `unaccounted` to that sum, and remember by how much. */
static void top_up_unaccounted(struct account *account, int64_t reserves_of_others) {
    if (account->unaccounted < reserves_of_others) {
        account->unaccounted_top_up = (int32_t)reserves_of_others - account->unaccounted;
        account->unaccounted = (int32_t)reserves_of_others;
    }
}

static void take_back_top_up(struct account *account) {
    account->unaccounted -= account->unaccounted_top_up;
    account->unaccounted_top_up = 0;
}

/* Remove from `unaccounted` what a member holds that was unknown until this join. Rule 47: a join
 * in a session also reveals the grant limit of the previous coordinator. */
static void subtract_from_unaccounted(struct core *core, const struct core_heartbeat *heartbeat,
                                      struct account *account, const struct account_entry *entry) {
    int64_t reserves_of_others =
        account_reserves_of_unknown_members(core, account->counter, /* pending = */ false);
    if (peer_is_unknown_to_coordinator(entry->peer)) {
        reserves_of_others -= entry->reserve;
    }
    const int32_t accounted = slots_accounted_for_by_join(heartbeat, account, entry);

    take_back_top_up(account); /* it is computed again below, without this member */
    if (heartbeat->join == CORE_JOIN_VALID && account->join_record != NULL) {
        account_raise_grant_limit(account,
                                  limit_encoded_in_grant_number(account->join_record->grant));
    }

    /* Of a rate limit, what was sent under an earlier limit may exceed the present one. */
    const bool may_exceed_limit =
        account->counter->limit.observed || local_window_ms(account->counter) != 0;
    if (account->unaccounted < accounted && !may_exceed_limit && !core_any_config_pending(core)) {
        core->stats.unaccounted_negative++;
    }
    account->unaccounted -= accounted;

    top_up_unaccounted(account, reserves_of_others);
}

/* Return the most that a member can hold after a join without a session, given that it counts with
 * `slots` so far. Such a join does not always list all that it has used of a rate limit. */
static int32_t add_usage_omitted_from_join(const struct core *core,
                                           const struct core_heartbeat *heartbeat,
                                           const struct peer *peer, const struct account *account,
                                           const struct account_entry *entry, int32_t slots) {
    /* Rule 60: a partial list stands for at least the base share of each quota. */
    if (partial_list_may_omit_counter(peer, account->counter)) {
        int32_t omitted = entry->base_share;
        if (peer->lead.omits >= CORE_OMITS_ANY) {
            omitted = core_max(entry->outstanding, omitted);
        }
        slots = core_max(slots, omitted);
    }

    /* Rule 31: a join from before a commit omits what is within the old reserve. */
    if (heartbeat->epoch != core->committed.epoch && local_window_ms(account->counter) != 0) {
        slots = core_max(slots, entry->outstanding);
    }
    return slots;
}

/* Return the fewest slots that a member counts with after a join in a session. */
static int32_t min_slots_after_join(const struct core *core, const struct core_heartbeat *heartbeat,
                                    const struct peer *peer, const struct account *account,
                                    const struct account_entry *entry) {
    const int32_t min_slots = report_min_slots(core, heartbeat, account, peer);

    /* Rule 23: a member that has only promised the committed configuration goes to its base share
     * when it learns of the commit. */
    if (heartbeat->epoch != core->committed.epoch && min_slots < entry->base_share) {
        return entry->base_share;
    }
    return min_slots;
}

/* The join that is being counted. */
struct join {
    const struct core_heartbeat *heartbeat;
    const struct peer *peer; /* its sender */
    bool new_boot;           /* its host has booted since its last heartbeat */
};

/* What a join says that its member can hold of one counter, as in struct account_entry. */
struct holdings {
    int32_t outstanding, held;
};

/* Update the entry of a member that was known before this join. Its numbers fall only if its
 * session has certainly ended, because only then does the join list all that it holds. */
static void update_entry_of_known_member(uint64_t now, const struct join *join,
                                         const struct account *account, struct account_entry *entry,
                                         const struct holdings *joined) {
    const struct peer *peer = join->peer;
    const bool session_has_ended = join->new_boot || peer->lead.state == PEER_LOST ||
                                   peer->lead.state == PEER_GONE || join->heartbeat->leaving;
    const bool may_have_used_more = joined->outstanding <= entry->outstanding &&
                                    usage_may_predate_segment(now, account->counter, peer);
    const bool may_fall = session_has_ended && !may_have_used_more;

    if (may_fall || joined->outstanding > entry->outstanding) {
        entry->outstanding = joined->outstanding;
    }
    entry->held = session_has_ended ? joined->held : core_max(entry->held, joined->held);
}

/* Find what a join states about one counter. Rules 29 and 31: if it has no record of it, the
 * member holds its base share, or only its reserve if it has no session. `held` can be less than
 * `outstanding`, because account_base_share() already follows a lower limit that is pending. */
static void read_stated_holdings(const struct core *core, const struct join *join,
                                 const struct account *account, const struct account_entry *entry,
                                 bool in_session, struct holdings *stated) {
    if (account->join_record != NULL) {
        stated->outstanding = core_clamp(account->join_record->held);
        stated->held = stated->outstanding;
    } else if (in_session) {
        stated->outstanding = entry->base_share;
        stated->held = account_base_share(core, account, join->peer);
    } else {
        stated->outstanding = entry->reserve;
        stated->held = 0;
    }
}

/* Count what a joining member holds of one counter. */
static void account_for_joining_member(struct core *core, uint64_t now, const struct join *join,
                                       struct account *account) {
    const struct core_heartbeat *heartbeat = join->heartbeat;
    const struct peer *peer = join->peer;
    struct account_entry *entry = account_entry(core, account, peer);
    const struct core_record *record = account->join_record;
    const bool in_session = heartbeat->join == CORE_JOIN_VALID;

    struct holdings joined;
    read_stated_holdings(core, join, account, entry, in_session, &joined);

    /* Add what the member can come to hold although the join does not state it. */
    if (in_session) {
        joined.outstanding = core_max(joined.outstanding,
                                      min_slots_after_join(core, heartbeat, peer, account, entry));
    } else {
        /* Rule 39: a member without a session will regain its whole reserve. */
        joined.outstanding = core_max(joined.outstanding, entry->reserve);
        joined.outstanding =
            add_usage_omitted_from_join(core, heartbeat, peer, account, entry, joined.outstanding);
    }

    entry->share_stored = false;
    if (entry->peer == NULL) {
        /* The member was unknown, so `unaccounted` has stood for its slots until now. */
        entry->peer = peer;
        entry->outstanding = joined.outstanding;
        entry->held = joined.held;
        subtract_from_unaccounted(core, heartbeat, account, entry);
    } else {
        if (!in_session) {
            account_reclaim_lent_reserve(core, account, peer);
        }
        update_entry_of_known_member(now, join, account, entry, &joined);
    }
    entry->usage_still_counts = false;

    /* The join may report slots that have drained since, or a reserve that others still have. */
    if (!account->excess_is_expected) {
        account->excess_is_expected = account_free_slots(core, account) < 0;
    }
    if (record != NULL) {
        report_store_demand(core, entry, peer, record);
    }
    account_mark_dirty(core, account);
}

/* Count what a member holds of all contended counters, and of those that it reports. */
void join_count_held_slots(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat,
                           const struct peer *peer, bool new_boot) {
    const struct join join = {.heartbeat = heartbeat, .peer = peer, .new_boot = new_boot};

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        core->lead.account[i].join_record = NULL;
    }

    /* There is room for an account of each key, so creating one cannot fail. */
    for (uint32_t i = 0; i < heartbeat->records; i++) {
        account_find_or_create(core, now, heartbeat->record[i].key)->join_record =
            &heartbeat->record[i];
    }

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        account_for_joining_member(core, now, &join, &core->lead.account[i]);
    }
}

/* ---- the admission ---- */

/* Rule 17: a member that joins in a session keeps the part of its reserve that it already holds.
 * Return that part. Others may have borrowed the rest (rule 39). */
static int32_t reserve_not_lent_out(const struct core_heartbeat *heartbeat,
                                    const struct account *account,
                                    const struct account_entry *entry) {
    int32_t claimed =
        account->join_record != NULL ? slots_reported_by_member(account) : entry->base_share;

    if (heartbeat->join != CORE_JOIN_VALID) {
        return 0; /* what it reports may have drained since */
    }
    return may_have_lent_unlisted_quota(heartbeat, account) ? 0 : core_min(claimed, entry->reserve);
}

/* Rule 50: return the most that an admission gives of a lower grant limit, which is the new base
 * share if that is free. In a session, the member keeps what it has, unless the account exceeds
 * that limit. */
static int32_t admission_share_under_lower_limit(const struct core *core,
                                                 const struct account *account,
                                                 const struct peer *peer) {
    const int32_t held = account_entry(core, account, peer)->held;
    const int32_t base_share = account_base_share(core, account, peer);
    const int32_t guaranteed = peer->lead.reported ? core_min(held, base_share) : 0;
    const int64_t available = held + account_free_slots_under_lower_limit(core, account);
    const int32_t wanted = core_max(held, base_share);

    return core_max(guaranteed, core_min((int32_t)available, wanted));
}

/* Rule 57: the admission tells a member that has lost its state the most that it can have used,
 * which it then counts as sent. If it was unknown, that is all of `unaccounted`. */
static void assume_usage_of_lost_state(const struct account *account, struct account_entry *entry) {
    if (entry->peer->lead.joined == CORE_JOIN_FRESH) {
        entry->outstanding = core_max(entry->outstanding, account->unaccounted);
    }
}

static const struct account *account_at(const struct core *core, uint32_t index) {
    return &core->lead.account[index];
}

/* Raise `outstanding` towards the base share, by at most `grantable` slots. */
static void raise_to_base_share(struct account_entry *entry, int64_t grantable) {
    /* Free slots are sums over all members, and so have 64 bits, for which core_min() is too
     * narrow. The cast is safe, because the result is bounded by a number of the entry. */
    const int64_t below_base_share = entry->base_share - entry->outstanding;
    const int64_t increase = MIN(below_base_share, grantable);
    if (increase > 0) {
        entry->outstanding += (int32_t)increase;
    }
}

/* The account is overdrawn: `free_slots` is negative. Others have a part of what this member
 * reports: they have borrowed it, or it has drained and was granted again. So count it, but do not
 * grant it. In a session, the member keeps what it has of its reserve. */
static void withhold_slots_of_others(const struct core *core,
                                     const struct core_heartbeat *heartbeat, uint32_t index,
                                     struct account_entry *entry, int64_t free_slots) {
    const int64_t fitting = entry->outstanding + free_slots;
    const int32_t guaranteed = reserve_not_lent_out(heartbeat, account_at(core, index), entry);
    const int64_t share = MAX(fitting, guaranteed);
    entry->share = (int32_t)MIN(share, entry->outstanding);
}

/* Rule 17: an admission gives the member what it holds, and raises that to its base share as far as
 * slots are free. Rule 47: slots of a higher limit count as free only once that is announced.
 *
 * `grantable` never exceeds `free_slots`. So either the share is raised or a part is withheld,
 * never both, and the raise cannot make `free_slots` stale where it is used. */
static void choose_admission_share(struct core *core, const struct core_heartbeat *heartbeat,
                                   uint32_t index, struct account_entry *entry) {
    const int64_t grantable = account_grantable_slots(core, account_at(core, index));
    /* Without a session, `outstanding` can be the reserve of a higher limit. */
    const bool in_session = heartbeat->join == CORE_JOIN_VALID;
    const int64_t free_slots =
        in_session ? account_free_slots(core, account_at(core, index)) : grantable;

    raise_to_base_share(entry, grantable);
    entry->share = entry->outstanding;

    if (free_slots < 0) {
        withhold_slots_of_others(core, heartbeat, index, entry, free_slots);
    }
}

/* Rule 20: return the most that an admission gives of a throttled limit. A base share is a part of
 * the whole limit, and others may have all of the throttled one. So the member gets only what it
 * already holds in a session. */
static int32_t admission_share_under_throttle(const struct core_heartbeat *heartbeat,
                                              const struct account *account) {
    if (heartbeat->join != CORE_JOIN_VALID || account->join_record == NULL) {
        return 0;
    }
    return slots_reported_by_member(account);
}

/* Rules 50 and 20: cut the share down to a lower grant limit, and to a throttled limit. Each cut is
 * a minimum, and changes only `share`. */
static void cap_admission_share(struct core *core, const struct core_heartbeat *heartbeat,
                                const struct peer *peer, uint32_t index,
                                struct account_entry *entry) {
    if (account_has_lower_grant_limit(account_at(core, index))) {
        entry->share = core_min(
            entry->share, admission_share_under_lower_limit(core, account_at(core, index), peer));
    }
    if (account_max_for_live_members(core, account_at(core, index)) != NO_CAP) {
        entry->share = core_min(entry->share,
                                admission_share_under_throttle(heartbeat, account_at(core, index)));
    }
}

/* Make the grant that the admission carries for the account with this index. The share is chosen
 * first, because it is taken from `outstanding`, and assumed usage must be counted but not granted.
 */
static void grant_at_admission(struct core *core, const struct core_heartbeat *heartbeat,
                               const struct peer *peer, uint32_t index) {
    struct account_entry *entry = account_entry(core, account_at(core, index), peer);

    choose_admission_share(core, heartbeat, index, entry);
    cap_admission_share(core, heartbeat, peer, index, entry);
    if (peer->lead.lost_state && account_at(core, index)->counter->usage_stored) {
        assume_usage_of_lost_state(account_at(core, index), entry);
    }

    account_assign_grant_number(core, account_at(core, index), entry);
    entry->resend_due = CORE_NEVER; /* sent with the admission */
}

static void start_member_session(struct core *core, uint64_t now,
                                 const struct core_heartbeat *heartbeat, struct peer *peer) {
    peer->lead.state = PEER_LIVE;
    peer->lead.last_ack = now;
    peer->lead.left = false;
    peer->lead.processed = 0;
    /* Rule 39: after a time without a session, its reserve can be lent only once it has reported.
     */
    peer->lead.reported = heartbeat->join == CORE_JOIN_VALID;
    peer->lead.session = ++core->lead.session_number;
    peer->lead.grant_floor = core->lead.grant_sequence;

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        grant_at_admission(core, heartbeat, peer, i);
    }

    peer->lead.admit = true;
    peer->lead.ack = heartbeat->sequence;
    schedule_broadcast_at(core, now);
    core->stats.admissions++;
}

/* ---- whether to admit the member ---- */

/* Rule 40: just after an election, a member that may have borrowed a reserve is not admitted yet,
 * because the lender may still join. Return true in that case. */
static bool join_must_await_lenders(const struct core *core, uint64_t now,
                                    const struct peer *peer) {
    if (coordinator_knows_all_members(core) || now >= core->lead.since + core->timers.heartbeat) {
        return false;
    }

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct account_entry *entry = account_entry(core, &core->lead.account[i], peer);
        if (entry->outstanding > entry->reserve &&
            account_free_slots(core, &core->lead.account[i]) < 0) {
            return true;
        }
    }
    return false;
}

/* Rule 48: members pass on which ones the previous coordinator had named as gone, so that this one
 * need not wait for those. */
static void learn_gone_members(struct core *core, const struct core_heartbeat *heartbeat) {
    if (heartbeat->join != CORE_JOIN_VALID || heartbeat->epoch != core->committed.epoch ||
        core->lead.minority) {
        return;
    }

    for (int i = 0; i < core->peers; i++) {
        struct peer *peer = &core->peer[i];
        if ((heartbeat->gone & peer->bit) != 0) {
            peer->lead.was_gone = true;
        }
    }
}

/* Rule 48: a member that was named as gone is admitted only when nobody can pass that on to the
 * next coordinator any more. Return true if a member with a session still could. */
static bool may_be_reported_gone(const struct core *core, uint64_t now, const struct peer *peer) {
    const uint64_t named_at = peer->lead.named_gone_at;

    if (named_at == 0 || now > named_at + core_add_clock_drift(core->timers.session)) {
        return false;
    }

    for (int i = 0; i < core->peers; i++) {
        const struct coordinator_view *lead = &core->peer[i].lead;
        const bool may_have_session = lead->state == PEER_LIVE || lead->state == PEER_LOST;
        if (may_have_session && lead->contact <= named_at) {
            return true;
        }
    }
    return false;
}

/* What a join omits can count for a window from now. The accounts measure that window from `ended`,
 * so set it as if a session had ended now, unless one has ended before. */
static void start_window_of_omitted_usage(struct peer *peer, uint64_t now) {
    if (peer->lead.ended == 0) {
        peer->lead.ended = now;
    }
}

/* Take over all that a join says about the member. That counts even if it is not admitted. */
static void learn_from_join(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat,
                            struct peer *peer, bool new_boot) {
    learn_gone_members(core, heartbeat);
    peer->lead.omits = heartbeat->omits;
    if (heartbeat->omits != CORE_OMITS_NOTHING) {
        start_window_of_omitted_usage(peer, now);
    }

    join_count_held_slots(core, now, heartbeat, peer, new_boot);
    partial_list_note_quota_report(core, heartbeat, peer);
    offline_on_join(core, now, heartbeat);
    if (heartbeat->lost_state) {
        offline_note_ends_for_member(core, peer);
    }

    if (peer->lead.joined == CORE_JOIN_NO) {
        peer->lead.joined = heartbeat->join;
        peer->lead.grants_only = heartbeat->grants_only;
    }
}

/* Rule 29: a member that leaves is lost at once. What it has in use above its reserve drains, and
 * it has at most its reserve of the counters that it does not report. */
static void acknowledge_leaving_member(struct core *core, uint64_t now,
                                       const struct core_heartbeat *heartbeat, struct peer *peer) {
    peer->lead.state = PEER_LOST;
    peer->lead.left = true;
    peer->lead.processed |= ACKED_HEARTBEAT_BIT;
    peer->lead.session = 0;
    peer->lead.ended = now;
    peer->lead.ack = heartbeat->sequence;
    peer->lead.admit = false;
    schedule_broadcast_at(core, now);
}

/* A member is taken as lost, and later named as gone, by the time since `last_ack`. Let that time
 * begin again, although nothing is acknowledged. */
static void restart_silence_timer(struct peer *peer, uint64_t now) {
    peer->lead.last_ack = now;
}

/* The accounts have the member's slots now, so it is known even if it is not admitted. Without a
 * session it is PEER_GONE, which means that it holds at most its `outstanding`. In a session of
 * the previous coordinator it is PEER_LIVE, even while it has none of this one. */
static void mark_member_as_known(struct core *core, uint64_t now, struct peer *peer,
                                 bool in_session) {
    peer->lead.state = in_session ? PEER_LIVE : PEER_GONE;
    restart_silence_timer(peer, now);
    accounts_shrink_unaccounted(core, now);
}

/* Rule 13: a member without a session waits as PEER_GONE, unless it was live before this join. */
static void refuse_until_all_are_known(struct core *core, const struct core_heartbeat *heartbeat,
                                       struct peer *peer, enum peer_state old_state) {
    if (old_state != PEER_LIVE) {
        peer->lead.state = PEER_GONE;
    }
    join_refuse(core, heartbeat, /* rule = */ 13, "not all members are known since the take-over");
}

static void refuse_while_reported_gone(struct core *core, uint64_t now,
                                       const struct core_heartbeat *heartbeat, struct peer *peer) {
    restart_silence_timer(peer, now); /* so it is not named any more */
    join_refuse(core, heartbeat, /* rule = */ 48, "a member can still report it as gone");
}

/* Return true if the coordinator takes the session of a member in this state to have ended. */
static bool is_written_off(enum peer_state state) {
    return state == PEER_UNKNOWN_GONE || state == PEER_LOST || state == PEER_GONE;
}

/* Count what the member holds, and admit it unless a rule makes it wait. */
void join_process(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat,
                  struct peer *peer, bool new_boot) {
    const bool in_session = heartbeat->join == CORE_JOIN_VALID;
    const enum peer_state old_state = peer->lead.state;

    learn_from_join(core, now, heartbeat, peer, new_boot);
    if (peer_is_unknown_to_coordinator(peer)) {
        mark_member_as_known(core, now, peer, in_session);
    }
    if (heartbeat->leaving) {
        acknowledge_leaving_member(core, now, heartbeat, peer);
        return;
    }

    if (!in_session && !coordinator_knows_all_members(core)) {
        refuse_until_all_are_known(core, heartbeat, peer, old_state);
        return;
    }
    if (may_be_reported_gone(core, now, peer)) {
        refuse_while_reported_gone(core, now, heartbeat, peer);
        return;
    }
    if (in_session && join_must_await_lenders(core, now, peer)) {
        join_refuse(core, heartbeat, /* rule = */ 40,
                    "it may have borrowed from members that have not joined");
        return;
    }

    if (in_session && is_written_off(old_state)) {
        core->stats.valid_gone++;
    }
    start_member_session(core, now, heartbeat, peer);
}
