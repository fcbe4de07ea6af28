/* SPDX-License-Identifier: MIT */
/*
 * How many slots of an account the coordinator can grant. Nothing here changes any state.
 *
 * The *free* slots are the limit, less each member's `outstanding` and the account's `unaccounted`
 * (accounts.c). They are *grantable*, except for a part of a higher limit that is not announced
 * yet. The members with a session can also have a *ceiling* below the limit: a throttle, or what
 * the missing members have left of a lower quota.
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "base/macros.h"
#include "bridge/core/accounts/targets.h"
#include "bridge/core/internal.h"

/* Return the limit to divide: the lowest that this node or a live member has, or a higher one that
 * is allocated before its commit. Rule 20. */
int32_t account_limit_to_allocate(const struct core *core, const struct account *account) {
    const struct counter *counter = account->counter;
    int32_t lowest = counter->limit.slots;

    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        if (core->peer[i].lead.state == PEER_LIVE && has_reported(entry) && entry->limit < lowest) {
            lowest = entry->limit;
        }
    }

    if (lowest == counter->limit.slots && limit_rises_before_commit(core, counter)) {
        return counter->pending.slots;
    }
    return lowest;
}

/* Rule 45: an earlier coordinator may have committed a raise that this one only allocates. So count
 * each member with what it has once it learns of that commit. */
int32_t account_slots_of_member(const struct core *core, const struct account *account,
                                const struct account_entry *entry) {
    if (limit_rises_before_commit(core, account->counter)) {
        return account_min_share_after_raise(core, account, entry);
    }
    return entry->outstanding;
}

/* Rule 45: while a raise is allocated before its commit, unknown members count with at least their
 * new reserves, because an earlier coordinator may have committed it. */
int64_t account_free_slots(const struct core *core, const struct account *account) {
    int64_t new_reserves = 0;
    if (limit_rises_before_commit(core, account->counter)) {
        new_reserves =
            account_reserves_of_unknown_members(core, account->counter, /* pending = */ true);
    }

    int64_t free_slots =
        account_limit_to_allocate(core, account) - MAX(account->unaccounted, new_reserves);
    for (int i = 0; i < core->peers; i++) {
        if (account->entry[i].peer != NULL) {
            free_slots -= account_slots_of_member(core, account, &account->entry[i]);
        }
    }
    return free_slots;
}

/* Rule 47: grant from a higher limit only when all members with a session know of it, so that each
 * of them can tell the next coordinator. */
int64_t account_grantable_slots(const struct core *core, const struct account *account) {
    const int32_t known_limit = core_max(account->announced, account->counter->limit.slots);
    const int64_t free_slots = account_free_slots(core, account);
    const int32_t unannounced = core_max(account_limit_to_allocate(core, account) - known_limit, 0);

    return free_slots - unannounced;
}

/* ---- the ceiling ---- */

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
