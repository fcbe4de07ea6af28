/* SPDX-License-Identifier: MIT */
/*
 * What a pending configuration means for the coordinator's accounts (accounts.c) before its commit.
 * Nothing here changes any state.
 *
 * While a member is down, no configuration can be committed. Yet a higher limit can be allocated
 * already (rule 45), and members can lend each other their shares of a lower one (rule 50). Shares
 * are then parts of that limit, which is their *grant limit*. A member's *base share* is what it
 * has without a grant, and its *reserve* what it has without a session.
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "bridge/core/internal.h"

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
