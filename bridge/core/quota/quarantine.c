/* SPDX-License-Identifier: MIT */
/* Keep rate limits safe when a node is added, drained or removed. Its part of each limit then moves
 * to other nodes, but mail that was sent with that part is still in the window. So the part is
 * *quarantined*: nobody may use it yet. This file knows how old each quarantine is, and decides
 * when it can end.
 *
 * A quarantine has two ages. `changed` is the time since the part changed hands. `uncounted` is the
 * time since the node could last send mail that no holder has in its counters now. It is for ever
 * if the node has just been added, or has handed its counts over. Members gossip both, and the
 * highest age wins, so neither an election nor a restart begins the wait again.
 *
 * `struct quarantine` keeps the times at which these ages were 0: `changed_at` and `uncounted_at`.
 *
 * A part can also have a *bound*: the largest fraction of any quota that was sent with it and is in
 * nobody's counters. Members gossip it with the ages, so that later coordinators hand out the rest.
 * inheritance.c computes it, and has an example. */
#include "bridge/core/internal.h"

/* The highest age in milliseconds, about 35 years. */
static const uint64_t for_ever = UINT64_C(1) << 40;

/* Return the time from `since`, which can be before the boot, until now, but at most `for_ever`. */
static uint64_t clamped_age_ms(uint64_t now, int64_t since) {
    return core_min_u64((uint64_t)((int64_t)now - since), for_ever);
}

/* Return true if the accounts have all that was sent with a part. Its `uncounted_at`, the last time
 * at which mail can have been sent without being counted, is then `for_ever` ago. */
static bool all_usage_is_counted(uint64_t now, const struct quarantine *part) {
    return clamped_age_ms(now, part->uncounted_at) == for_ever;
}

static bool some_usage_is_uncounted(uint64_t now, const struct quarantine *part) {
    return clamped_age_ms(now, part->uncounted_at) < for_ever;
}

/* Return the `uncounted_at` for which all_usage_is_counted() is true from now on. */
static int64_t time_for_all_counted(uint64_t now) {
    return (int64_t)now - (int64_t)for_ever;
}

/* Return the index of a node in the quarantines of a configuration, or NOT_FOUND. */
static int find_quarantined_node(const struct core_membership *membership, uint64_t hash) {
    for (uint32_t i = 0; i < membership->quarantined; i++) {
        if (membership->quarantined_hash[i] == hash) {
            return (int)i;
        }
    }
    return NOT_FOUND;
}

/* ---- ages ---- */

void quarantine_start(struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        core->quota.quarantine[i] = (struct quarantine){
            .changed_at = (int64_t)now, .uncounted_at = (int64_t)now, .bound = NO_BOUND};
    }
    core->quota.report_is_ready = false;
}

void quarantine_get_ages(const struct core *core, uint64_t now, struct core_quarantine_age *out) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        const struct quarantine *part = &core->quota.quarantine[i];
        out[i] = (struct core_quarantine_age){.changed = clamped_age_ms(now, part->changed_at),
                                              .uncounted = clamped_age_ms(now, part->uncounted_at),
                                              .bound = part->bound};
    }
}

/* Move *since back if another member reports a higher age.
 * @return true if the difference is more than the delay of messages explains, and so worth storing
 */
static bool merge_quarantine_age(const struct core *core, uint64_t now, int64_t *since,
                                 uint64_t reported_age) {
    const uint64_t known_age = clamped_age_ms(now, *since);
    const uint64_t age = core_min_u64(reported_age, for_ever);

    if (age > known_age) {
        *since = (int64_t)now - (int64_t)age;
    }
    return age > core_add_clock_drift(known_age) + core->timers.session;
}

/* Take over a bound that another member reports, if it is lower. Rule 59: the lowest one wins.
 * @return true if the bound has changed */
static bool merge_quarantine_bound(struct quarantine *part, uint64_t reported_bound) {
    if (reported_bound == NO_BOUND) {
        return false;
    }

    const uint32_t known_bound = part->bound != NO_BOUND ? part->bound : CORE_WHOLE;
    if (reported_bound >= known_bound) {
        return false;
    }
    part->bound = (uint32_t)reported_bound;
    return true;
}

/* Rule 53: the highest age wins, so neither an election nor a restart begins the wait again. */
void quarantine_merge_ages(struct core *core, uint64_t now,
                           const struct core_quarantine_age *ages) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        struct quarantine *part = &core->quota.quarantine[i];
        const bool new_changed =
            merge_quarantine_age(core, now, &part->changed_at, ages[i].changed);
        const bool new_uncounted =
            merge_quarantine_age(core, now, &part->uncounted_at, ages[i].uncounted);
        const bool new_bound = merge_quarantine_bound(part, ages[i].bound);

        if (new_changed || new_uncounted || new_bound) {
            core->notes_dirty = true;
        }
    }
}

/* ---- across a commit ---- */

/* Return the bound of a part whose node leaves now. A node can leave twice without a hand-over, and
 * then the two bounds add up. The sum is unknown if either is. */
static uint32_t add_usage_bounds(uint64_t now, const struct quarantine *part, uint32_t bound) {
    if (all_usage_is_counted(now, part)) {
        return bound;
    }
    if (part->bound == NO_BOUND || bound == NO_BOUND || part->bound + bound >= CORE_WHOLE) {
        return NO_BOUND;
    }
    return part->bound + bound;
}

/* This node has missed an epoch, so it knows nothing of the part. */
static void forget_usage_of_part(struct quarantine *part, uint64_t now) {
    part->bound = NO_BOUND;
    part->uncounted_at = (int64_t)now;
}

/* The node of this part leaves without a hand-over. The sum of the bounds needs the old
 * `uncounted_at`. */
static void add_uncounted_usage(struct quarantine *part, uint64_t now, const struct peer *peer) {
    part->bound = add_usage_bounds(now, part, peer->leaving_bound);
    part->uncounted_at = (int64_t)now;
}

/* Rule 53: a quarantine keeps its ages across a commit, unless its node leaves with that commit, or
 * this node has missed an epoch. Rules 54 and 59: a node that leaves without a hand-over has
 * uncounted usage, which only its bound limits. */
void quarantine_carry_over_ages(struct core *core, uint64_t now, uint64_t epoch) {
    struct quarantine next[CORE_MEMBERS_MAX];
    const bool is_next_epoch = core->committed.epoch != 0 && epoch == core->committed.epoch + 1;

    for (uint32_t i = 0; i < core->pending.quarantined; i++) {
        const uint64_t hash = core->pending.quarantined_hash[i];
        const int old_index = find_quarantined_node(&core->committed, hash);
        const int peer_index = core_find_peer(core, hash);
        const struct peer *peer = peer_index >= 0 ? &core->peer[peer_index] : NULL;
        const bool leaves = peer != NULL && peer->holds && !peer->pending_holds;

        if (old_index >= 0) {
            next[i] = core->quota.quarantine[old_index];
        } else {
            next[i] = (struct quarantine){.changed_at = (int64_t)now,
                                          .uncounted_at = time_for_all_counted(now),
                                          .bound = NO_BOUND};
        }

        if (!is_next_epoch || leaves) {
            next[i].changed_at = (int64_t)now;
        }
        if (!is_next_epoch) {
            forget_usage_of_part(&next[i], now);
        } else if (leaves && !peer->handed_over) {
            add_uncounted_usage(&next[i], now, peer);
        }
    }

    memcpy(core->quota.quarantine, next, core->pending.quarantined * sizeof *next);
    core->quota.report_is_ready = false;
    for (int i = 0; i < core->peers; i++) {
        core->peer[i].handed_over = false;
    }
}

/* ---- what the accounts must set aside ---- */

/* Rule 55: the accounts are complete when all holders have reported under this epoch. */
static bool all_holders_reported_quotas(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].holds &&
            !member_has_reported_quotas(core, &core->peer[i], CORE_OMITS_WITHIN_BASE_SHARE)) {
            return false;
        }
    }
    return true;
}

/* Return true if the account contains all that the holders count of its quota. Rules 55 and 60:
 * each holder must have reported all of its quotas, or at least have sent its record of this one.
 */
static bool account_has_all_usage(const struct core *core, const struct account *account) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->holds && !member_usage_is_known(core, peer) &&
            account_lacks_record_of(core, account, peer)) {
            return false;
        }
    }
    return true;
}

/* Rule 53: a part matters only while it is younger than the counter's window. Rules 55 and 59: of a
 * quota, it ceases to matter earlier if all holders have reported, and what was sent with it is
 * either in their counters or has a bound. */
bool quarantine_affects_counter(const struct core *core, uint64_t now,
                                const struct account *account) {
    const struct counter *counter = account->counter;
    const uint64_t window_ms = core_add_clock_drift(local_window_ms(counter));

    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        const struct quarantine *part = &core->quota.quarantine[i];
        const bool usage_is_bounded =
            counter->usage_stored &&
            (part->bound != NO_BOUND || clamped_age_ms(now, part->uncounted_at) > window_ms);

        if (clamped_age_ms(now, part->changed_at) > window_ms) {
            continue;
        }
        if (!usage_is_bounded || !account_has_all_usage(core, account)) {
            return true;
        }
    }
    return false;
}

/* Rule 59: of each quota, the fraction that a bound names stays in `unaccounted`. Rule 57: so does
 * the fraction that a member with a lost state cannot list.
 *
 * A part with NO_BOUND adds nothing here. While its uncounted usage is in the window,
 * quarantine_affects_counter() is true, and so `unaccounted` is kept instead. */
int64_t quarantine_usage_bound(const struct core *core, uint64_t now, const struct counter *counter,
                               int64_t limit) {
    const uint64_t window_ms = core_add_clock_drift(local_window_ms(counter));
    int64_t sum = 0;

    for (uint32_t i = 0; i < core->committed.quarantined && counter->usage_stored; i++) {
        const struct quarantine *part = &core->quota.quarantine[i];
        if (clamped_age_ms(now, part->uncounted_at) <= window_ms) {
            sum += (limit * part->bound + CORE_WHOLE - 1) / CORE_WHOLE;
        }
    }

    for (int i = 0; i < core->peers && counter->usage_stored; i++) {
        const uint32_t unlisted = unlisted_fraction_of_member(core, &core->peer[i]);
        if (unlisted != 0) {
            /* The fraction is the difference of two base shares, and each of them is rounded. */
            sum += limit * unlisted / CORE_WHOLE + 2;
        }
    }
    return sum;
}

/* Rule 55: the accounts contain the usage of quarantined parts only if all parts are counted, and
 * all holders have reported. */
bool quarantine_usage_is_accounted(const struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        if (some_usage_is_uncounted(now, &core->quota.quarantine[i])) {
            return false;
        }
    }

    for (int i = 0; i < core->peers && core->committed.quarantined != 0; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->holds &&
            (!member_usage_is_known(core, peer) || unlisted_fraction_of_member(core, peer) != 0)) {
            return false;
        }
    }
    return true;
}

/* ---- the end of a quarantine ---- */

/* Return true if all other members send the ages of quarantines under this epoch. */
static bool all_send_quarantine_ages(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (!peer->committed || peer->hash == core->self) {
            continue;
        }
        if (peer->last.epoch != core->committed.epoch) {
            return false;
        }
    }
    return true;
}

/* Return true if usage that is in no counter can still be within the longest window. A node that
 * has lost its state, or has left without a hand-over, may have used more than its present part,
 * because it had borrowed or a node was added since. The other quarantined parts may cover that
 * usage, so none of them ends early meanwhile. */
static bool any_usage_is_uncounted(const struct core *core, uint64_t now, uint64_t longest) {
    bool uncounted = any_member_has_unlisted_fraction(core);

    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        if (!uncounted) {
            uncounted = clamped_age_ms(now, core->quota.quarantine[i].uncounted_at) < longest;
        }
    }
    return uncounted;
}

/* Rule 44: a quarantine ends after the longest window. Rules 55 and 60: if all holders have
 * reported and all usage is counted, it only has to outlast the rate limits that are no quotas. */
uint64_t core_quarantines_ready_to_end(const struct core *core, uint64_t now, uint64_t longest,
                                       uint64_t unstored) {
    const bool may_end_singly =
        core_is_coordinator(core, now) && !core->lead.minority && all_send_quarantine_ages(core);
    const bool may_end_early = may_end_singly && all_holders_reported_quotas(core) &&
                               !any_usage_is_uncounted(core, now, longest);
    uint64_t ready = 0;
    bool all_are_ready = true;

    for (uint32_t i = 0; i < core->committed.quarantined && i < MASK_BITS; i++) {
        const uint64_t age = clamped_age_ms(now, core->quota.quarantine[i].changed_at);
        if (age >= longest || (may_end_early && age >= unstored)) {
            ready |= UINT64_C(1) << i;
        } else {
            all_are_ready = false;
        }
    }
    if (!all_are_ready && !may_end_singly) {
        return 0;
    }
    return ready;
}
