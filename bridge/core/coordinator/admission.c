/* SPDX-License-Identifier: MIT */
/*
 * Start the session of a member that the coordinator admits (joins.c). The *admission* replaces all
 * shares of the member, so it has a grant for each account.
 *
 * join_count_held_slots() must have counted the same join just before. It sets the member's
 * `outstanding`, the most that it can hold, and account->join_record, the join's record of that
 * counter or NULL. A share is never more than `outstanding`. A join of the kind CORE_JOIN_VALID
 * comes *in a session* of an earlier coordinator, so what it lists is the member's own.
 *
 * Take a limit of 12 connections and three members, each with a base share of 4 and a reserve of 1.
 * C joins, and nothing is unaccounted:
 *
 *     A and B have   C holds              free   C's share
 *          6         1                     5         4      raised to its base share
 *          9         1                     2         3      raised as far as slots are free
 *         10         4                    -2         2      the others have 2 of its slots
 *         12         4, in a session      -4         1      it keeps its reserve
 *         12         4, without one       -4         0
 *
 * In the last three rows, `outstanding` stays 4 until C reports less.
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "base/macros.h"
#include "bridge/core/internal.h"

static bool joins_in_session(const struct core_heartbeat *heartbeat) {
    return heartbeat->join == CORE_JOIN_VALID;
}

/* Rule 17: a member that joins in a session keeps the part of its reserve that it already holds.
 * Return that part. Others may have borrowed the rest (rule 39). */
static int32_t reserve_not_lent_out(const struct core_heartbeat *heartbeat,
                                    const struct account *account,
                                    const struct account_entry *entry) {
    int32_t claimed =
        account->join_record != NULL ? slots_reported_by_member(account) : entry->base_share;

    if (!joins_in_session(heartbeat)) {
        return 0; /* what it reports may have drained since */
    }
    return may_have_lent_omitted_quota(heartbeat, account) ? 0 : core_min(claimed, entry->reserve);
}

/* Rule 50: return the most that an admission gives of a lower grant limit, which is the new base
 * share if that is free. In a session, the member keeps what it has, unless the account exceeds
 * that limit. */
static int32_t admission_share_under_lower_limit(const struct core *core,
                                                 const struct core_heartbeat *heartbeat,
                                                 const struct account *account,
                                                 const struct peer *peer) {
    const int32_t held = account_entry(core, account, peer)->held;
    const int32_t base_share = account_base_share(core, account, peer);
    const int32_t guaranteed = joins_in_session(heartbeat) ? core_min(held, base_share) : 0;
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
    const bool in_session = joins_in_session(heartbeat);
    const int64_t free_slots =
        in_session ? account_free_slots(core, account_at(core, index)) : grantable;

    raise_to_base_share(entry, grantable);
    entry->share = entry->outstanding;

    if (free_slots < 0) {
        withhold_slots_of_others(core, heartbeat, index, entry, free_slots);
    }
}

/* Rules 20 and 61: return the most that an admission gives under a *ceiling*, which is a throttled
 * limit, or what missing members have left of a lower quota. A base share is a part of the whole
 * limit, and others may have all that the ceiling allows. So the member gets only what it already
 * holds in a session. */
static int32_t admission_share_under_ceiling(const struct core_heartbeat *heartbeat,
                                             const struct account *account) {
    if (!joins_in_session(heartbeat) || account->join_record == NULL) {
        return 0;
    }
    return slots_reported_by_member(account);
}

/* Rules 50, 20 and 61: cut the share down to a lower grant limit, and to a ceiling. Each cut is
 * a minimum, and changes only `share`. */
static void cap_admission_share(struct core *core, const struct core_heartbeat *heartbeat,
                                const struct peer *peer, uint32_t index,
                                struct account_entry *entry) {
    if (account_has_lower_grant_limit(account_at(core, index))) {
        entry->share = core_min(entry->share, admission_share_under_lower_limit(
                                                  core, heartbeat, account_at(core, index), peer));
    }
    if (account_max_for_live_members(core, account_at(core, index)) != NO_CAP) {
        entry->share = core_min(entry->share,
                                admission_share_under_ceiling(heartbeat, account_at(core, index)));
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

void start_member_session(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat,
                          struct peer *peer) {
    peer->lead.state = PEER_LIVE;
    peer->lead.silent_since = now;
    peer->lead.left = false;
    peer->lead.processed = 0;
    /* Rule 39: after a time without a session, its reserve can be lent only once it has reported.
     */
    peer->lead.reported = joins_in_session(heartbeat);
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
