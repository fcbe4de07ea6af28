/* SPDX-License-Identifier: MIT */
/*
 * Count in the coordinator's accounts what a member holds according to its *join*, the heartbeat in
 * which it lists that and asks for a session (joins.c).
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
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "base/macros.h"
#include "bridge/core/internal.h"

int32_t slots_reported_by_member(const struct account *account) {
    bool is_rate = local_window_ms(account->counter) != 0;

    return core_clamp(is_rate ? account->join_record->cap : account->join_record->held);
}

bool may_have_lent_omitted_quota(const struct core_heartbeat *heartbeat,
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

    if (may_have_lent_omitted_quota(heartbeat, account)) {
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
